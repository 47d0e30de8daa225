package queue

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/queueformat"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	defaultConcurrency = 16                     // concurrent requests per queue, so that a slow message does not block others
	maxConsumerSleep   = time.Minute            // limits each sleep, because the clock may be adjusted or the machine suspended
	pollInterval       = 200 * time.Millisecond // used while another process owns the storage and cannot signal writes
	recheckInterval    = time.Second            // how often messages that await a trigger or the end of a lease are checked
)

// consumer delivers the messages of one queue. Only the goroutine of run changes its fields.
type consumer struct {
	*Runner
	queueID
	functionQueues *functionQueues

	delayedMessages         queueformat.DueQueue
	messagesAwaitingUpgrade map[string]time.Time // due times of messages that the previous process may still be delivering
	messagesAwaitingTrigger map[string]time.Time // due times of messages that no active trigger receives
	messagesAwaitingLease   map[string]time.Time // ends of the leases of messages that are being delivered, by any node
	activeTriggers          []trigger.Trigger
	declaredTriggers        []trigger.Trigger // the active and the paused triggers
	batch                   deliveryRequest   // the request being filled

	inFlight         atomic.Int64                         // requests; each one subtracts itself when it ends
	slotFreed        chan struct{}                        // signals that inFlight has fallen
	deliveryOutcomes chan *store.Entry                    // closed by run once no request is in flight
	outcomeBytes     *semaphore.Weighted                  // held for each rewritten message until it is stored
	sendAsync        func(r deliveryRequest, done func()) // delivers in a new goroutine
}

// deliveryRequest is the content of one delivery.
type deliveryRequest struct {
	trigger.Delivery
	messages  []storedMessage
	bodyBytes int // total bytes of the bodies
}

// storedMessage is a message with its storage key.
type storedMessage struct {
	key string
	*queueformat.Message
}

func newConsumer(r *Runner, j queueID, f *functionQueues) *consumer {
	return &consumer{
		Runner:                  r,
		queueID:                 j,
		functionQueues:          f,
		messagesAwaitingUpgrade: map[string]time.Time{},
		messagesAwaitingTrigger: map[string]time.Time{},
		messagesAwaitingLease:   map[string]time.Time{},
		slotFreed:               make(chan struct{}, 1),
		deliveryOutcomes:        make(chan *store.Entry, maxDeliveryResultsPerWrite),
		outcomeBytes:            semaphore.NewWeighted(maxPendingResultBytes),
	}
}

// run delivers messages until ctx is canceled. Requests in flight continue until runnerCtx is canceled.
// The next consumer of the queue, in any process, reads all remaining messages again.
func (c *consumer) run(ctx, runnerCtx context.Context) {
	// A stale read can at worst repeat a delivery, which any failover may do.
	// WithLoopProof therefore lets reads share a proof of leadership for a second, instead of each waiting for a quorum.
	ctx, stop := context.WithCancel(group.WithLoopProof(ctx))

	// The deliveries end before their channel is closed, and the writer of their results ends last.
	var sending, writing sync.WaitGroup
	defer writing.Wait()
	defer close(c.deliveryOutcomes)
	defer sending.Wait()
	defer stop()
	defer c.clearWarnings(c.queueID)

	writing.Go(func() { c.runDeliveryResultWriter(ctx, runnerCtx) })
	c.sendAsync = func(r deliveryRequest, done func()) {
		sending.Go(func() {
			defer done()
			c.deliver(ctx, runnerCtx, r)
		})
	}

	c.awaitPreviousPrimary(ctx)

	live, dead := queueformat.Prefix(c.queueName), queueformat.Prefix(queueformat.Dead(c.queueName))
	from, lastErr, firstScan := uint64(1), "", true
	var readUpTo <-chan struct{}               // the write notification channel from when the log was last read to its end
	for ctx.Err() == nil && !c.cfg.Resting() { // Resting: a new process has taken over in an upgrade

		// Get the channel before reading, so that no write in between is missed. It is nil during an upgrade and on a
		// node without a replica, and then every round must read.
		readAt := time.Now()
		written := c.cfg.State.News(c.function)
		var list []*store.Entry
		var err error
		next, more := from, false
		if written == nil || written != readUpTo { // a needless read would wake the function's replicas
			list, next, more, err = c.cfg.State.Since(ctx, c.function, c.queueName, from) // also matches longer queue names
		}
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
				c.scheduleMessage(ctx, e, firstScan && upgrading)
			case strings.HasPrefix(e.Key, dead):
				c.trackForWarnings(c.deadLetterKeys, c.queueID, e.Key)
			}
			c.sendDueMessage(ctx) // new and due messages take turns
		}
		if written != nil && !more { // every write of the previous process has been read
			c.rescheduleMessages(c.messagesAwaitingUpgrade)
		}
		if !more {
			c.scheduleExpiredLeases(readAt)
		}

		c.sendDueMessages(ctx, func() bool { return more || mayHaveChanged(written) })
		c.flushBatch(ctx)

		from, lastErr = next, ""
		if !more {
			firstScan, readUpTo = false, written
			c.waitForWork(ctx, written)
		}
	}
}

