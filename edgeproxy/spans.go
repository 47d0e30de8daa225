package edgeproxy

import (
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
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
	Failed     string // error message; empty on success
	Attributes []slog.Attr
}

// SpanKind is the role of a span in a call.
type SpanKind int

// Span kinds, as defined by OpenTelemetry.
const (
	SpanInternal SpanKind = iota
	SpanServer
	SpanClient
)

func newSpanID() (id [8]byte) {
	binary.BigEndian.PutUint64(id[:], rand.Uint64()|1) // an all-zero ID is invalid
	return id
}

// sample makes the sampling decision for a new trace. Traces started by a client keep the client's decision.
func (v *requestState) sample() {
	if v.proxy.cfg.Spans != nil && !v.trace.follows && rand.Float64() < v.proxy.cfg.TraceSample {
		v.trace.flags = 1
	}
}

// traced reports whether spans are recorded for the request.
func (v *requestState) traced() bool { return v.proxy.cfg.Spans != nil && v.trace.flags&1 != 0 }

// startChildSpan starts a child of the request's span and propagates it in h. It returns nil if the request is not
// traced.
func (v *requestState) startChildSpan(name string, kind SpanKind, h http.Header) *Span {
	if !v.traced() {
		return nil
	}
	s := &Span{Trace: v.trace.traceID, ID: newSpanID(), Parent: v.trace.spanID, Name: name + " " + v.fn.Name, Kind: kind, Start: time.Now()}
	below := v.trace
	below.spanID = s.ID
	below.put(h)
	return s
}

// endChildSpan records a span returned by startChildSpan.
func (v *requestState) endChildSpan(s *Span, node perigee.NodeID, err error) {
	if s == nil {
		return
	}
	s.End = time.Now()
	s.Attributes = []slog.Attr{slog.String("perigee.node", string(node)), slog.Int("perigee.try", v.tries)}
	if err != nil {
		s.Failed = err.Error()
	}
	v.proxy.cfg.Spans.Record(*s)
}

// recordSpan records the span for the whole request.
func (v *requestState) recordSpan(took time.Duration) {
	if !v.traced() {
		return
	}
	s := Span{
		Trace: v.trace.traceID, ID: v.trace.spanID, Parent: v.trace.parent, Remote: v.trace.follows,
		Name: v.in.Method, Kind: SpanServer, Start: v.began, End: v.began.Add(took),
		Attributes: []slog.Attr{
			slog.String("http.request.method", v.in.Method), slog.String("url.scheme", v.facts.proto), slog.String("server.address", shorten(v.host)),
			slog.String("network.protocol.version", strings.TrimPrefix(v.in.Proto, "HTTP/")),
			slog.Int("http.response.status_code", v.response.status), slog.String("perigee.request", v.facts.id),
			slog.String("perigee.reason", v.receipt.Reason), slog.Int("perigee.tries", v.tries),
		},
	}
	if v.excludedBy == "" {
		s.Attributes = append(s.Attributes, slog.String("url.path", truncateBytes(v.in.URL.EscapedPath(), maxLogged)))
	}
	if v.fn != nil {
		s.Name += " " + v.fn.Name
		s.Attributes = append(s.Attributes, slog.String("perigee.function", v.fn.Name))
	}
	if v.receipt.Node != "" {
		s.Attributes = append(s.Attributes, slog.String("perigee.node", string(v.receipt.Node)), slog.String("perigee.region", string(v.receipt.Region)),
			slog.String("perigee.revision", string(v.receipt.Revision)), slog.String("perigee.start", v.receipt.Start))
	}
	if v.err != nil && v.response.status >= http.StatusInternalServerError {
		s.Failed = v.err.Error()
	}
	v.proxy.cfg.Spans.Record(s)
}

// hopSpan starts the worker's span and propagates it to the guest in h. It returns nil if the request is not traced.
func (p *Proxy) hopSpan(h http.Header, function string) *Span {
	var t trace
	if lines := h[headerTrace]; p.cfg.Spans == nil || len(lines) != 1 || !t.parse(lines[0]) || t.flags&1 == 0 {
		return nil
	}
	t.spanID, t.follows = newSpanID(), true
	t.put(h)
	return &Span{Trace: t.traceID, ID: t.spanID, Parent: t.parent, Remote: true, Name: "run " + function, Kind: SpanServer, Start: time.Now()}
}

// endHopSpan records a span returned by hopSpan.
func (p *Proxy) endHopSpan(s *Span, m *hopMeta, outcome string) {
	if s == nil {
		return
	}
	s.End = time.Now()
	s.Attributes = []slog.Attr{slog.String("perigee.request", m.id), slog.String("perigee.node", string(p.cfg.Self))}
	if outcome != hopServed {
		s.Failed = outcome
	}
	p.cfg.Spans.Record(*s)
}
