package queue

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/store"
)

// A delivery can outlast its node's time as the primary. A long one therefore keeps postponing its messages, so that the next
// primary leaves them alone. After a crash they are due again within deliveryLease.
const (
	deliveryLease      = 25 * time.Second
	firstLeaseDelay    = time.Second // most deliveries end sooner, and cost no write
	leaseRenewalPeriod = 5 * time.Second

	// A new primary waits this long, so that each delivery of the previous one has stored its result or its lease.
	takeoverDelay = firstLeaseDelay + time.Second

	// A delivery is canceled this long after it sent its last successful renewal. The rest of the lease is for the cancellation
	// to reach the function, and for the difference between the nodes' clocks.
	cancelUnleasedAfter = deliveryLease - 5*time.Second
)

// awaitPreviousPrimary returns once this node has been the primary for takeoverDelay. The record may still name the previous one.
func (c *consumer) awaitPreviousPrimary(ctx context.Context) {
	delay := takeoverDelay
	if primaries := c.cfg.View().Desired.Primaries[c.function]; len(primaries) > 0 && primaries[0].Node == c.cfg.Self {
		delay = min(delay, time.Until(primaries[0].Since.Add(takeoverDelay)))
	}
	backoff.Sleep(ctx, delay)
}

// withLease returns the context of a delivery, which is canceled if another node may repeat it. end reports whether the stored
// messages may have been postponed. It returns after the last renewal, which would otherwise overwrite the result.
func (c *consumer) withLease(runnerCtx context.Context, messages []storedMessage) (_ context.Context, end func() (postponed bool)) {
	ctx, cancel := context.WithCancel(runnerCtx)
	renewed := make(chan struct{})
	timer := time.AfterFunc(firstLeaseDelay, func() {
		defer close(renewed)
		expiry := time.AfterFunc(cancelUnleasedAfter, func() {
			c.log.Warn("canceled a delivery that could not renew its lease", "function", c.function, "queue", c.queueName)
			cancel()
		})
		defer expiry.Stop()

		for again := true; again; again = backoff.Sleep(ctx, leaseRenewalPeriod) {
			sent := time.Now()
			if c.postpone(ctx, messages, sent.Add(deliveryLease)) == nil {
				expiry.Reset(cancelUnleasedAfter - time.Since(sent))
			}
		}
	})

	return ctx, func() bool {
		cancel()
		if timer.Stop() {
			return false
		}
		<-renewed
		return true
	}
}

// postpone stores messages with another due time.
func (c *consumer) postpone(ctx context.Context, messages []storedMessage, due time.Time) error {
	var list []*store.Entry
	for _, m := range messages {
		postponed := *m.Message
		postponed.Due = due.UTC()
		postponed.Leased = true
		value, err := postponed.Encode()
		if err != nil {
			return err
		}
		list = append(list, &store.Entry{Key: m.key, Value: value})
	}
	return c.storeDeliveryResults(ctx, list)
}

// scheduleExpiredLeases takes over the messages whose delivery has stopped without a result. The caller has seen all writes from
// before readAt.
func (c *consumer) scheduleExpiredLeases(readAt time.Time) {
	for key, due := range c.messagesAwaitingLease {
		if due.Before(readAt) {
			delete(c.messagesAwaitingLease, key)
			c.delayedMessages.Add(key, due)
		}
	}
}
