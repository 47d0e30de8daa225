package mailbox

import (
	"context"

	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
)

// TracedPeer is a caller whose call may belong to a sampled trace.
type TracedPeer interface{ Trace() *tracing.Parent }

// Trace returns the trace that a resident instance is working for, or nil. It is that of the latest event, until
// RecheckTrace drops it. Only the guest's goroutine may call it.
func (m *Mailbox) Trace() *tracing.Parent { return m.trace }

// RecheckTrace must be called when the guest has waited, or has polled without having to wait. A timer or a response may
// then resume any of its requests, so the trace continues only if its request is the only one.
func (m *Mailbox) RecheckTrace() {
	if m.trace == nil || m.servesOnly(m.trace) {
		return
	}

	m.trace = nil
	if m.guest.TraceEnded != nil {
		m.guest.TraceEnded()
	}
}

func (m *Mailbox) servesOnly(trace *tracing.Parent) (found bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.streams {
		isRequest := s.request != nil && s.request.taken && !s.request.complete
		isCall := s.channel != nil && s.channel.incoming && s.channel.started
		if (!isRequest && !isCall) || s.isSocketLocked() {
			continue
		}
		if s.trace != trace {
			return false
		}
		found = true
	}
	return found
}

// traceOfLocked returns the trace of an event. A WebSocket can last for days, so its trace ends with the handshake.
func (m *Mailbox) traceOfLocked(e event) *tracing.Parent {
	s := e.stream
	if s == nil {
		s = m.streams[e.handle]
	}
	if s == nil || s.isSocketLocked() {
		return nil
	}
	return s.trace
}

func (s *stream) isSocketLocked() bool {
	return s.conn != nil || (s.channel != nil && s.channel.socket)
}

// withTrace returns the context for a call. That of an ordinary request has its trace already.
func (m *Mailbox) withTrace(ctx context.Context) context.Context {
	if m.trace == nil {
		return ctx
	}
	return tracing.With(ctx, m.trace)
}
