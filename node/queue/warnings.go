package queue

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"
)

const (
	maxRemembered  = 100 // keys per queue
	maxWarnings    = 8
	warningTimeout = time.Second
)

// remember adds a message key to r.dead or r.orphaned.
func (r *Runner) remember(keys map[job][]string, j job, key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := keys[j]
	keys[j] = append(last[max(0, len(last)+1-maxRemembered):], key)
}

func (r *Runner) clearWarnings(j job) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.dead, j)
	delete(r.orphaned, j)
}

// Worries returns a warning for each queue on this node that has dead letters, or messages that no trigger
// receives.
func (r *Runner) Worries() (out []string) {
	ctx, cancel := context.WithTimeout(context.Background(), warningTimeout)
	defer cancel()
	for _, j := range r.stillStored(ctx, r.dead) {
		out = append(out, fmt.Sprintf("queue %[2]s of %[1]s has dead letters: inspect them with `perigee queue peek %[1]s %[2]s --dead`, and redeliver them with `perigee queue retry %[1]s %[2]s`", j.function, j.queueName))
	}
	for _, j := range r.stillStored(ctx, r.orphaned) {
		out = append(out, fmt.Sprintf("queue %[2]s of %[1]s has messages but no trigger: deploy the trigger again, or delete them with `perigee queue purge %[1]s %[2]s`", j.function, j.queueName))
	}
	if more := len(out) - maxWarnings; more > 0 {
		out = append(out[:maxWarnings], fmt.Sprintf("%d more queues have undelivered messages: see `perigee queue ls`", more))
	}
	return out
}

// stillStored returns the queues in which a remembered message has been neither retried nor purged.
func (r *Runner) stillStored(ctx context.Context, keys map[job][]string) []job {
	r.mu.Lock()
	keys = maps.Clone(keys)
	r.mu.Unlock()
	jobs := slices.SortedFunc(maps.Keys(keys), func(a, b job) int {
		return cmp.Or(cmp.Compare(a.function, b.function), cmp.Compare(a.queueName, b.queueName))
	})
	return slices.DeleteFunc(jobs, func(j job) bool {
		return !slices.ContainsFunc(keys[j], func(key string) bool {
			e, err := r.cfg.State.Message(ctx, j.function, key)
			return err == nil && e != nil
		})
	})
}
