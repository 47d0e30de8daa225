package roundtrip

import (
	"context"
	"sync"
	"sync/atomic"
)

// Stream counts the round trips on a TCP connection without knowing its protocol. A round trip begins with a write and
// ends with the next read, so pipelined queries count once, and a TLS or database handshake counts in full.
type Stream struct {
	ctx         context.Context
	destination string

	mu      sync.Mutex // guards waiting
	waiting Call       // zero unless a write has had no reply yet
}

// NewStream returns the Stream of a connection that was opened with ctx.
func NewStream(ctx context.Context, destination string) *Stream {
	return &Stream{ctx: ctx, destination: destination}
}

// Sending must be called before each write.
func (s *Stream) Sending() {
	t := From(s.ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waiting.trace != t {
		s.waiting = t.Begin(s.destination)
	}
}

// Received must be called after each read that returned data.
func (s *Stream) Received() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting.End(1)
	s.waiting = Call{}
}

// Pool stands for an instance that keeps its connections between requests. Their round trips count for the request that
// the instance serves at the time. The zero value is ready.
type Pool struct{ current atomic.Pointer[Trace] }

// Serve makes the request with the context ctx the current one.
func (p *Pool) Serve(ctx context.Context) { p.current.Store(From(ctx)) }

// Context returns the context for opening one of the pool's connections.
func (p *Pool) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, p)
}
