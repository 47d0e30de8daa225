package object

import (
	"log/slog"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
)

// startSpan gives a sampled call its own span. A node that exports none passes the caller's on.
func (c *servedCall) startSpan() {
	c.trace = c.head.trace
	if c.trace != nil && c.object.term.service.cfg.Spans != nil {
		c.trace = &tracing.Parent{Trace: c.trace.Trace, Span: tracing.NewSpanID()}
	}
}

// Trace implements mailbox.TracedPeer.
func (c *servedCall) Trace() *tracing.Parent { return c.trace }

// recordSpan exports a finished call from the object's own node, which is within its jurisdiction. The object's name and
// ID often identify a user, so the span has only the class.
func (c *servedCall) recordSpan(s *edgeproxy.RequestSummary) {
	o := c.object
	spans := o.term.service.cfg.Spans
	if c.trace == nil || spans == nil {
		return
	}

	o.mu.Lock()
	class := o.ref.Namespace
	if o.code != nil {
		class = o.code.class
	}
	o.mu.Unlock()

	span := edgeproxy.Span{
		Trace:  c.trace.Trace,
		ID:     c.trace.Span,
		Parent: c.head.trace.Span,
		Remote: true,
		Name:   s.Method + " " + s.Function + "/" + class,
		Kind:   edgeproxy.SpanServer,
		Start:  s.Started,
		End:    s.Started.Add(s.Duration),
		Attributes: []slog.Attr{
			slog.String("perigee.function", s.Function),
			slog.String("perigee.class", class),
			slog.String("perigee.request", s.ID),
			slog.String("perigee.node", string(s.Node)),
			slog.String("perigee.region", string(s.Region)),
			slog.String("perigee.revision", string(s.Revision)),
		},
	}
	if s.Failure != nil {
		span.Failed = s.Failure.Cause
	}
	spans.Record(span)
}