// refreshTriggers reloads the function's triggers. If they have changed, it reschedules the messages that were waiting
// for a trigger.
func (c *consumer) refreshTriggers() {
	set := c.cfg.Triggers(c.function)

	// A paused queue has no consumer, but its trigger may also receive the messages that wait under an earlier name.
	active := slices.DeleteFunc(set.Active(), func(t trigger.Trigger) bool { return set.Pause(t) != nil })
	if known := set.Declared(); !slices.Equal(active, c.activeTriggers) || !slices.Equal(known, c.declaredTriggers) {
		c.activeTriggers, c.declaredTriggers = active, known
		c.rescheduleMessages(c.messagesAwaitingTrigger)
		c.mu.Lock()
		delete(c.messageKeysWithoutTrigger, c.queueID)
		c.mu.Unlock()
	}
}

// rescheduleMessages puts messages that were waiting for an upgrade or a trigger back on the delivery schedule.
func (c *consumer) rescheduleMessages(messages map[string]time.Time) {
	for key, due := range messages {
		c.delayedMessages.Add(key, clustertime.Later(due, time.Now()))
	}
	clear(messages)
}

// waitForWork blocks until there may be work.
func (c *consumer) waitForWork(ctx context.Context, written <-chan struct{}) {
	d := maxConsumerSleep
	if written == nil {
		d = pollInterval
	} else if len(c.messagesAwaitingTrigger)+len(c.messagesAwaitingLease) > 0 {
		d = recheckInterval
	}
	if next := c.delayedMessages.Next(); !next.IsZero() {
		d = min(d, time.Until(next))
	}
	trigger.Wait(ctx, written, d)
}

// scheduleMessage delivers a stored message, or schedules it if it is not due yet. If hold is set, an upgrade is in
// progress, and a message that is due waits for the previous process to exit.
func (c *consumer) scheduleMessage(ctx context.Context, e *store.Entry, hold bool) {
	delete(c.messagesAwaitingUpgrade, e.Key)
	delete(c.messagesAwaitingTrigger, e.Key)
	delete(c.messagesAwaitingLease, e.Key)
	switch m, err := queueformat.Decode(e.Value); {
	case err != nil:
		c.log.Error("cannot decode message; leaving it in the queue", "function", c.function, "queue", c.queueName, "key", e.Key, "err", err)
	case m.Leased:
		c.messagesAwaitingLease[e.Key] = m.Due
	case m.Due.After(time.Now()):
		c.delayedMessages.Add(e.Key, m.Due)
	case hold:
		c.messagesAwaitingUpgrade[e.Key] = m.Due
	default:
		c.addToBatch(ctx, storedMessage{e.Key, m})
	}
}

// sendDueMessages sends the delayed messages whose time has come. It stops early if there may be new messages, so that
// those do not wait behind a backlog.
func (c *consumer) sendDueMessages(ctx context.Context, hasUnreadWrites func() bool) {
	for {
		batched := len(c.batch.messages)
		if !c.sendDueMessage(ctx) {
			return
		}

		isFillingBatch := len(c.batch.messages) > batched
		if !isFillingBatch && hasUnreadWrites() {
			return
		}
	}
}

// mayHaveChanged interprets a channel from State.News.
func mayHaveChanged(written <-chan struct{}) bool {
	select {
	case <-written:
		return true
	default:
		return written == nil
	}
}

