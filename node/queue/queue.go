// Package queue brings messages to functions. Package queue below the root says what is due; this one keeps messages in
// their function's state, and sends them.
//
// The node that is the home of a function's state delivers. It follows what is written of messages there, as a copy
// would: so it has no list of its own that could be wrong, and a new home begins where the old one ended. What was sent
// and not noted by then is sent again. Run owns all goroutines.
package queue

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/triggerset"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/queue"
	"github.com/perigee-edge/perigee/state"
	"github.com/perigee-edge/perigee/state/engine"
)

// State keeps messages; *state.Service is one.
type State interface {
	Post(ctx context.Context, function string, list []*engine.Entry) error
	Settle(ctx context.Context, function string, list []*engine.Entry) error
	Since(ctx context.Context, function, prefix string, from uint64) (list []*engine.Entry, next uint64, more bool, err error)
	Message(ctx context.Context, function, key string) (*engine.Entry, error)
	News(function string) <-chan struct{}
}

// Config says what a Runner rests on.
type Config struct {
	Self    perigee.NodeID
	View    func() *perigee.View
	Watch   func(context.Context) <-chan struct{}  // gets a value when the View changed, and is closed when ctx ends
	Resting func() bool                            // reports that this process begins nothing more: another one does
	Control func(perigee.NodeID) http.RoundTripper // to what Manage serves on another node, at /queue/
	State   State
	Serve   trigger.Serve
	Logger  *slog.Logger // default slog.Default()

	// Rollout returns the progress of a function's rollout, which decides whose triggers apply. If it is
	// nil, those of the live revision do.
	Rollout func(*perigee.View, *perigee.Function) *placement.Rollout
}

// Runner is one node's part in the messages of all functions. Its methods are safe for concurrent use.
type Runner struct {
	cfg Config
	log *slog.Logger

	mu        sync.Mutex // guards the maps, and the fields of functionQueues
	functions map[string]*functionQueues
	dead      map[job][]string // keys of recent dead letters; the slices are append-only
	orphaned  map[job][]string // likewise for messages that no trigger receives
}

// New returns a Runner. It starts nothing.
func New(c Config) *Runner {
	return &Runner{cfg: c, log: cmp.Or(c.Logger, slog.Default()), dead: map[job][]string{}, orphaned: map[job][]string{}}
}

// Message is what to send to a function.
type Message struct {
	ID     string        // a message with the same one, and the same Ce-Source, is not taken again within state.ForgetMessages; "" = a new one
	Delay  time.Duration // until it is due; 0 = it is now
	Header http.Header   // Content-Type and attributes of a CloudEvent, like Ce-Type and Ce-Source; may be nil
	Body   []byte        // at most queue.MaxMessage bytes
}

// Send has messages wait for a function's trigger with a line (perigee.Trigger.Line), and returns when they are on the
// disk of the function's home. It works on each node that may have the function's state. Some of them may wait if there
// is an error; to send all again does no harm if they have IDs.
func (r *Runner) Send(ctx context.Context, function, line string, list ...Message) error {
	now := time.Now().UTC()
	out := make([]*engine.Entry, 0, len(list))
	for _, m := range list {
		one := &queue.Message{ID: cmp.Or(m.ID, queue.NewID()), Header: m.Header, Sent: now, Body: m.Body}
		if m.Delay > 0 { // else it is due whatever the home's clock says
			one.Due = now.Add(m.Delay)
		}
		value, err := one.Encode()
		if err != nil {
			return err
		}
		if len(m.Body) > queue.MaxMessage {
			return &state.MessageError{Status: http.StatusRequestEntityTooLarge, Text: fmt.Sprintf("message %.80q has %d bytes, the limit is %d: keep its data in state, and send the key", one.ID, len(m.Body), queue.MaxMessage)}
		}
		out = append(out, &engine.Entry{Key: one.Key(line), Value: value})
	}
	return r.cfg.State.Post(ctx, function, out)
}

const tryAgain = time.Second // after an error

// job identifies a queue that this node consumes. The job with an empty queue name discovers the function's
// other queues.
type job struct{ function, line string }

// Run delivers messages to the functions whose state has its home here, until ctx ends.
func (r *Runner) Run(ctx context.Context) error {
	trigger.Follow(ctx, r.cfg.Watch(ctx), r.mine, func(following context.Context, j job, f *functionQueues) {
		if j.line == "" {
			r.discover(following, j.function, f)
		} else {
			newConsumer(r, j, f).run(following, ctx)
		}
	})
	return nil
}

// triggers returns the current triggers of a function.
func (r *Runner) triggers(function string) triggerset.Set {
	v := r.cfg.View()
	return triggerset.For(v, v.Desired.Functions[function], r.cfg.Rollout)
}
