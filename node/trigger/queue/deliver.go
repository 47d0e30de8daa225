package queue

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/flow"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/queueformat"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// A request that the gateway rejects for lack of capacity keeps its slot and is repeated. Otherwise a
	// short overload would put the whole backlog into backoff.
	minOverloadBackoff = 5 * time.Millisecond
	maxOverloadBackoff = 500 * time.Millisecond
	maxOverloadWait    = time.Minute

	// The results of delivery attempts are stored in batches, because each write waits for the disk.
	deliveryResultFlushDelay   = 20 * time.Millisecond
	maxDeliveryResultsPerWrite = 1000
	writeTimeout               = 5 * time.Second
	// Deliveries continue during a write. The result of a failed one contains its message, so bytes are limited too: in
	// one write, which must finish on a slow link, and in memory.
	maxResultBytesPerWrite = queueformat.MaxMessage
	maxPendingResultBytes  = 16 * queueformat.MaxMessage
)

// deliver sends one request to the function and records the outcome of each message.
func (c *consumer) deliver(ctx, runnerCtx context.Context, r deliveryRequest) {
	began := time.Now()
	leased, endLease := c.withLease(runnerCtx, r.messages)
	a := c.postWithOverloadRetry(ctx, leased, r)
	postponed := endLease()
	switch {
	case a != nil:
	case postponed && runnerCtx.Err() == nil: // the lease has run out, which is no fault of the messages
		a = &flow.Recorder{Status: http.StatusServiceUnavailable}
	default:
		return // the next consumer delivers the messages
	}

	status, succeeded := a.Status, a.Status/100 == 2
	var retries map[string]time.Duration
	if r.Trigger.Batch > 0 && succeeded {
		var err error
		if retries, err = parseBatchRetries(a.Body, r.messages); err != nil {
			c.log.Warn("invalid batch response; treating the batch as failed", "function", c.function, "queue", c.queueName, "err", err)
			status, succeeded = http.StatusInternalServerError, false
		}
	}
	limit, after := cmp.Or(r.Trigger.Retry, perigee.DefaultRetry), retryAfter(a.Header())
	c.noteResponse(r, status, after)
	if !succeeded && len(r.messages) > 1 {
		limit = max(limit, 1) // any message may be the cause, so each gets an attempt of its own
	}
	for _, m := range r.messages {
		status, after := status, after
		if delay, ok := retries[m.EventID()]; ok {
			status, after = http.StatusInternalServerError, cmp.Or(delay, after)
		}
		if hasFailed(status, after) && keepsFailing(m.Tries, time.Since(began)) {
			c.trackForWarnings(c.poisonKeys, c.queueID, m.key)
		}
		c.recordDeliveryResult(m, status, after, limit)
	}
}

// postWithOverloadRetry returns the response to a request, or nil if the consumer stopped first.
func (c *consumer) postWithOverloadRetry(ctx, runnerCtx context.Context, r deliveryRequest) *flow.Recorder {
	header, body, err := c.encodeRequest(r)
	if err != nil { // unexpected: the messages were encoded when they were stored
		c.log.Error("cannot encode messages", "function", c.function, "queue", c.queueName, "err", err)
		return nil
	}
	if r.Trigger.Batch > 0 {
		runnerCtx = traceBatch(runnerCtx, header, r.messages)
	}
	runnerCtx = trigger.WithDelivery(runnerCtx, &r.Delivery)
	for began, pause := time.Now(), minOverloadBackoff; ; pause = backoff.Next(pause, minOverloadBackoff, maxOverloadBackoff) {
		r.Overloaded = false
		a, err := trigger.Post(runnerCtx, c.cfg.Serve, c.function, r.Trigger.Where(), r.Trigger.Kind(), header, body)
		if a.Status == 0 {
			return nil
		}
		if err != nil {
			c.log.Debug("message delivery got no response from the function", "function", c.function, "queue", c.queueName, "err", err)
		}
		if !r.Overloaded || time.Since(began) > maxOverloadWait {
			return a
		}
		trigger.Wait(ctx, nil, pause)
		if ctx.Err() != nil || c.cfg.Resting() {
			return a
		}
	}
}

// encodeRequest returns the headers and the body of a request.
func (c *consumer) encodeRequest(r deliveryRequest) (http.Header, []byte, error) {
	if r.Trigger.Batch == 0 {
		return r.messages[0].Event(c.function, c.queueName), r.messages[0].Body, nil
	}
	var list []*queueformat.Message
	for _, m := range r.messages {
		list = append(list, m.Message)
	}
	body, err := queueformat.Batch(c.function, c.queueName, list)
	return http.Header{"Content-Type": {queueformat.BatchType}}, body, err
}

