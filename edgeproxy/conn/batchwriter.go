package conn

import (
	"net"
	"sync"
	"time"
)

// maxBatchBytes is the number of bytes that can be queued while another batch is being sent.
const maxBatchBytes = 32 << 10

// maxIdleBufferBytes is the buffer capacity that an idle connection keeps. It matches the usual size of a write from
// net/http.
const maxIdleBufferBytes = 4 << 10

// fullQueues holds the queues that outgrew maxIdleBufferBytes. A download empties its queue many times per second.
var fullQueues = sync.Pool{New: func() any { return new([maxBatchBytes]byte) }}

// releaseQueue returns an empty queue to use instead of q, whose memory goes to the pool if it came from there.
func releaseQueue(q []byte) []byte {
	if cap(q) != maxBatchBytes {
		return q[:0]
	}
	fullQueues.Put((*[maxBatchBytes]byte)(q[:maxBatchBytes]))
	return nil
}

// batchWriter coalesces writes to a connection, preserving their order. Everything written while one batch is being
// sent forms the next batch. Concurrent responses thus share a TLS record and a system call, which dominate their cost.
// A lone write is sent immediately.
//
// Write and Close are safe for concurrent use. A send error is reported by the next Write.
type batchWriter struct {
	conn         net.Conn
	writeTimeout time.Duration // write timeout for one batch

	mu             sync.Mutex // guards the rest
	dataReady      sync.Cond  // wakes run when data is queued or the writer is closed
	spaceAvailable sync.Cond  // wakes Write when the queue has space
	queued         []byte
	err            error
	closed         bool

	deadlineSetAt time.Time     // when the write deadline was last extended
	done          chan struct{} // closed when run exits
}

// newBatchWriter starts the sending goroutine. The caller must call Close.
func newBatchWriter(to net.Conn, limit time.Duration) *batchWriter {
	g := &batchWriter{conn: to, writeTimeout: limit, done: make(chan struct{})}
	g.dataReady.L, g.spaceAvailable.L = &g.mu, &g.mu
	go g.run()
	return g
}

// Write queues p for sending. It blocks while the queue is full.
func (g *batchWriter) Write(p []byte) (n int, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for {
		for len(g.queued) >= maxBatchBytes && g.err == nil && !g.closed {
			g.spaceAvailable.Wait()
		}
		switch {
		case g.err != nil:
			return n, g.err
		case g.closed:
			return n, net.ErrClosed
		}
		part := p[n:min(len(p), n+maxBatchBytes-len(g.queued))]
		if size := len(g.queued) + len(part); size > max(cap(g.queued), maxIdleBufferBytes) {
			g.queued = append(fullQueues.Get().(*[maxBatchBytes]byte)[:0], g.queued...)
		}
		g.queued = append(g.queued, part...)
		g.dataReady.Signal()
		n += len(part)
		if n == len(p) {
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
		for len(g.queued) == 0 && g.err == nil && !g.closed {
			if cap(sending)+cap(g.queued) > maxIdleBufferBytes {
				sending, g.queued = nil, nil // free large buffers while idle
			}
			g.dataReady.Wait()
		}
		if len(g.queued) == 0 || g.err != nil {
			return
		}
		sending, g.queued = g.queued, sending
		g.spaceAvailable.Signal()
		g.mu.Unlock()
		err := g.send(sending)
		sending = releaseQueue(sending)
		g.mu.Lock()
		if err != nil && g.err == nil {
			g.err = err
			g.spaceAvailable.Broadcast()
		}
	}
}

// send writes a batch. It extends the deadline lazily, so the effective timeout is between 3/4 of the limit and the
// full limit.
func (g *batchWriter) send(p []byte) error {
	if now := time.Now(); now.Sub(g.deadlineSetAt) > g.writeTimeout/4 {
		g.deadlineSetAt = now
		_ = g.conn.SetWriteDeadline(now.Add(g.writeTimeout)) // on failure, Write fails too
	}
	_, err := g.conn.Write(p)
	return err
}

// fail discards queued data and makes future writes return err.
func (g *batchWriter) fail(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err == nil {
		g.err = err
	}
	g.dataReady.Signal()
	g.spaceAvailable.Broadcast()
}

// Close waits until the queued data is sent or sending fails. After fail, it returns immediately.
func (g *batchWriter) Close() error {
	g.mu.Lock()
	g.closed = true
	failed := g.err
	g.mu.Unlock()
	g.dataReady.Signal()
	g.spaceAvailable.Broadcast()
	if failed == nil {
		<-g.done
	}
	return nil
}
