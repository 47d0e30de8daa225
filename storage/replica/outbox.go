package replica

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Beyond a backlog of maxQueuedBytes, messages are dropped and Raft sends them again. Each outbox may still fill
	// reservedBytes, so that the uploads of other groups cannot crowd out its small writes.
	maxQueuedBytes = 64 << 20
	reservedBytes  = 64 << 10

	reconnectDelay = 100 * time.Millisecond
	batchDelay     = 3 * time.Millisecond
	// A stream ends after streamLifetime, so that it does not keep a retired connection open.
	streamLifetime = time.Minute
	// A group's stream also ends if it has carried nothing between two checks. A new one costs no round trip.
	streamCheckInterval = 2 * silenceTimeout
)

// outbox sends envelopes to a peer in order, over one stream at a time. Its goroutine runs only while there is traffic.
type outbox struct {
	peer    *peer
	group   string        // its key in peer.entries; unused for the control stream
	backlog *atomic.Int64 // bytes queued here and in the outboxes that share the limit

	mu      sync.Mutex // guards the fields below
	queued  queue
	signal  chan struct{}
	running bool
	delay   *time.Timer // set while an envelope waits for the next one
}

func (o *outbox) add(e envelope) {
	o.mu.Lock()
	before := o.queued.size
	if o.backlog.Load() < maxQueuedBytes || before+len(e.payload) <= reservedBytes {
		o.queued.add(&e)
		o.backlog.Add(int64(o.queued.size - before))
	}
	if e.mayWait && o.running {
		if o.delay == nil {
			o.delay = time.AfterFunc(batchDelay, o.flush)
		}
		o.mu.Unlock()
		return
	}
	o.mu.Unlock()
	o.flush()
}

// flush has the queued envelopes sent.
func (o *outbox) flush() {
	o.mu.Lock()
	if o.delay != nil {
		o.delay.Stop()
		o.delay = nil
	}
	if o.queued.size == 0 {
		o.mu.Unlock()
		return
	}
	start := !o.running
	o.running = true
	if o.signal == nil {
		o.signal = make(chan struct{}, 1)
	}
	signal := o.signal
	o.mu.Unlock()
	select {
	case signal <- struct{}{}:
	default:
	}
	if start {
		o.peer.host.spawn(o.run)
	}
}

// take empties the queue and returns its contents.
func (o *outbox) take() net.Buffers {
	o.mu.Lock()
	defer o.mu.Unlock()

	taken := o.queued
	o.queued = queue{}
	o.backlog.Add(-int64(taken.size))
	return taken.parts
}

func (o *outbox) isControl() bool { return o == &o.peer.control }

func (o *outbox) run() {
	defer o.peer.entries.forget(o)

	host := o.peer.host
	for host.ctx.Err() == nil {
		if err := o.stream(); err != nil {
			o.take()
			if o.isControl() {
				o.peer.failures.Add(1)
			}
			select {
			case <-time.After(reconnectDelay):
			case <-host.ctx.Done():
			}
		}
		o.mu.Lock()
		o.running = o.queued.size > 0
		running := o.running
		o.mu.Unlock()
		if !running {
			return
		}
	}
}

// stream sends envelopes until the stream fails or ends.
func (o *outbox) stream() error {
	host := o.peer.host
	ctx, cancel := context.WithCancel(host.ctx)
	defer cancel()
	body := &outboxReader{outbox: o, ctx: ctx, signal: make(chan struct{}, 1), expired: make(chan struct{})}
	o.mu.Lock()
	o.signal = body.signal
	o.mu.Unlock()
	host.spawn(func() {
		defer cancel()
		body.watch()
	})
	_, err := host.cfg.Call(ctx, o.peer.node, CallMessages, "", body)
	return err
}

// outboxReader is the body of one stream.
type outboxReader struct {
	*outbox
	ctx     context.Context
	signal  chan struct{}
	expired chan struct{}
	unread  net.Buffers

	used    atomic.Bool // Read has returned data since the last check
	waiting atomic.Bool // Read has nothing to send, as opposed to being held up by the link
}

// watch ends the stream when it is old or idle, and returns when it must be aborted. It gives up a stream to a silent
// peer early, because a new one may find the peer restarted or reachable by another path.
func (r *outboxReader) watch() {
	ticker := time.NewTicker(streamCheckInterval)
	defer ticker.Stop()
	expire := sync.OnceFunc(func() { close(r.expired) })

	for age := streamCheckInterval; age <= 2*streamLifetime; age += streamCheckInterval {
		select {
		case <-r.ctx.Done():
			return
		case <-ticker.C:
		}

		idle := !r.used.Swap(false) && r.waiting.Load()
		if idle && !r.isControl() {
			// The next write must not wait until the peer has confirmed the end of this stream.
			r.peer.entries.forget(r.outbox)
			expire()
		}
		if age >= streamLifetime {
			expire()
		}
		if !r.peer.responsive() {
			return
		}
	}
}

// Read blocks until there are envelopes.
func (r *outboxReader) Read(p []byte) (int, error) {
	for len(r.unread) == 0 {
		select {
		case <-r.expired:
			return 0, io.EOF
		case <-r.ctx.Done():
			return 0, r.ctx.Err()
		default:
		}
		r.unread = r.take()
		if len(r.unread) == 0 {
			r.waiting.Store(true)
			select {
			case <-r.signal:
			case <-r.expired:
			case <-r.ctx.Done():
			}
			r.waiting.Store(false)
		}
	}
	r.used.Store(true)
	n, _ := r.unread.Read(p) // its io.EOF is not the end of the stream
	return n, nil
}

// queue holds whole envelopes. It joins small ones, and refers to the payloads of large ones instead of copying them.
type queue struct {
	parts net.Buffers // the last one belongs to the queue, and may be empty
	size  int
}

// largePayloadBytes is the size from which copying a payload costs more than a part of its own.
const largePayloadBytes = 16 << 10

// add queues an envelope, whose payload must not change afterwards.
func (q *queue) add(e *envelope) {
	if q.parts == nil {
		q.parts = net.Buffers{nil}
	}
	last := len(q.parts) - 1
	q.size -= len(q.parts[last])
	if len(e.payload) < largePayloadBytes {
		q.parts[last] = e.appendTo(q.parts[last])
	} else {
		q.parts[last] = e.appendHead(q.parts[last])
		q.parts, q.size = append(q.parts, e.payload, nil), q.size+len(e.payload)
	}
	q.size += len(q.parts[last])
}
