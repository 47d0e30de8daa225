package queue

import (
	"context"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

// functionQueues is shared by the consumers of one function. Runner.mu guards its fields.
type functionQueues struct {
	// names lists the function's queues. It includes those of removed triggers, whose messages may belong to a renamed
	// trigger.
	names map[string]bool
	// concurrencySemaphore is a semaphore of the size of limits.concurrency.
	concurrencySemaphore chan struct{}

	counts   messageCounts // as last read by Stats
	attempts map[attemptOutcome]uint64
}

// queuesToConsume returns the queues of the functions whose state has this node as its primary. A paused queue has no
// consumer, so its backlog takes no memory.
func (r *Runner) queuesToConsume() map[queueID]*functionQueues {
	jobs, functions := map[queueID]*functionQueues{}, map[string]*functionQueues{}
	if r.cfg.Resting() {
		return jobs
	}
	led := r.led.Functions(r.cfg.View())
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, function := range led {
		triggers := r.cfg.Triggers(function)
		declared := slices.DeleteFunc(triggers.Declared(), func(t trigger.Trigger) bool { return t.QueueName == "" })
		if len(declared) == 0 {
			continue
		}
		f := r.functions[function]
		if f == nil {
			f = &functionQueues{names: map[string]bool{"": true}}
		}
		functions[function] = f
		for _, t := range declared {
			f.names[t.QueueName] = true
		}
		for name := range f.names {
			if name == "" || triggers.QueuePause(name) == nil {
				jobs[queueID{function, name}] = f
			}
		}
	}
	r.functions = functions
	return jobs
}

// discoverStoredQueues scans the stored messages once for queues that earlier revisions left behind. It then waits for
// ctx, so that the job is not restarted.
func (r *Runner) discoverStoredQueues(ctx context.Context, function string, f *functionQueues) {
	for from := uint64(1); ctx.Err() == nil; {
		list, next, more, err := r.cfg.State.Since(ctx, function, "", from)
		if err != nil { // the queues' consumers log the same error
			trigger.Wait(ctx, nil, retryInterval)
			continue
		}
		r.mu.Lock()
		for _, e := range list {
			name, _, _ := strings.Cut(e.Key, "/")
			name, _ = queueformat.Live(name)
			f.names[name] = true
		}
		r.mu.Unlock()
		from = next
		if !more {
			<-ctx.Done()
		}
	}
}

// triggerForMessage returns the trigger that receives a message. That is the trigger which owns the queue or, if
// there is none, the same trigger under its new queue name.
func (r *Runner) triggerForMessage(j queueID, triggers []trigger.Trigger, m *queueformat.Message) (trigger.Trigger, bool) {
	for _, t := range triggers {
		if t.QueueName == j.queueName {
			return t, true
		}
	}

	fn := r.cfg.View().Desired.Functions[j.function]
	if fn == nil || !strings.Contains(j.queueName, ":") {
		return trigger.Trigger{}, false
	}

	manifest, owner := trigger.LastTriggerForQueue(fn, j.queueName)
	key := queueformat.DecodeAttribute(m.Header.Get("Ce-Subject"))
	hasSameSource := func(t trigger.Trigger) bool {
		if manifest != nil {
			return t.SameEventSource(owner)
		}
		return t.State != "" && t.Line() == j.queueName && strings.HasPrefix(key, t.Prefix)
	}
	for _, t := range triggers {
		if t.UniqueQueueName() == j.queueName || hasSameSource(t) {
			return t, true
		}
	}

	origin := m.Header.Get(trigger.HeaderWebhookIdentity)
	if origin == "" && manifest != nil { // an earlier release accepted the message
		origin = trigger.EncodeWebhookIdentity(manifest, &owner.Trigger)
	}
	return trigger.FindRenamedWebhook(triggers, origin)
}
