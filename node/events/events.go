// Package events tells functions what happened: a bucket changed, a deploy went live, a node died, somebody sent a
// webhook. Each event is a message for the function's trigger, which package node/queue delivers.
//
// The node that is the home of a function's state looks for what is new. What it has told is noted in that state, so
// that each event is told once, whoever is home: the note is written after the messages, and a message that is sent again
// has the same ID. Run owns all goroutines. Webhooks are taken on the nodes where the function may run (webhook.go).
package events

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/triggerset"
	"github.com/perigee-edge/perigee/node/queue"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/state"
)

// Config says what a Runner rests on.
type Config struct {
	Self    perigee.NodeID
	View    func() *perigee.View
	Watch   func(context.Context) <-chan struct{} // gets a value when the View changed, and is closed when ctx ends
	Resting func() bool                           // reports that this process begins nothing more: another one does

	State   func(function, bucket string, r *http.Request) (*http.Response, error)        // answers about a bucket
	Written func(function, bucket string) <-chan struct{}                                 // is closed at the next write; nil = another process or node takes them
	Send    func(ctx context.Context, function, line string, list ...queue.Message) error // has messages wait for a trigger

	Logger *slog.Logger // default slog.Default()

	// Rollout returns the progress of a function's rollout, which decides whose triggers apply. If it is
	// nil, those of the live revision do.
	Rollout func(*perigee.View, *perigee.Function) *placement.Rollout
}

// Runner is one node's part in the events of all functions. Its methods are safe for concurrent use.
type Runner struct {
	cfg Config
	log *slog.Logger
}

// New returns a Runner. It starts nothing.
func New(c Config) *Runner { return &Runner{cfg: c, log: cmp.Or(c.Logger, slog.Default())} }

const (
	tryAgain = time.Second // after an error
	glance   = time.Second // between looks at what nobody announces
	longest  = time.Minute // without a look at a bucket to which nobody writes
)

// job is a trigger for whose events this node looks.
type job struct {
	function string
	trigger  triggerset.Trigger
}

// source finds what is new since a note, "" = the first one, and returns it with the next note. There may be more.
type source func(ctx context.Context, j job, note string) (list []queue.Message, next string, more bool, err error)

// sourceOf returns where the events of a trigger come from; nil = nobody has to look for them.
func (r *Runner) sourceOf(t *perigee.Trigger) source {
	switch {
	case t.State != "":
		return r.changes
	case t.Event == perigee.EventDeploy:
		return r.deploys
	case t.Event == perigee.EventNodeDied:
		return r.deaths
	}
	return nil
}

// Run looks for events of the functions whose state has its home here, until ctx ends.
func (r *Runner) Run(ctx context.Context) error {
	trigger.Follow(ctx, r.cfg.Watch(ctx), r.mine, r.follow)
	return nil
}

// mine returns the triggers that this node sees to.
func (r *Runner) mine() map[job]source {
	out := map[job]source{}
	if r.cfg.Resting() {
		return out
	}
	v := r.cfg.View()
	for name := range v.Desired.Homes {
		if h, err := state.Home(v, name); err != nil || h.Node != r.cfg.Self {
			continue
		}
		for _, t := range r.triggers(name).Active() {
			if find := r.sourceOf(&t.Trigger); find != nil {
				out[job{name, t}] = find
			}
		}
	}
	return out
}

// follow tells the events of one trigger until ctx ends.
func (r *Runner) follow(ctx context.Context, j job, find source) {
	var written <-chan struct{}
	migrated := j.trigger.State == ""
	for told := ""; ctx.Err() == nil; {
		if j.trigger.State != "" {
			written = r.cfg.Written(j.function, j.trigger.State)
		}
		var more bool
		var err error
		if !migrated {
			err = r.migrateCursor(ctx, j)
			migrated = err == nil
		}
		if err == nil {
			more, err = r.tell(ctx, j, find)
		}
		switch {
		case err != nil:
			if text := err.Error(); text != told && ctx.Err() == nil {
				told = text
				r.log.Warn("look for events: it is tried again", "function", j.function, "event", j.trigger.QueueName, "err", err)
			}
			trigger.Wait(ctx, nil, tryAgain)
		case more:
		case written != nil:
			trigger.Wait(ctx, written, longest)
		default:
			trigger.Wait(ctx, nil, glance)
		}
		if err == nil {
			told = ""
		}
	}
}

// tell sends what is new, and notes it.
func (r *Runner) tell(ctx context.Context, j job, find source) (more bool, err error) {
	n, err := r.read(ctx, j)
	if err != nil {
		return false, err
	}
	list, next, more, err := find(ctx, j, n.text)
	if err == nil && len(list) > 0 {
		err = r.cfg.Send(ctx, j.function, j.trigger.QueueName, list...)
	}
	if err == nil && next != n.text {
		err = r.write(ctx, j, n, next)
	}
	return more, err
}

// triggers returns the current triggers of a function.
func (r *Runner) triggers(function string) triggerset.Set {
	v := r.cfg.View()
	return triggerset.For(v, v.Desired.Functions[function], r.cfg.Rollout)
}
