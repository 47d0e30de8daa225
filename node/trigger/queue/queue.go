// Package queue stores messages in a function's state and delivers them. The top-level package queue defines
// their format and retry policy.
//
// The primary node of a function's state delivers its messages. It tails the write log of the message bucket, so
// there is no separate index that could become inconsistent, and a new primary resumes from the stored messages.
// A message whose outcome was not yet stored is delivered again. Run owns all goroutines.
package queue

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/queueformat"
	"github.com/perigee-edge/perigee/storage/store"
)

// State stores messages. *kv.Service implements it.
type State interface {
	Post(ctx context.Context, function string, list []*store.Entry) error
	Settle(ctx context.Context, function string, list []*store.Entry) error
	Since(ctx context.Context, function, prefix string, from uint64) (list []*store.Entry, next uint64, more bool, err error)
	Message(ctx context.Context, function, key string) (*store.Entry, error)
	CountMessages(ctx context.Context, function string) (map[string]int, error)
	News(function string) <-chan struct{}
}

// Config holds the dependencies of a Runner.
type Config struct {
	trigger.Config

	Control func(perigee.NodeID) http.RoundTripper // reaches another node's Manage handler at /queue/
	State   State
	Serve   trigger.Serve

	// InScope reports whether a key's scope covers a function. Revisions that the key deployed may then send to the
	// function's queues without consent. If it is nil, no key covers any function.
	InScope func(key perigee.KeyID, function string) bool
}

// Runner accepts, delivers and manages queue messages on one node. Its methods are safe for concurrent use.
type Runner struct {
	cfg Config
	log *slog.Logger
	led group.LedTracker // used only by Run

	mu                        sync.Mutex // guards the maps, and the fields of functionQueues
	functions                 map[string]*functionQueues
	deadLetterKeys            map[queueID][]string // keys of recent dead letters; the slices are append-only
	messageKeysWithoutTrigger map[queueID][]string // keys of recent messages that no trigger receives; also append-only
	progress                  map[queueID]progress
	poisonKeys                map[queueID][]string // likewise, of messages that keep failing
	failureStreaks            map[queueID]failureStreak
}

// New returns a Runner. It starts nothing.
func New(c Config) *Runner {
	if c.InScope == nil {
		c.InScope = func(perigee.KeyID, string) bool { return false }
	}
	return &Runner{
		cfg:                       c,
		log:                       cmp.Or(c.Logger, slog.Default()),
		led:                       group.LedTracker{Self: c.Self, Led: c.Led},
		progress:                  map[queueID]progress{},
		failureStreaks:            map[queueID]failureStreak{},
		poisonKeys:                map[queueID][]string{},
		deadLetterKeys:            map[queueID][]string{},
		messageKeysWithoutTrigger: map[queueID][]string{},
	}
}

// Message is a message to enqueue.
type Message struct {
	ID     string        // with Ce-Source, identifies duplicates (see kv.ForgetMessages); default random
	Delay  time.Duration // time until the first delivery attempt
	Header http.Header   // Content-Type and attributes of a CloudEvent, like Ce-Type and Ce-Source; may be nil
	Body   []byte        // at most queueformat.MaxMessage bytes
}

// Send adds messages to one of a function's queues (see perigee.Manifest.QueueNames), and returns once they are
// on the primary's disk. It works on any node that may hold the function's state. After an error, some messages
// may have been stored; sending all of them again is safe if they have IDs.
func (r *Runner) Send(ctx context.Context, function, queueName string, list ...Message) error {
	now := time.Now().UTC()
	out := make([]*store.Entry, 0, len(list))
	for _, m := range list {
		one := &queueformat.Message{ID: cmp.Or(m.ID, queueformat.NewID()), Header: withTrace(ctx, m.Header), Sent: now, Body: m.Body}
		if m.Delay > 0 { // a zero Due is immediate, even if the primary's clock is behind
			one.Due = now.Add(m.Delay)
		}
		value, err := one.Encode()
		if err != nil {
			return err
		}
		if len(m.Body) > queueformat.MaxMessage {
			return httpErrorf(http.StatusRequestEntityTooLarge, "message %.80q has %d bytes, but the limit is %d: store the data in a bucket and send its key", one.ID, len(m.Body), queueformat.MaxMessage)
		}
		out = append(out, &store.Entry{Key: one.Key(queueName), Value: value})
	}
	return r.cfg.State.Post(ctx, function, out)
}

const retryInterval = time.Second // delay before retrying after an error

// queueID identifies a queue that this node consumes. An empty queue name stands for the task that discovers
// the function's other queues.
type queueID struct{ function, queueName string }

// Run delivers the messages of the functions whose primary is this node, until ctx is canceled.
func (r *Runner) Run(ctx context.Context) error {
	trigger.Follow(ctx, r.cfg.Watch(ctx), r.queuesToConsume, func(following context.Context, j queueID, f *functionQueues) {
		if j.queueName == "" {
			r.discoverStoredQueues(following, j.function, f)
		} else {
			newConsumer(r, j, f).run(following, ctx)
		}
	})
	return nil
}
