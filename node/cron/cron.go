// Package cron runs functions by the clock. Package schedule says what is due; this one notes it and sends the request.
//
// The node that is the home of a function's state runs its schedules. What makes one run of each slot is not that,
// though, but a key in the function's state that only one can create, named after the slot. Run owns all goroutines.
package cron

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/triggerset"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/schedule"
	"github.com/perigee-edge/perigee/state"
)

// Config says what a Runner rests on.
type Config struct {
	Self    perigee.NodeID
	View    func() *perigee.View
	Watch   func(context.Context) <-chan struct{} // gets a value when the View changed, and is closed when ctx ends
	Resting func() bool                           // reports that this process begins nothing more: another one does

	State func(function, bucket string, r *http.Request) (*http.Response, error) // answers about a bucket
	Serve trigger.Serve

	Logger *slog.Logger // default slog.Default()

	// Rollout returns the progress of a function's rollout, which decides whose triggers apply. If it is
	// nil, those of the live revision do.
	Rollout func(*perigee.View, *perigee.Function) *placement.Rollout
}

// Runner is one node's part in the schedules of all functions. Its methods are safe for concurrent use.
type Runner struct {
	cfg  Config
	log  *slog.Logger
	book book
}

// New returns a Runner. It starts nothing.
func New(c Config) *Runner {
	return &Runner{cfg: c, log: cmp.Or(c.Logger, slog.Default()), book: book{c.State}}
}

const (
	tryAgain = 5 * time.Second // after an error
	noteTime = 5 * time.Second
	longest  = time.Minute // sleep: clocks may be set, and machines sleep

	// A slot's key is created so much earlier: many slots may come at once, and each write waits for the disk.
	ahead = time.Second
)

// job is a schedule that this node sees to.
type job struct {
	function string
	trigger  triggerset.Trigger
}

// Run runs what is due of the functions whose state has its home here, until ctx ends.
func (r *Runner) Run(ctx context.Context) error {
	trigger.Follow(ctx, r.cfg.Watch(ctx), r.mine, func(following context.Context, j job, _ bool) { r.follow(following, ctx, j) })
	return nil
}

// mine returns the active schedules of the functions whose primary is this node.
func (r *Runner) mine() map[job]bool {
	out := map[job]bool{}
	if r.cfg.Resting() {
		return out
	}
	v := r.cfg.View()
	for name := range v.Desired.Homes {
		if h, err := state.Home(v, name); err != nil || h.Node != r.cfg.Self {
			continue
		}
		for _, t := range r.triggers(name).Active() {
			if t.Cron != "" {
				out[job{name, t}] = true
			}
		}
	}
	return out
}

// step decides what a schedule does next. A run from before the schedule was removed and added again is
// not a starting point for catching up.
func (r *Runner) step(j job, s *schedule.Schedule, last *schedule.Run, now time.Time) schedule.Step {
	since, added := r.triggers(j.function).Since(j.trigger)
	if added && last != nil && last.Slot.Before(since) {
		if running := last.Ended.IsZero() && now.Sub(last.Seen) < schedule.Lease; !running {
			last = nil
		}
	}
	return s.Step(last, since, now)
}

// follow runs one schedule until ctx ends. What it has begun by then goes on until life ends.
func (r *Runner) follow(ctx, life context.Context, j job) {
	s, err := schedule.Parse(&j.trigger.Trigger)
	if err != nil { // the node that took the deploy knew better
		r.log.Error("read a schedule: none of its runs begins here", "function", j.function, "cron", j.trigger.Cron, "err", err)
		<-ctx.Done() // returning now would restart the job immediately
		return
	}
	life = triggerset.WithDelivery(life, &triggerset.Delivery{Trigger: j.trigger})
	var last *entry
	for told, known := "", false; ctx.Err() == nil; {
		if !known {
			last, err = r.book.last(ctx, j.function, s.ID)
		}
		known = false
		now := time.Now()
		wait := now.Add(tryAgain)
		if err == nil {
			step := r.step(j, s, last.run(), now.Add(ahead))
			if !step.Slot.IsZero() {
				if err = r.run(life, j.function, s, step.Slot, last); err == nil {
					continue
				}
			} else if wait = step.Wait; wait.IsZero() {
				wait = now.Add(longest)
			} else { // nothing is read when a slot has come: whoever is first creates its key
				wait = wait.Add(-ahead)
				known = wait.Sub(now) <= longest
			}
		}
		if err == nil {
			told = ""
		} else if text := err.Error(); text != told && ctx.Err() == nil {
			told = text
			r.log.Warn("run by schedule: it is tried again", "function", j.function, "cron", j.trigger.Cron, "err", err)
		}
		trigger.Wait(ctx, nil, min(time.Until(wait), longest))
	}
}

