package queue

import (
	"context"
	"maps"

	"github.com/perigee-edge/perigee/storage/queueformat"
)

// Stats describes a queue that this node consumes.
type Stats struct {
	Function, Queue string
	Counted         bool // Waiting and Dead are known
	Waiting, Dead   int

	// Outcomes of delivery attempts since this node became the primary.
	Delivered, Retried, DeadLettered uint64
}

// messageCounts holds the number of messages in each of a function's queues.
type messageCounts struct {
	byQueue map[string]int
	written <-chan struct{} // the counts are valid as long as State.News returns this channel
}

// Stats returns the queues of the functions whose primary is this node. It reads the storage only after a write, so it
// does not keep idle replicas awake.
func (r *Runner) Stats(ctx context.Context) (out []Stats) {
	r.mu.Lock()
	functions := maps.Clone(r.functions)
	r.mu.Unlock()
	for function, f := range functions {
		written := r.cfg.State.News(function)
		r.mu.Lock()
		counts := f.counts
		r.mu.Unlock()
		if counts.byQueue == nil || written == nil || written != counts.written {
			counts = messageCounts{r.messageCountsByQueue(ctx, function), written}
		}
		r.mu.Lock()
		f.counts = counts
		for name := range f.names {
			if name == "" {
				continue
			}
			out = append(out, Stats{
				Function:     function,
				Queue:        name,
				Counted:      counts.byQueue != nil,
				Waiting:      counts.byQueue[name],
				Dead:         counts.byQueue[queueformat.Dead(name)],
				Delivered:    f.attempts[attemptOutcome{name, queueformat.Done}],
				Retried:      f.attempts[attemptOutcome{name, queueformat.Again}],
				DeadLettered: f.attempts[attemptOutcome{name, queueformat.Died}],
			})
		}
		r.mu.Unlock()
	}
	return out
}

type attemptOutcome struct {
	queueName string
	fate      queueformat.Outcome
}

func (c *consumer) countAttempt(fate queueformat.Outcome) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.functionQueues.attempts == nil {
		c.functionQueues.attempts = map[attemptOutcome]uint64{}
	}
	c.functionQueues.attempts[attemptOutcome{c.queueName, fate}]++
}

// messageCountsByQueue returns the number of messages in each queue, or nil if the storage cannot tell now.
func (r *Runner) messageCountsByQueue(ctx context.Context, function string) map[string]int {
	counts, _ := r.cfg.State.CountMessages(ctx, function) // the consumer reports a storage that fails
	return counts
}
