package queue

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
)

const (
	maxUndeliveredKeysPerQueue = 100
	maxWarnings                = 8
	warningCheckTimeout        = time.Second
)

// trackForWarnings adds a message key to r.deadLetterKeys, r.poisonKeys or r.messageKeysWithoutTrigger.
func (r *Runner) trackForWarnings(keys map[queueID][]string, j queueID, key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := keys[j]
	keys[j] = append(last[max(0, len(last)+1-maxUndeliveredKeysPerQueue):], key)
}

func (r *Runner) clearWarnings(j queueID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.progress, j)
	delete(r.failureStreaks, j)
	delete(r.deadLetterKeys, j)
	delete(r.poisonKeys, j)
	delete(r.messageKeysWithoutTrigger, j)
}

// Warning describes a queue that needs attention.
type Warning struct {
	Function string // "" if the warning stands for several queues
	Text     string
}

// Warnings returns a warning for each queue on this node that is failing or behind, has dead letters, or has messages that no
// trigger receives.
func (r *Runner) Warnings() (out []Warning) {
	ctx, cancel := context.WithTimeout(group.WithLoopProof(context.Background()), warningCheckTimeout)
	defer cancel()
	out = append(r.failureWarnings(), r.backlogWarnings(ctx)...)
	for _, j := range r.queuesWithUndeliveredMessages(ctx, r.poisonKeys) {
		out = append(out, Warning{j.function, fmt.Sprintf("a message in queue %[2]s of %[1]s keeps failing: find it with `perigee queue peek %[1]s %[2]s`, and see why with `perigee logs %[1]s`", j.function, j.queueName)})
	}
	for _, j := range r.queuesWithUndeliveredMessages(ctx, r.deadLetterKeys) {
		out = append(out, Warning{j.function, fmt.Sprintf("queue %[2]s of %[1]s has dead letters: inspect them with `perigee queue peek %[1]s %[2]s --dead`, and redeliver them with `perigee queue retry %[1]s %[2]s`", j.function, j.queueName)})
	}
	for _, j := range r.queuesWithUndeliveredMessages(ctx, r.messageKeysWithoutTrigger) {
		out = append(out, Warning{j.function, fmt.Sprintf("queue %[2]s of %[1]s has messages but no trigger: deploy the trigger again, or delete them with `perigee queue purge %[1]s %[2]s`", j.function, j.queueName)})
	}
	if more := len(out) - maxWarnings; more > 0 {
		out = append(out[:maxWarnings], Warning{Text: fmt.Sprintf("%d more queues have undelivered messages: see `perigee queue ls`", more)})
	}
	return out
}

// queuesWithUndeliveredMessages returns the queues that still contain at least one of the given message keys.
func (r *Runner) queuesWithUndeliveredMessages(ctx context.Context, keys map[queueID][]string) []queueID {
	r.mu.Lock()
	keys = maps.Clone(keys)
	r.mu.Unlock()
	jobs := slices.SortedFunc(maps.Keys(keys), func(a, b queueID) int {
		return cmp.Or(cmp.Compare(a.function, b.function), cmp.Compare(a.queueName, b.queueName))
	})
	return slices.DeleteFunc(jobs, func(j queueID) bool {
		return !slices.ContainsFunc(keys[j], func(key string) bool {
			e, err := r.cfg.State.Message(ctx, j.function, key)
			return err == nil && e != nil
		})
	})
}
