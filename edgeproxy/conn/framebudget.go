package conn

import (
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"

	"github.com/perigee-edge/perigee/internal/sys/flow"
)

// An HTTP/2 client can send an empty frame in 10 ns, but net/http needs 2 µs to read it. Separate limits per frame type
// would miss new attacks, so every frame is charged to one budget per connection. Responses refund enough to cover the
// frames that normally accompany them. A client that floods us with pings, settings, resets, window updates, or empty
// or unknown frames soon exhausts the budget. Small DATA frames cost only an eighth as much, because they may arrive
// faster than a function reads them, and each body byte read is refunded.
const (
	baseFrameCost         = 8
	smallDataFrameCost    = 1 // cost of a DATA frame shorter than smallDataFrameBytes; larger ones are free
	frameBudgetBurst      = 300 * baseFrameCost
	budgetRefillPerSecond = 50 * baseFrameCost
	headersFrameRefund    = 16 * baseFrameCost    // refund for sending a HEADERS frame
	dataFrameRefund       = 4 * baseFrameCost     // refund for sending a DATA frame, which causes two window updates
	maxFrameBudget        = 16 * frameBudgetBurst // maximum balance; large because window updates arrive late
	smallDataFrameBytes   = 1 << 10

	// A large DATA frame is refunded again for each such part. Clients update their windows as they read it, and Go's does so
	// for every 4 KiB.
	dataRefundBytes = 8 << 10
)

var errFrameBudgetExhausted = errors.New("the client sent too many HTTP/2 frames for its number of requests")

// FrameBudget is a token bucket that limits the frames an HTTP/2 client may send.
type FrameBudget struct {
	tokens     atomic.Int64
	lastRefill time.Time // time of the last refill; used only by the goroutine that calls spend
	enforced   bool      // set before the connection's first request
}

func (t *FrameBudget) init(now time.Time) {
	t.tokens.Store(frameBudgetBurst)
	t.lastRefill = now
	t.enforced = true
}

// Enforced reports whether a connection from NewBudgetConn charges its frames to the budget.
func (t *FrameBudget) Enforced() bool { return t.enforced }

// spend deducts n and reports whether the budget covered it.
func (t *FrameBudget) spend(n int64) bool {
	if t.tokens.Add(-n) >= 0 {
		return true
	}
	now := time.Now()
	t.tokens.Add(int64(min(frameBudgetBurst, now.Sub(t.lastRefill).Seconds()*budgetRefillPerSecond)))
	t.lastRefill = now
	return t.tokens.Load() >= 0
}

// Refund adds n to the budget unless it is full. It does nothing on a nil receiver.
func (t *FrameBudget) Refund(n int) {
	if t != nil && n > 0 && t.tokens.Load() < maxFrameBudget {
		t.tokens.Add(int64(n))
	}
}

// frameBudgetConn is an HTTP/2 connection that enforces a FrameBudget.
type frameBudgetConn struct {
	net.Conn
	out            *batchWriter
	budget         *FrameBudget
	received, sent flow.FrameParser
	onExhausted    func() // called when the budget is exhausted
}

// frameBudgetTLSConn is a frameBudgetConn that exposes its TLS state.
type frameBudgetTLSConn struct{ *frameBudgetConn }

// ConnectionState returns the TLS state for the HTTP/2 server.
func (c frameBudgetTLSConn) ConnectionState() tls.ConnectionState {
	return c.Conn.(*tls.Conn).ConnectionState()
}

// NewBudgetConn wraps an HTTP/2 connection so that incoming frames are charged to t. It calls ended when the budget is
// exhausted. prefaced means that the client preface has already been read.
func NewBudgetConn(c net.Conn, stall time.Duration, t *FrameBudget, ended func(), prefaced bool) net.Conn {
	t.init(time.Now())
	limited := &frameBudgetConn{Conn: c, out: newBatchWriter(c, stall), budget: t, onExhausted: ended}
	if !prefaced {
		limited.received.SkipClientPreface()
	}
	if _, ok := c.(*tls.Conn); ok {
		return frameBudgetTLSConn{limited}
	}
	return limited
}

// Read charges for incoming frames and fails once the budget is exhausted.
func (c *frameBudgetConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	var due int64
	c.received.Parse(p[:n], func(f http2.FrameHeader, _ uint32) { due += frameCost(f) })
	if due > 0 && !c.budget.spend(due) {
		c.onExhausted()
		c.out.fail(errFrameBudgetExhausted)
		return 0, errFrameBudgetExhausted
	}
	return n, err
}

// Write sends p and refunds budget for the response frames in it.
func (c *frameBudgetConn) Write(p []byte) (int, error) {
	var back int
	c.sent.Parse(p, func(f http2.FrameHeader, _ uint32) {
		switch {
		case f.Type == http2.FrameHeaders:
			back += headersFrameRefund
		case f.Type == http2.FrameData && f.Length > 0:
			back += dataFrameRefund * (1 + int(f.Length)/dataRefundBytes)
		}
	})
	c.budget.Refund(back)
	return c.out.Write(p)
}

// SetWriteDeadline does nothing, because batchWriter manages the deadline.
func (c *frameBudgetConn) SetWriteDeadline(time.Time) error { return nil }

// Close flushes queued data and closes the connection.
func (c *frameBudgetConn) Close() error {
	_ = c.out.Close() // never fails
	return c.Conn.Close()
}

// frameCost returns the budget charged for an incoming frame.
func frameCost(f http2.FrameHeader) int64 {
	switch {
	case f.Type == http2.FrameData && f.Length < smallDataFrameBytes:
		return smallDataFrameCost
	case f.Type == http2.FrameData:
		return 0
	case f.Type == http2.FrameSettings:
		return baseFrameCost * (1 + int64(f.Length/6)) // each setting may resize every stream's window
	}
	return baseFrameCost
}
