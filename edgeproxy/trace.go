package edgeproxy

import (
	"encoding/hex"
	"math/rand/v2"
	"net/http"

	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
)

// The fields of W3C Trace Context.
const (
	headerTraceParent = tracing.HeaderParent
	headerTraceState  = tracing.HeaderState
)

// traceContext is the trace context of a request.
type traceContext struct {
	traceID         [16]byte
	spanID          [8]byte // this gateway's span
	parentSpanID    [8]byte // the client's span, if startedByClient is set
	flags           byte
	startedByClient bool // the client started the trace
}

// traceContextFromHeader parses the client's trace context, or starts an unsampled trace if it is missing or
// invalid (W3C Trace Context, level 1, section 3.2).
func traceContextFromHeader(h http.Header) (t traceContext) {
	for i := range t.spanID {
		t.spanID[i] = byte(rand.Uint32())
	}
	if lines := h[headerTraceParent]; len(lines) == 1 && t.parse(lines[0]) {
		t.startedByClient = true
		return t
	}
	for i := range t.traceID {
		t.traceID[i] = byte(rand.Uint32())
	}
	t.traceID[0] |= 1 // an all-zero ID is invalid
	return t
}

// parse reads a traceparent header, and reports whether it is valid.
func (t *traceContext) parse(s string) bool {
	parent, flags, ok := tracing.Parse(s)
	if ok {
		t.traceID, t.parentSpanID, t.flags = parent.Trace, parent.Span, flags&tracing.Sampled
	}
	return ok
}

// traceIDHex returns the trace ID in hexadecimal.
func (t *traceContext) traceIDHex() string { return hex.EncodeToString(t.traceID[:]) }

// inject writes the traceparent header. For a new trace, it also drops the client's tracestate.
func (t *traceContext) inject(h http.Header) {
	h[headerTraceParent] = []string{tracing.Format(t.traceID, t.spanID, t.flags)}
	if !t.startedByClient {
		delete(h, headerTraceState)
	}
}
