package mailbox

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// Ticket stands for the writes that precede an output.
type Ticket interface {
	Done() <-chan struct{}
	// Err is valid after Done. If it is not nil, the output must never leave.
	Err() error
}

// Check says how an output makes sure that this node still leads.
type Check int

// The values of Check.
const (
	NoCheck    Check = iota
	CheckLease       // the primary's lease is enough
	CheckProof
)

// Gate is the output gate of one instance of a Durable Object. It holds each output until the writes before it are durable,
// and keeps the order of all outputs on channels and sockets. A goroutine exists while it holds any.
type Gate struct {
	// ticket is called on the guest's goroutine. It returns nil if there is nothing to wait for.
	ticket    func(Check) Ticket
	budget    websocket.Budget
	releasing sync.WaitGroup
	abandoned chan struct{}

	mu            sync.Mutex // guards the fields below
	held          []heldOutput
	running       bool
	failed        bool
	request, body Ticket // the latest for outbound calls
}

type heldOutput struct {
	ticket  Ticket
	cost    int64
	release func()
}

// NewGate returns an open gate. See Gate.ticket.
func NewGate(ticket func(Check) Ticket, budget websocket.Budget) *Gate {
	return &Gate{ticket: ticket, budget: budget, abandoned: make(chan struct{})}
}

// pass calls release now or later, or never if the writes are lost. It returns false if there is no memory to hold the output.
func (g *Gate) pass(check Check, cost int, release func()) bool {
	out := heldOutput{g.ticket(check), int64(cost), release}
	g.mu.Lock()
	if out.ticket == nil && !g.running && !g.failed {
		g.mu.Unlock()
		release()
		return true
	}
	defer g.mu.Unlock()
	if !g.budget.Reserve(out.cost) {
		g.failed = true // a later output must not overtake this one
		return false
	}
	g.held = append(g.held, out)
	if !g.running {
		g.running = true
		g.releasing.Go(g.releaseHeld)
	}
	return true
}

func (g *Gate) releaseHeld() {
	for {
		g.mu.Lock()
		held, failed := g.held, g.failed
		g.held, g.running = nil, len(held) > 0
		g.mu.Unlock()
		if len(held) == 0 {
			return
		}
		for _, out := range held {
			if failed = failed || !g.await(out.ticket); !failed {
				out.release()
			}
			g.budget.Release(out.cost)
		}
		g.mu.Lock()
		g.failed = g.failed || failed
		g.mu.Unlock()
	}
}

func (g *Gate) await(t Ticket) bool {
	if t == nil {
		return true
	}
	select {
	case <-t.Done():
		return t.Err() == nil
	case <-g.abandoned:
		return false
	}
}

// Drain waits until the held outputs have left, or drops them when ctx is done. It reports whether none was dropped. Call it
// once, after the guest has ended.
func (g *Gate) Drain(ctx context.Context) bool {
	defer context.AfterFunc(ctx, func() { close(g.abandoned) })()
	g.releasing.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.failed
}

// BeforeOutbound must be called on the guest's goroutine before it gives data to Transport, Dialer or another caller of
// AwaitOutbound. The later parts of a request body need no confirmation.
func (g *Gate) BeforeOutbound(confirm bool) {
	check := NoCheck
	if confirm {
		check = CheckProof
	}
	t := g.ticket(check)
	g.mu.Lock()
	defer g.mu.Unlock()
	if confirm {
		g.request = t
	} else {
		g.body = t
	}
}

// AwaitOutbound waits for the latest tickets of BeforeOutbound, which include the earlier ones.
func (g *Gate) AwaitOutbound(ctx context.Context) error {
	g.mu.Lock()
	tickets := [...]Ticket{g.request, g.body}
	g.mu.Unlock()
	for _, t := range tickets {
		if t == nil {
			continue
		}
		select {
		case <-t.Done():
			if err := t.Err(); err != nil {
				return err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// Transport returns a transport whose requests wait for the gate, or nil if next is nil.
func (g *Gate) Transport(next http.RoundTripper) http.RoundTripper {
	if next == nil {
		return nil
	}
	return gatedTransport{g, next}
}

type gatedTransport struct {
	gate *Gate
	next http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t gatedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := t.gate.AwaitOutbound(r.Context()); err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	if r.Body != nil && r.Body != http.NoBody && r.GetBody == nil {
		r = r.WithContext(r.Context())
		r.Body = gatedBody{r.Body, t.gate, r.Context()}
	}
	return t.next.RoundTrip(r)
}

type gatedBody struct {
	io.ReadCloser
	gate *Gate
	ctx  context.Context
}

func (b gatedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err := b.gate.AwaitOutbound(b.ctx); err != nil {
		return 0, err
	}
	return n, err
}

// DialFunc opens a TCP connection.
type DialFunc = func(ctx context.Context, address string) (net.Conn, error)

// Dialer returns a function whose connections wait for the gate before they are opened and before each write, or nil if next is
// nil. Those waits end with instance.
func (g *Gate) Dialer(instance context.Context, next DialFunc) DialFunc {
	if next == nil {
		return nil
	}
	return func(ctx context.Context, address string) (net.Conn, error) {
		if err := g.AwaitOutbound(ctx); err != nil {
			return nil, err
		}
		conn, err := next(ctx, address)
		if err != nil {
			return nil, err
		}
		return &gatedConn{Conn: conn, gate: g, ctx: instance}, nil
	}
}

type gatedConn struct {
	net.Conn
	gate *Gate
	ctx  context.Context

	mu       sync.Mutex // guards deadline
	deadline time.Time  // for writes
}

// Write postpones the deadline by its wait for the gate. A slow commit would otherwise lose the data of a socket that the guest
// has closed.
func (c *gatedConn) Write(p []byte) (int, error) {
	began := time.Now()
	if err := c.gate.AwaitOutbound(c.ctx); err != nil {
		return 0, err
	}
	c.mu.Lock()
	if !c.deadline.IsZero() {
		c.deadline = c.deadline.Add(time.Since(began))
		_ = c.Conn.SetWriteDeadline(c.deadline) // if that fails, so does the write
	}
	c.mu.Unlock()
	return c.Conn.Write(p)
}

// SetWriteDeadline implements net.Conn.
func (c *gatedConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	return c.Conn.SetWriteDeadline(t)
}

// SetDeadline implements net.Conn.
func (c *gatedConn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// CloseWrite half-closes the connection, if it supports that.
func (c *gatedConn) CloseWrite() error {
	if err := c.gate.AwaitOutbound(c.ctx); err != nil {
		return err
	}
	if conn, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return conn.CloseWrite()
	}
	return nil
}

// output calls release once the output gate allows it. Only the guest's goroutine calls it, without the mutex.
func (m *Mailbox) output(check Check, cost int, release func()) {
	if g := m.guest.Object; g == nil {
		release()
	} else if !g.Gate.pass(check, cost, release) {
		m.guest.End(&Reset{Code: websocket.CloseOverloaded, Reason: "the node has no memory for the output that waits for its writes"})
	}
}
