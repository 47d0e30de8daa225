package conn

import (
	"net"
	"sync"
	"time"
)

// maxBatch is the number of bytes that can be queued while another batch is being sent.
const maxBatch = 32 << 10

// maxIdleBuffer is the buffer capacity that an idle connection keeps. It matches the usual size of a write from
// net/http.
const maxIdleBuffer = 4 << 10

// batchWriter coalesces writes to a connection, preserving their order. Everything written while one batch is being
// sent forms the next batch. Concurrent responses thus share a TLS record and a system call, which dominate their cost.
// A lone write is sent immediately.
//
// Write and Close are safe for concurrent use. A send error is reported by the next Write.
type batchWriter struct {
	to    net.Conn
	limit time.Duration // write timeout for one batch

	mu      sync.Mutex // guards the rest
	work    sync.Cond  // wakes run when data is queued or the writer is closed
	room    sync.Cond  // wakes Write when the queue has space
	waiting []byte
	err     error
	closed  bool

	armed time.Time     // when the write deadline was last extended
	done  chan struct{} // closed when run exits
}

// newBatchWriter starts the sending goroutine. The caller must call Close.
func newBatchWriter(to net.Conn, limit time.Duration) *batchWriter {
	g := &batchWriter{to: to, limit: limit, done: make(chan struct{})}
	g.work.L, g.room.L = &g.mu, &g.mu
	go g.run()
	return g
}

// Write queues p for sending. It blocks while the queue is full.
func (g *batchWriter) Write(p []byte) (n int, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for {
		for len(g.waiting) >= maxBatch && g.err == nil && !g.closed {
			g.room.Wait()
		}
		switch {
		case g.err != nil:
			return n, g.err
		case g.closed:
			return n, net.ErrClosed
		}
		part := p[n:min(len(p), n+maxBatch-len(g.waiting))]
		g.waiting = append(g.waiting, part...)
		g.work.Signal()
		if n += len(part); n == len(p) {
			return n, nil
		}
	}
}

// run sends until the connection is closed or broken.
func (g *batchWriter) run() {
	defer close(g.done)
	var sending []byte
	g.mu.Lock()
	defer g.mu.Unlock()
	for {
		for len(g.waiting) == 0 && g.err == nil && !g.closed {
			if cap(sending)+cap(g.waiting) > maxIdleBuffer {
				sending, g.waiting = nil, nil // free large buffers while idle
			}
			g.work.Wait()
		}
		if len(g.waiting) == 0 || g.err != nil {
			return
		}
		sending, g.waiting = g.waiting, sending[:0]
		g.room.Signal()
		g.mu.Unlock()
		err := g.send(sending)
		g.mu.Lock()
		if err != nil && g.err == nil {
			g.err = err
			g.room.Broadcast()
		}
	}
}

// send writes a batch. It extends the deadline lazily, so the effective timeout is between 3/4 of the limit and the
// full limit.
func (g *batchWriter) send(p []byte) error {
	if now := time.Now(); now.Sub(g.armed) > g.limit/4 {
		g.armed = now
		_ = g.to.SetWriteDeadline(now.Add(g.limit)) // on failure, Write fails too
	}
	_, err := g.to.Write(p)
	return err
}

// fail discards queued data and makes future writes return err.
func (g *batchWriter) fail(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err == nil {
		g.err = err
	}
	g.work.Signal()
	g.room.Broadcast()
}

// Close waits until the queued data is sent or sending fails. After fail, it returns immediately.
func (g *batchWriter) Close() error {
	g.mu.Lock()
	g.closed = true
	failed := g.err
	g.mu.Unlock()
	g.work.Signal()
	g.room.Broadcast()
	if failed == nil {
		<-g.done
	}
	return nil
}