// parseBatchRetries returns the IDs that a successful batch response asks to retry, with the requested delays.
// A response without a retry list acknowledges every message. A list that cannot be matched to the batch is
// an error, because ignoring it would delete messages that the function has not processed.
func parseBatchRetries(body []byte, batch []storedMessage) (map[string]time.Duration, error) {
	var response struct{ Retry, Delay json.RawMessage }
	body = bytes.TrimLeft(body, "\uFEFF \t\r\n")
	if err := json.Unmarshal(body, &response); err != nil && bytes.HasPrefix(body, []byte("{")) && bytes.Contains(body, []byte(`"retry"`)) {
		return nil, fmt.Errorf("the JSON is malformed or too long: %w", err)
	}
	if slices.Contains([]string{"", "null", "false", "0"}, string(response.Retry)) {
		return nil, nil
	}
	var ids []string
	if err := json.Unmarshal(response.Retry, &ids); err != nil {
		return nil, fmt.Errorf("the response's retry field must be a list of message IDs: %w", err)
	}
	var seconds map[string]float64
	if response.Delay != nil && len(ids) > 0 {
		if err := json.Unmarshal(response.Delay, &seconds); err != nil {
			return nil, fmt.Errorf("the response's delay field must map message IDs to seconds: %w", err)
		}
	}
	inBatch, retries := map[string]bool{}, map[string]time.Duration{}
	for _, m := range batch {
		inBatch[m.EventID()] = true
	}
	for _, id := range ids {
		if !inBatch[id] {
			return nil, fmt.Errorf("the response's retry field lists %.80q, which is not in the batch", id)
		}
		retries[id] = time.Duration(min(max(seconds[id], 0), queueformat.MaxDelay.Seconds()) * float64(time.Second))
	}
	return retries, nil
}

// retryAfter returns the delay in a Retry-After header (RFC 9110, section 10.2.3), or 0.
func retryAfter(h http.Header) time.Duration {
	s := h.Get("Retry-After")
	if n, err := strconv.ParseUint(s, 10, 31); err == nil {
		return time.Duration(n) * time.Second
	}
	if at, err := http.ParseTime(s); err == nil {
		return time.Until(at)
	}
	return 0
}

// recordDeliveryResult deletes, reschedules or dead-letters a message after an attempt.
func (c *consumer) recordDeliveryResult(m storedMessage, status int, after time.Duration, retryLimit int) {
	fate := m.After(status, after, retryLimit, time.Now().UTC())
	c.countAttempt(fate)
	if fate == queueformat.Done {
		c.deliveryOutcomes <- &store.Entry{Key: m.key, Removed: true}
		return
	}
	value, err := m.Encode()
	if err != nil { // unexpected: the message was encoded when it was stored
		c.log.Error("cannot encode message", "function", c.function, "queue", c.queueName, "err", err)
		return
	}
	_ = c.outcomeBytes.Acquire(context.Background(), int64(len(value))) // the writer runs until all deliveries have ended
	if fate == queueformat.Again {
		c.deliveryOutcomes <- &store.Entry{Key: m.key, Value: value}
		return
	}
	c.log.Warn("message dead-lettered; see `perigee queue peek --dead`", "function", c.function, "queue", c.queueName, "id", m.ID, "status", m.Status)
	// The dead letter is written first, so that a crash in between cannot lose the message.
	c.deliveryOutcomes <- &store.Entry{Key: m.Key(queueformat.Dead(c.queueName)), Value: value}
	c.deliveryOutcomes <- &store.Entry{Key: m.key, Removed: true, Type: kv.Undelivered}
}

// runDeliveryResultWriter stores the results of delivery attempts until their channel is closed. It retries failed
// writes until ctx is canceled.
func (c *consumer) runDeliveryResultWriter(ctx, runnerCtx context.Context) {
	for e := range c.deliveryOutcomes {
		list, size := c.collectResults(e)
		for {
			last := ctx.Err() != nil
			err := c.storeDeliveryResults(runnerCtx, list)
			if err == nil {
				break
			}
			c.log.Warn("cannot store the results of message deliveries", "function", c.function, "queue", c.queueName, "messages", len(list), "again", !last, "err", err)
			if last {
				break // the messages will be delivered again
			}
			trigger.Wait(ctx, nil, retryInterval)
		}
		c.outcomeBytes.Release(int64(size))
	}
}

// collectResults returns the results for one write, and the size of their values.
func (c *consumer) collectResults(first *store.Entry) (list []*store.Entry, size int) {
	list, size = []*store.Entry{first}, len(first.Value)
	flush := time.After(deliveryResultFlushDelay)

	for len(list) < maxDeliveryResultsPerWrite && size < maxResultBytesPerWrite {
		select {
		case e, ok := <-c.deliveryOutcomes:
			if !ok {
				return list, size
			}
			list, size = append(list, e), size+len(e.Value)
		case <-flush:
			return list, size
		}
	}
	return list, size
}

func (c *consumer) storeDeliveryResults(runnerCtx context.Context, list []*store.Entry) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(runnerCtx), writeTimeout)
	defer cancel()
	err := c.cfg.State.Settle(ctx, c.function, list)
	if err != nil && ctx.Err() != nil {
		return errors.New("timed out: the disk is slow or the primary is unreachable")
	}
	return err
}
