package replica

import (
	"context"
	"io"
	"net"
	"sync"
	"time"
)

const (
	maxQueuedBytes = 64 << 20 // beyond this, messages are dropped and Raft sends them again
	reconnectDelay = 100 * time.Millisecond
	batchDelay     = 3 * time.Millisecond
	// A stream ends after streamLifetime, so that it does not keep a retired connection open.
	streamLifetime = time.Minute
)

// outbox sends envelopes to a peer in order, over one stream at a time. Its goroutine runs only while there is traffic.
type outbox struct {
	peer *peer

	mu      sync.Mutex // guards the fields below
	queued  queue
	signal  chan struct{}
	running bool
	delay   *time.Timer // set while an envelope waits for the next one
}

func (o *outbox) add(e envelope) {
	o.mu.Lock()
	if o.queued.size < maxQueuedBytes {
		o.queued.add(&e)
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
	if o.running = true; o.signal == nil {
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

func (o *outbox) run() {
	host := o.peer.host
	for host.ctx.Err() == nil {
		if err := o.stream(); err != nil {
			o.mu.Lock()
			o.queued = queue{}
			o.mu.Unlock()
			if o == &o.peer.control {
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

// stream sends envelopes until the stream fails or reaches its lifetime. It gives up a stream to a silent peer early,
// because a new one may find the peer restarted or reachable by another path.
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
		ticker := time.NewTicker(2 * silenceTimeout)
		defer ticker.Stop()
		for age := time.Duration(0); age < 2*streamLifetime; {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			}
			if age += 2 * silenceTimeout; age == streamLifetime {
				close(body.expired)
			}
			if !o.peer.responsive() {
				return
			}
		}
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
		r.mu.Lock()
		r.unread, r.queued = r.queued.parts, queue{}
		r.mu.Unlock()
		if len(r.unread) == 0 {
			select {
			case <-r.signal:
			case <-r.expired:
			case <-r.ctx.Done():
			}
		}
	}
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
