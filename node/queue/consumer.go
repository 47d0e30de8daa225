package queue

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/triggerset"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/queue"
	"github.com/perigee-edge/perigee/state/engine"
)

const (
	maxInFlight  = 16                     // concurrent requests per queue, so that a slow message does not block others
	maxSleep     = time.Minute            // clocks can be adjusted and machines suspended during a sleep
	pollInterval = 200 * time.Millisecond // while another process owns the storage and cannot signal writes
	parkInterval = time.Second            // between checks for a trigger that receives parked messages
)

// consumer delivers the messages of one queue. Only the goroutine of run changes its fields.
type consumer struct {
	*Runner
	job
	shared *functionQueues

	later  queue.Later
	held   map[string]time.Time // due times of messages that the previous process may still be delivering
	parked map[string]time.Time // due times of messages that no active trigger receives
	active []triggerset.Trigger
	known  []triggerset.Trigger // the active and the paused triggers
	batch  request              // the request being filled

	slots    chan struct{}                // holds a token for each request in flight
	outcomes chan *engine.Entry           // closed by run once no request is in flight
	send     func(r request, done func()) // delivers in a new goroutine
}

// request is the content of one delivery.
type request struct {
	triggerset.Delivery
	messages []stored
	size     int // total bytes of the bodies
}

// stored is a message with its storage key.
type stored struct {
	key string
	*queue.Message
}

func newConsumer(r *Runner, j job, f *functionQueues) *consumer {
	return &consumer{
		Runner: r, job: j, shared: f, held: map[string]time.Time{}, parked: map[string]time.Time{},
		slots: make(chan struct{}, maxInFlight), outcomes: make(chan *engine.Entry, maxInFlight),
	}
}

// run delivers messages until ctx is canceled. Requests in flight continue until life is canceled.
// The next consumer of the queue, in any process, reads all remaining messages again.
func (c *consumer) run(ctx, life context.Context) {
	ctx, stop := context.WithCancel(ctx)
	var sending, writing sync.WaitGroup
	defer writing.Wait()
	defer close(c.outcomes)
	defer sending.Wait()
	defer stop()
	defer c.clearWarnings(c.job)
	writing.Go(func() { c.writeOutcomes(ctx, life) })
	c.send = func(r request, done func()) {
		sending.Go(func() {
			defer done()
			c.deliver(ctx, life, r)
		})
	}
	live, dead := queue.Prefix(c.queueName), queue.Prefix(queue.Dead(c.queueName))
	from, lastErr, firstScan := uint64(1), "", true
	for ctx.Err() == nil && !c.cfg.Resting() {
		written := c.cfg.State.News(c.function)
		list, next, more, err := c.cfg.State.Since(ctx, c.function, c.queueName, from) // also matches longer queue names
		if err != nil {
			if text := err.Error(); text != lastErr && ctx.Err() == nil {
				lastErr = text
				c.log.Warn("cannot read messages; retrying", "function", c.function, "queue", c.queueName, "err", err)
			}
			trigger.Wait(ctx, nil, retryInterval)
			continue
		}
		upgrading := c.cfg.State.News(c.function) == nil // the previous process is finishing its requests
		c.refreshTriggers()
		for _, e := range list {
			switch {
			case strings.HasPrefix(e.Key, live):
				c.schedule(ctx, e, firstScan && upgrading)
			case strings.HasPrefix(e.Key, dead):
				c.remember(c.dead, c.job, e.Key)
			}
			c.sendDue(ctx)
		}
		if written != nil && !more { // every write of the previous process has been read
			c.release(c.held)
		}
		c.sendDue(ctx)
		c.flush(ctx)
		if from, lastErr = next, ""; !more {
			firstScan = false
			c.wait(ctx, written)
		}
	}
}

// refreshTriggers reloads the function's triggers, and reconsiders parked messages if they have changed.
func (c *consumer) refreshTriggers() {
	set := c.triggers(c.function)
	if active, known := set.Active(), set.Declared(); !slices.Equal(active, c.active) || !slices.Equal(known, c.known) {
		c.active, c.known = active, known
		c.release(c.parked)
		c.mu.Lock()
		delete(c.orphaned, c.job)
		c.mu.Unlock()
	}
}

