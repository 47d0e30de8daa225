package roundtrip

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
)

// Stream counts the round trips on a TCP connection without knowing its protocol. A round trip begins with a write and
// ends with the next read, so pipelined queries count once, and a TLS or database handshake counts in full.
// Each one is also a span in the request's timeline.
type Stream struct {
	ctx         context.Context
	destination string

	mu      sync.Mutex         // guards the fields below
	waiting Call               // zero unless a write has had no reply yet
	span    timeline.Span      // that of the latest round trip
	openIn  *timeline.Timeline // nil once span has ended
}

// NewStream returns the Stream of a connection that was opened with ctx.
func NewStream(ctx context.Context, destination string) *Stream {
	return &Stream{ctx: ctx, destination: destination}
}

// Sending must be called before each write.
func (s *Stream) Sending() {
	t, spent := From(s.ctx), timeline.From(s.ctx)
	if p, ok := s.ctx.Value(contextKey{}).(*Pool); ok {
		spent = p.timeline.Load()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waiting.trace != t {
		s.waiting = t.Begin(s.destination)
	}
	if s.openIn != spent {
		s.span, s.openIn = spent.Begin(timeline.Host, strings.TrimPrefix(s.destination, Host(""))), spent
	}
}

// Received must be called after each read that returned data.
func (s *Stream) Received() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting.End(1)
	s.waiting = Call{}
	s.endSpanLocked()
	s.span.Received()
}

// Closed must be called when no reply can come any more.
func (s *Stream) Closed() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endSpanLocked()
}

func (s *Stream) endSpanLocked() {
	if s.openIn != nil {
		s.span.End()
		s.openIn = nil
	}
}

// Pool stands for an instance that keeps its connections between requests. Their round trips count for the request that
// the instance serves at the time. The zero value is ready.
type Pool struct {
	current  atomic.Pointer[Trace]
	timeline atomic.Pointer[timeline.Timeline]
}

// Serve makes the request with the context ctx the current one.
func (p *Pool) Serve(ctx context.Context) {
	p.current.Store(From(ctx))
	p.timeline.Store(timeline.From(ctx))
}

// Context returns the context for opening one of the pool's connections.
func (p *Pool) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, p)
}