// run runs a slot when its time has come, unless somebody else has begun it.
func (r *Runner) run(ctx context.Context, function string, s *schedule.Schedule, slot time.Time, last *entry) error {
	now := time.Now()
	e := &entry{Run: schedule.Run{Slot: slot, Node: r.cfg.Self, Began: now, Seen: now, Tries: 1}}
	if last != nil && last.Slot.Equal(slot) {
		e.Tries, e.tag = last.Tries+1, last.tag
	}
	if err := r.book.write(ctx, function, s.ID, e); errors.Is(err, errTaken) {
		return nil
	} else if err != nil {
		return err
	}
	done := make(chan int, 1)
	trigger.Wait(ctx, nil, time.Until(slot))
	e.Began = time.Now()
	go func() { done <- r.send(ctx, function, s, slot) }() // received below
	beat := time.NewTicker(schedule.Lease / 4)
	defer beat.Stop()
	stopping := context.WithoutCancel(ctx)
	for over := false; !over; {
		select {
		case status := <-done:
			over = true
			switch status {
			case 0: // it was cut off: who is home next need not wait
				e.Seen = time.Time{}
			case http.StatusServiceUnavailable:
				e.Status, e.Seen = status, time.Now()
			default:
				e.Status, e.Ended = status, time.Now()
			}
		case <-beat.C:
			e.Seen = time.Now()
		}
		err := r.note(stopping, function, s.ID, e)
		for over && err != nil && !errors.Is(err, errTaken) && ctx.Err() == nil { // else it would be repeated
			trigger.Wait(ctx, nil, tryAgain)
			err = r.note(stopping, function, s.ID, e)
		}
		if errors.Is(err, errTaken) {
			r.log.Warn("a run by schedule was taken for dead, and repeated", "function", function, "slot", slot)
		} else if err != nil {
			r.log.Warn("note a run by schedule", "function", function, "slot", slot, "err", err)
		}
	}
	return r.book.tidy(ctx, function, s.ID)
}

// note writes what became of a run, also while this node stops.
func (r *Runner) note(ctx context.Context, function, id string, e *entry) error {
	ctx, cancel := context.WithTimeout(ctx, noteTime)
	defer cancel()
	return r.book.write(ctx, function, id, e)
}

// send sends the request of a slot and returns the status of its response; 0 = ctx ended before.
func (r *Runner) send(ctx context.Context, function string, s *schedule.Schedule, slot time.Time) (status int) {
	a, err := trigger.Post(ctx, r.cfg.Serve, function, s.Path, perigee.TriggerCron, schedule.Event(function, s.ID, slot), nil)
	if err != nil && ctx.Err() == nil {
		r.log.Warn("a run by schedule had no answer", "function", function, "slot", slot, "err", err)
	}
	return a.Status
}

// Trigger returns a request as that of a schedule: the function sees that no client has sent it.
func Trigger(r *http.Request, function, id string, slot time.Time) *http.Request {
	r = r.Clone(perigee.WithTrigger(r.Context(), perigee.TriggerCron))
	for name, values := range schedule.Event(function, id, slot) {
		r.Header[name] = values
	}
	return r
}

// triggers returns the current triggers of a function.
func (r *Runner) triggers(function string) triggerset.Set {
	v := r.cfg.View()
	return triggerset.For(v, v.Desired.Functions[function], r.cfg.Rollout)
}