// release schedules held or parked messages for their due times.
func (c *consumer) release(messages map[string]time.Time) {
	for key, due := range messages {
		c.later.Add(key, latest(due, time.Now()))
	}
	clear(messages)
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// wait blocks until there may be work.
func (c *consumer) wait(ctx context.Context, written <-chan struct{}) {
	d := maxSleep
	if written == nil {
		d = pollInterval
	} else if len(c.parked) > 0 {
		d = parkInterval
	}
	if next := c.later.Next(); !next.IsZero() {
		d = min(d, time.Until(next))
	}
	trigger.Wait(ctx, written, d)
}

// schedule handles a message from the log. If hold is set, a message that is due waits for the previous
// process to exit.
func (c *consumer) schedule(ctx context.Context, e *engine.Entry, hold bool) {
	delete(c.held, e.Key)
	delete(c.parked, e.Key)
	switch m, err := queue.Decode(e.Value); {
	case err != nil:
		c.log.Error("cannot decode message; leaving it in the queue", "function", c.function, "queue", c.queueName, "key", e.Key, "err", err)
	case m.Due.After(time.Now()):
		c.later.Add(e.Key, m.Due)
	case hold:
		c.held[e.Key] = m.Due
	default:
		c.add(ctx, stored{e.Key, m})
	}
}

// sendDue sends the delayed messages whose time has come.
func (c *consumer) sendDue(ctx context.Context) {
	for ctx.Err() == nil && !c.cfg.Resting() {
		now := time.Now()
		key, ok := c.later.Take(now)
		if !ok {
			return
		}
		e, err := c.cfg.State.Message(ctx, c.function, key)
		if err != nil {
			c.log.Warn("cannot read message; retrying", "function", c.function, "queue", c.queueName, "err", err)
			c.later.Add(key, now.Add(retryInterval))
			return
		}
		if e == nil { // purged or delivered
			continue
		}
		// A message that is not due was rewritten, and its new log entry schedules it.
		if m, err := queue.Decode(e.Value); err == nil && m.Due.UnixMilli() <= now.UnixMilli() {
			c.add(ctx, stored{key, m})
		}
	}
}

// add puts a due message into a request. A message that has failed before is sent alone, because it may be
// the reason that its batch failed.
func (c *consumer) add(ctx context.Context, m stored) {
	t, ok := c.receiver(c.job, c.known, m.Message)
	if !ok {
		c.remember(c.orphaned, c.job, m.key)
	}
	if !ok || !slices.Contains(c.active, t) {
		c.parked[m.key] = m.Due
		return
	}
	d := triggerset.Delivery{Trigger: t, Query: m.Header.Get(triggerset.HeaderQuery)}
	if fn := c.cfg.View().Desired.Functions[c.function]; fn != nil && len(fn.Policy().Callers) > 0 {
		d.Caller = perigee.Region(m.Header.Get(triggerset.HeaderCaller))
	}
	if t.Batch <= 1 || m.Tries > 0 {
		c.start(ctx, request{Delivery: d, messages: []stored{m}})
		return
	}
	if c.batch.Delivery != d || c.batch.size+len(m.Body) > queue.MaxMessage {
		c.flush(ctx)
	}
	c.batch = request{d, append(c.batch.messages, m), c.batch.size + len(m.Body)}
	if len(c.batch.messages) >= t.Batch {
		c.flush(ctx)
	}
}

// flush sends the batch, even if it is not full.
func (c *consumer) flush(ctx context.Context) {
	if len(c.batch.messages) > 0 {
		c.start(ctx, c.batch)
		c.batch = request{}
	}
}

// start waits for capacity and then delivers a request in the background.
func (c *consumer) start(ctx context.Context, r request) {
	done, ok := c.acquire(ctx)
	if !ok {
		return
	}
	c.refreshTriggers()
	if slices.Contains(c.active, r.Trigger) && ctx.Err() == nil && !c.cfg.Resting() {
		c.send(r, done)
		return
	}
	done()
	for _, m := range r.messages { // a deploy changed the trigger while the request waited
		c.later.Add(m.key, latest(m.Due, time.Now()))
	}
}

// acquire takes one of the queue's slots and, if the function sets limits.concurrency, one of the slots
// that all its queues share. It fails if ctx is canceled.
func (c *consumer) acquire(ctx context.Context) (release func(), ok bool) {
	select {
	case c.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, false
	}
	serving := c.triggers(c.function).Serving
	if serving == nil || serving.Manifest.Limits.Concurrency <= 0 {
		return func() { <-c.slots }, true
	}
	c.mu.Lock()
	if limit := serving.Manifest.Limits.Concurrency; cap(c.shared.slots) != limit {
		c.shared.slots = make(chan struct{}, limit)
	}
	shared := c.shared.slots
	c.mu.Unlock()
	select {
	case shared <- struct{}{}:
		return func() { <-shared; <-c.slots }, true
	case <-ctx.Done():
		<-c.slots
		return nil, false
	}
}