// sendDueMessage sends the earliest delayed message if it is due, and reports whether it is worth trying the next one.
func (c *consumer) sendDueMessage(ctx context.Context) bool {
	if ctx.Err() != nil || c.cfg.Resting() {
		return false
	}
	now := time.Now()
	key, ok := c.delayedMessages.Take(now)
	if !ok {
		return false
	}

	e, err := c.cfg.State.Message(ctx, c.function, key)
	if err != nil {
		c.log.Warn("cannot read message; retrying", "function", c.function, "queue", c.queueName, "err", err)
		c.delayedMessages.Add(key, now.Add(retryInterval))
		return false
	}
	if e == nil { // the message has been purged or delivered in the meantime
		return true
	}

	// A message that is not due was rewritten, and its new log entry schedules it.
	if m, err := queueformat.Decode(e.Value); err == nil && m.Due.UnixMilli() <= now.UnixMilli() {
		c.addToBatch(ctx, storedMessage{key, m})
	}
	return true
}

// addToBatch puts a due message into a request. A message that has failed before is sent alone, because it may be
// the reason that its batch failed.
func (c *consumer) addToBatch(ctx context.Context, m storedMessage) {
	m.Leased = false
	t, ok := c.triggerForMessage(c.queueID, c.declaredTriggers, m.Message)
	if !ok {
		c.trackForWarnings(c.messageKeysWithoutTrigger, c.queueID, m.key)
	}
	if !ok || !slices.Contains(c.activeTriggers, t) {
		c.messagesAwaitingTrigger[m.key] = m.Due
		return
	}
	d := trigger.Delivery{Trigger: t, Query: m.Header.Get(trigger.HeaderWebhookQuery)}
	desired := c.cfg.View().Desired
	if fn := desired.Functions[c.function]; fn != nil && len(fn.Policy().Callers)+len(manifest.CallerRules(desired, fn)) > 0 {
		d.CallerRegion = perigee.Region(m.Header.Get(trigger.HeaderCallerRegion))
	}
	if t.Batch <= 1 || m.Tries > 0 {
		c.startDelivery(ctx, deliveryRequest{Delivery: d, messages: []storedMessage{m}})
		return
	}
	if c.batch.Delivery != d || c.batch.bodyBytes+len(m.Body) > queueformat.MaxMessage {
		c.flushBatch(ctx)
	}
	c.batch = deliveryRequest{d, append(c.batch.messages, m), c.batch.bodyBytes + len(m.Body)}
	if len(c.batch.messages) >= t.Batch {
		c.flushBatch(ctx)
	}
}

// flushBatch sends the batch, even if it is not full.
func (c *consumer) flushBatch(ctx context.Context) {
	if len(c.batch.messages) > 0 {
		c.startDelivery(ctx, c.batch)
		c.batch = deliveryRequest{}
	}
}

// startDelivery waits for capacity and then delivers a request in the background.
func (c *consumer) startDelivery(ctx context.Context, r deliveryRequest) {
	endWait := c.noteWaiting(ctx, r)
	done, ok := c.acquireDeliverySlot(ctx, r.Trigger)
	endWait()
	if !ok {
		return
	}
	c.refreshTriggers()
	if slices.Contains(c.activeTriggers, r.Trigger) && ctx.Err() == nil && !c.cfg.Resting() {
		c.sendAsync(r, done)
		return
	}
	done()
	for _, m := range r.messages { // a deploy changed the trigger while the request waited
		c.delayedMessages.Add(m.key, clustertime.Later(m.Due, time.Now()))
	}
}

// acquireDeliverySlot takes one of the queue's slots and, if the function sets limits.concurrency, one of the slots
// that all its queues share. It fails if ctx is canceled.
func (c *consumer) acquireDeliverySlot(ctx context.Context, t trigger.Trigger) (release func(), ok bool) {
	for c.inFlight.Load() >= int64(cmp.Or(t.Concurrency, defaultConcurrency)) {
		select {
		case <-c.slotFreed:
		case <-ctx.Done():
			return nil, false
		}
	}
	c.inFlight.Add(1)

	serving := c.cfg.Triggers(c.function).ServingRevision
	if serving == nil || serving.Manifest.Limits.Concurrency <= 0 {
		return c.releaseQueueSlot, true
	}
	c.mu.Lock()
	if limit := serving.Manifest.Limits.Concurrency; cap(c.functionQueues.concurrencySemaphore) != limit {
		c.functionQueues.concurrencySemaphore = make(chan struct{}, limit)
	}
	shared := c.functionQueues.concurrencySemaphore
	c.mu.Unlock()
	select {
	case shared <- struct{}{}:
		return func() { <-shared; c.releaseQueueSlot() }, true
	case <-ctx.Done():
		c.releaseQueueSlot()
		return nil, false
	}
}

func (c *consumer) releaseQueueSlot() {
	c.inFlight.Add(-1)
	select {
	case c.slotFreed <- struct{}{}:
	default:
	}
}
