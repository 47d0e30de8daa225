package edgeproxy

import (
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/internal/sys/truncate"
	"github.com/perigee-edge/perigee/placement/clientregion"
)

// Spans receives finished spans. Record must not block.
type Spans interface{ Record(Span) }

// Span is an OpenTelemetry span.
type Span struct {
	Trace      [16]byte
	ID, Parent [8]byte // Parent is zero at the beginning of a trace
	Remote     bool    // the parent span belongs to another process
	Name       string
	Kind       SpanKind
	Start, End time.Time
	Failed     string // the kind of error; empty on success
	Attributes []slog.Attr
	Links      []*tracing.Parent // further causes besides Parent
}

// SpanKind is the role of a span in a call.
type SpanKind int

// Span kinds, as defined by OpenTelemetry.
const (
	SpanInternal SpanKind = iota
	SpanServer
	SpanClient
)

// decideTraceSampling makes the sampling decision for a new trace. Traces started by a client keep the client's
// decision.
func (v *requestState) decideTraceSampling() {
	if v.proxy.cfg.Spans == nil {
		return
	}

	// If the request behind a call had been sampled, the call would have its trace. The calls of an instance that serves
	// many clients may be for no request at all, so they get a chance of their own.
	isCallForOneRequest := clientregion.Of(v.clientRequest.Context()) != ""
	if !isCallForOneRequest && !v.trace.startedByClient && rand.Float64() < v.proxy.cfg.TraceSample {
		v.trace.flags = 1
	}
}

// isTraced reports whether spans are recorded for the request.
func (v *requestState) isTraced() bool { return v.proxy.cfg.Spans != nil && v.trace.flags&1 != 0 }

// startChildSpan starts a child of the request's span and propagates it in h. It returns nil if the request is not
// traced.
func (v *requestState) startChildSpan(name string, kind SpanKind, h http.Header) *Span {
	if !v.isTraced() {
		return nil
	}
	s := &Span{
		Trace:  v.trace.traceID,
		ID:     tracing.NewSpanID(),
		Parent: v.trace.spanID,
		Name:   name + " " + v.fn.Name,
		Kind:   kind,
		Start:  time.Now(),
	}
	below := v.trace
	below.spanID = s.ID
	below.inject(h)
	return s
}

// endChildSpan records a span returned by startChildSpan.
func (v *requestState) endChildSpan(s *Span, node perigee.NodeID, err error) {
	if s == nil {
		return
	}
	s.End = time.Now()
	s.Attributes = []slog.Attr{
		slog.String("perigee.function", v.fn.Name),
		slog.String("perigee.node", string(node)),
		slog.Int("perigee.try", v.attempts),
	}
	if err != nil {
		s.Failed = v.failureKind(err)
	}
	v.proxy.cfg.Spans.Record(*s)
}

// recordSpan records the span for the whole request.
func (v *requestState) recordSpan(elapsed time.Duration) {
	if !v.isTraced() {
		return
	}
	s := Span{
		Trace:  v.trace.traceID,
		ID:     v.trace.spanID,
		Parent: v.trace.parentSpanID,
		Remote: v.trace.startedByClient,
		Name:   v.clientRequest.Method,
		Kind:   SpanServer,
		Start:  v.startedAt,
		End:    v.startedAt.Add(elapsed),
		Attributes: []slog.Attr{
			slog.String("http.request.method", v.clientRequest.Method), slog.String("url.scheme", v.meta.scheme), slog.String("server.address", truncateForDisplay(v.host)),
			slog.String("network.protocol.version", strings.TrimPrefix(v.clientRequest.Proto, "HTTP/")),
			slog.Int("http.response.status_code", v.response.status), slog.String("perigee.request", v.meta.id),
			slog.String("perigee.reason", v.receipt.Reason), slog.Int("perigee.tries", v.attempts),
		},
	}

	if v.mayRecordDetails() {
		s.Attributes = append(s.Attributes, slog.String("url.path", truncate.Bytes(v.clientRequest.URL.EscapedPath(), maxLoggedValueBytes)))
		s.Attributes = appendTotals(s.Attributes, v.breakdown(elapsed).parts(elapsed))
	}
	if v.fn != nil {
		s.Name += " " + v.fn.Name
		s.Attributes = append(s.Attributes, slog.String("perigee.function", v.fn.Name))
	}
	if v.receipt.Node != "" {
		s.Attributes = append(s.Attributes, slog.String("perigee.node", string(v.receipt.Node)), slog.String("perigee.region", string(v.receipt.Region)),
			slog.String("perigee.revision", string(v.receipt.Revision)), slog.String("perigee.start", v.receipt.Start))
	}
	if v.isTrigger() {
		s.Attributes = append(s.Attributes, slog.String("perigee.trigger", v.meta.triggerKind))
		// A batch of messages has one sender as its parent, and links to the others.
		s.Links = tracing.Links(v.clientRequest.Context())
	}

	if v.response.status >= http.StatusInternalServerError {
		// The kind is "" if the function has chosen the status itself, and the span then counts as a success.
		s.Failed = v.serverErrorKind()
	}
	v.proxy.cfg.Spans.Record(s)
}

// startHopSpan starts the worker's span and propagates it to the guest in h. It returns nil if the request is not
// traced.
func (p *Proxy) startHopSpan(h http.Header, function string) *Span {
	if p.cfg.Spans == nil {
		return nil
	}

	var t traceContext
	lines := h[headerTraceParent]
	sampled := len(lines) == 1 && t.parse(lines[0]) && t.flags&1 != 0
	if !sampled {
		return nil
	}

	t.spanID, t.startedByClient = tracing.NewSpanID(), true
	t.inject(h)
	return &Span{
		Trace:  t.traceID,
		ID:     t.spanID,
		Parent: t.parentSpanID,
		Remote: true,
		Name:   "run " + function,
		Kind:   SpanServer,
		Start:  time.Now(),
	}
}

// endHopSpan records a span returned by startHopSpan.
func (p *Proxy) endHopSpan(s *Span, m *hopMeta, outcome string) {
	if s == nil {
		return
	}
	s.End = time.Now()
	s.Attributes = []slog.Attr{
		slog.String("perigee.function", m.function),
		slog.String("perigee.request", m.id),
		slog.String("perigee.node", string(p.cfg.Self)),
	}
	if outcome != outcomeServed {
		s.Failed = outcome
	}
	p.cfg.Spans.Record(*s)
}
