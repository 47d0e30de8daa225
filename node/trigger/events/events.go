// Package events turns bucket changes, deploys, node failures, problems and webhooks into messages, which package
// node/trigger/queue delivers.
//
// The primary node of a function's state polls for events, and stores a cursor for each trigger in that state.
// The cursor is written after the messages. If the node fails in between, the next primary produces the same
// message IDs and the queue discards the duplicates. Run owns all goroutines. Webhooks are accepted by any node
// that may run the function.
package events

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/node/trigger/queue"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
)

// Config holds the dependencies of a Runner.
type Config struct {
	trigger.Config

	Bucket  func(function, name string) kv.Bucket                                         // see kv.Service.Bucket
	Written func(function, bucket string) <-chan struct{}                                 // closed at the next write; nil if another process or node owns the bucket
	Send    func(ctx context.Context, function, line string, list ...queue.Message) error // enqueues messages

	// Problems returns the problems that a revision may see, or false if they are not known yet. If it is nil, there are
	// no problem events.
	Problems func(context.Context, *perigee.Revision) (ProblemObservation, bool)
}

// Runner produces the events for the triggers that are assigned to this node. Its methods are safe for
// concurrent use.
type Runner struct {
	cfg Config
	log *slog.Logger
	led group.LedTracker // used only by Run
}

// New returns a Runner. It starts nothing.
func New(c Config) *Runner {
	return &Runner{cfg: c, log: cmp.Or(c.Logger, slog.Default()), led: group.LedTracker{Self: c.Self, Led: c.Led}}
}

const (
	retryInterval     = time.Second // delay before retrying after an error
	pollInterval      = time.Second // for sources that do not signal changes
	maxIdleBucketWait = time.Minute // longest wait for a write to an idle bucket
)

// eventSubscription is a trigger whose events this node polls for.
type eventSubscription struct {
	function string
	trigger  trigger.Trigger
}

// eventSource returns the events after a position, the next position, and whether more events are ready. The position
// is empty on the first call.
type eventSource func(ctx context.Context, j eventSubscription, position string) (list []queue.Message, next string, more bool, err error)

// eventSourceFor returns the event source of a trigger, or nil if the trigger needs no polling.
func (r *Runner) eventSourceFor(t *perigee.Trigger) eventSource {
	switch {
	case t.State != "":
		return r.pollBucketChanges
	case t.Event == perigee.EventDeploy:
		return r.pollDeploys
	case t.Event == perigee.EventNodeDied:
		return r.pollDeadNodes
	case t.Event == bundle.EventProblem && r.cfg.Problems != nil:
		return (&problemSource{runner: r}).poll
	}
	return nil
}

// Run produces events for the functions whose primary is this node, until ctx is canceled.
func (r *Runner) Run(ctx context.Context) error {
	trigger.Follow(ctx, r.cfg.Watch(ctx), r.assignedSubscriptions, r.watchTrigger)
	return nil
}

// assignedSubscriptions returns the active event triggers of the functions whose primary is this node.
func (r *Runner) assignedSubscriptions() map[eventSubscription]eventSource {
	out := map[eventSubscription]eventSource{}
	if r.cfg.Resting() {
		return out
	}
	v := r.cfg.View()
	for _, name := range r.led.Functions(v) {
		for _, t := range r.cfg.Triggers(name).Active() {
			if find := r.eventSourceFor(&t.Trigger); find != nil {
				out[eventSubscription{name, t}] = find
			}
		}
	}
	return out
}

// watchTrigger enqueues the events of one trigger until ctx is canceled.
func (r *Runner) watchTrigger(ctx context.Context, j eventSubscription, find eventSource) {
	var written <-chan struct{}
	var idle *lastEmptyPoll
	migrated := j.trigger.State == ""
	for lastErr := ""; ctx.Err() == nil; {
		if j.trigger.State != "" {
			written = r.cfg.Written(j.function, j.trigger.State)
		}
		var more bool
		var err error
		if !migrated {
			err = r.migrateCursor(ctx, j)
			migrated = err == nil
		}
		if err == nil && !idle.noNewEvents(ctx, j, find, written) {
			var position string
			position, more, err = r.enqueueNewEvents(ctx, j, find)
			idle = nil
			if err == nil && !more {
				idle = &lastEmptyPoll{position, written}
			}
		}
		switch {
		case err != nil:
			if text := err.Error(); text != lastErr && ctx.Err() == nil {
				lastErr = text
				r.log.Warn("cannot poll for events; retrying", "function", j.function, "event", j.trigger.QueueName, "err", err)
			}
			trigger.Wait(ctx, nil, retryInterval)
		case more:
		case written != nil:
			trigger.Wait(ctx, written, maxIdleBucketWait)
		default:
			trigger.Wait(ctx, nil, pollInterval)
		}
		if err == nil {
			lastErr = ""
		}
	}
}

// lastEmptyPoll remembers the cursor position at which the last poll found no more events.
type lastEmptyPoll struct {
	position      string
	bucketWritten <-chan struct{}
}

// noNewEvents reports that there are no new events. It does not read the function's state, which would wake its
// replicas.
func (p *lastEmptyPoll) noNewEvents(ctx context.Context, j eventSubscription, find eventSource, written <-chan struct{}) bool {
	if p == nil || j.trigger.State != "" {
		return p != nil && written != nil && written == p.bucketWritten
	}
	list, next, _, err := find(ctx, j, p.position)
	return err == nil && len(list) == 0 && next == p.position
}

// enqueueNewEvents enqueues new events, and then advances the cursor and returns it.
func (r *Runner) enqueueNewEvents(ctx context.Context, j eventSubscription, find eventSource) (position string, more bool, err error) {
	n, err := r.readCursor(ctx, j)
	if err != nil {
		return "", false, err
	}
	list, next, more, err := find(ctx, j, n.position)
	if err == nil && len(list) > 0 {
		err = r.cfg.Send(ctx, j.function, j.trigger.QueueName, list...)
	}
	if err == nil && next != n.position {
		err = r.writeCursor(ctx, j, n, next)
	}
	return next, more, err
}

func (r *Runner) bucket(function, name string) kv.Bucket {
	return r.cfg.Bucket(function, name).WithStatus()
}
