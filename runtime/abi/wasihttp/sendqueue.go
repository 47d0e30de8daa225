package wasihttp

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi/outbound"
)

// sendQueue makes the outbound requests of a standalone component wait for a free place. Engines queue theirs in the guest.
// It has no goroutine, and advances whenever the guest polls.
type sendQueue struct {
	open          []*futureResponse
	waiting       []*futureResponse
	bufferedBytes int64     // the total that was read ahead, at most Limits.Buffer
	failAt        time.Time // set while only the guest can free a place
}

const (
	maxOpenRequests = 16

	// maxBufferedResponse keeps one download from using the buffer that many small responses need.
	maxBufferedResponse = 1 << 20

	// maxQueueStall is how long requests wait for a guest that uses none of its open ones. It probably waits for them in turn.
	maxQueueStall = 2 * time.Second
)

var errQueueStalled = fmt.Errorf("%w: all %d open requests have an unfinished body or an unread response that cannot be buffered: "+
	"finish, read or drop them before waiting for more", httpError(httpErrConnectionLimit), maxOpenRequests)

// sendOrQueue sends a request now if a place is free, and otherwise later. A waiting request has a handle, so maxHandles
// limits their number.
func (c *Call) sendOrQueue(f *futureResponse) error {
	q := &c.sendQueue
	if len(q.open) < maxOpenRequests && len(q.waiting) == 0 {
		return c.takePlace(f)
	}

	q.waiting = append(q.waiting, f)
	f.request = &outbound.Sent{Done: never, Close: func() {
		q.waiting = withoutFuture(q.waiting, f)
		f.failUnsent(context.Canceled)
	}}
	return nil
}

// takePlace sends a request, which holds a place until it is closed.
func (c *Call) takePlace(f *futureResponse) error {
	if err := c.startRequest(f); err != nil {
		return err
	}
	q := &c.sendQueue
	q.open = append(q.open, f)
	q.noteProgress()

	closeRequest := f.request.Close
	f.request.Close = func() {
		closeRequest()
		q.open = withoutFuture(q.open, f)
	}
	return nil
}

func withoutFuture(list []*futureResponse, f *futureResponse) []*futureResponse {
	return slices.DeleteFunc(list, func(other *futureResponse) bool { return other == f })
}

func (q *sendQueue) noteProgress() { q.failAt = time.Time{} }

// advanceQueue sends the waiting requests for which it can free a place. If any remain, it returns the events to wait for.
func (c *Call) advanceQueue() (events []pollEvent) {
	q := &c.sendQueue
	for len(q.waiting) > 0 {
		if len(q.open) < maxOpenRequests {
			f := q.waiting[0]
			q.waiting = slices.Delete(q.waiting, 0, 1)
			if err := c.takePlace(f); err != nil {
				f.failUnsent(err)
			}
			continue
		}

		c.Pay(len(q.open) * pollCostInBytes)
		events = events[:0]
		stalled := true
		for _, f := range slices.Clone(q.open) {
			var needsGuest bool
			events, needsGuest = c.freePlace(f, events)
			stalled = stalled && needsGuest
		}

		switch {
		case len(q.open) < maxOpenRequests:
		case !stalled:
			q.noteProgress()
			return events
		case q.failAt.IsZero():
			q.failAt = time.Now().Add(maxQueueStall)
		case time.Now().Before(q.failAt):
			return append(events, pollEvent{deadline: q.failAt})
		default:
			for _, f := range q.waiting {
				f.failUnsent(errQueueStalled)
			}
			q.waiting = nil
			q.noteProgress()
		}
	}
	return nil
}

// freePlace moves an unread response into memory, and closes its request at the end. Until then, it appends to events.
func (c *Call) freePlace(f *futureResponse, events []pollEvent) (_ []pollEvent, needsGuest bool) {
	if e := f.ready(); !e.isReady() {
		if f.upload == nil {
			return append(events, e), false
		}
		changed, starved := f.upload.state()
		return append(events, e, changed), starved
	}

	if resp, err := f.request.Result(); err == nil && !hasNoBody(resp) {
		s := f.bodyReader(c, resp)
		for {
			if e := s.fill(); e.done != nil {
				return append(events, e), false
			}
			if len(s.buf) == 0 {
				break
			}
			if f.isBeingRead || !c.bufferChunk(s) {
				return events, true
			}
		}
	}
	c.Await(f.request.Close)
	return events, false
}

// bufferChunk keeps the data of a finished read so that the next one can start. It returns false if there is no room.
func (c *Call) bufferChunk(s *asyncBodyReader) bool {
	q, n := &c.sendQueue, int64(len(s.buf))
	if len(s.readAhead)+len(s.buf) > maxBufferedResponse || q.bufferedBytes+n > c.Limits.Buffer {
		return false
	}
	if c.Take != nil && !c.Take(2*n) { // append may double the capacity
		q.bufferedBytes = c.Limits.Buffer // Asking again could wait for memory at every poll.
		return false
	}

	q.bufferedBytes += n
	s.readAhead, s.buf = append(s.readAhead, s.buf...), nil
	return true
}

// failUnsent makes a request that has left the queue ready with an error.
func (f *futureResponse) failUnsent(err error) {
	f.cancel(nil)
	if f.upload != nil {
		f.upload.closeWithError(err)
	}
	f.request = &outbound.Sent{Result: func() (*http.Response, error) { return nil, err }, Close: func() {}}
}
