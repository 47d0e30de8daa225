package edgeproxy

import (
	"encoding/hex"
	"math/rand/v2"
	"net/http"
	"strings"
)

// The fields of W3C Trace Context.
const (
	headerTraceParent = "Traceparent"
	headerTraceState  = "Tracestate"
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

// parse parses a traceparent header of version 00 or later. Later versions may have extra fields.
func (t *traceContext) parse(s string) bool {
	// The fields are version, trace ID, parent span ID and flags, in lower-case hexadecimal and separated by dashes.
	const size = len("00-") + 32 + 1 + 16 + 1 + 2
	if len(s) < size {
		return false
	}
	hasDashes := s[2] == '-' && s[35] == '-' && s[52] == '-'
	if !hasDashes || strings.ToLower(s[:size]) != s[:size] {
		return false
	}

	version, ok := parseHexByte(s[:2])
	if !ok || version == 0xff {
		return false
	}
	hasExtraFields := len(s) > size
	if hasExtraFields && (version == 0 || s[size] != '-') {
		return false
	}

	var id [16]byte
	var parent [8]byte
	if _, err := hex.Decode(id[:], []byte(s[3:35])); err != nil || id == [16]byte{} {
		return false
	}
	if _, err := hex.Decode(parent[:], []byte(s[36:52])); err != nil || parent == [8]byte{} {
		return false
	}
	flags, ok := parseHexByte(s[53:55])
	if !ok {
		return false
	}

	t.traceID, t.parentSpanID, t.flags = id, parent, flags&1 // keep only the sampled flag
	return true
}

func parseHexByte(s string) (byte, bool) {
	var b [1]byte
	_, err := hex.Decode(b[:], []byte(s))
	return b[0], err == nil
}

// traceIDHex returns the trace ID in hexadecimal.
func (t *traceContext) traceIDHex() string { return hex.EncodeToString(t.traceID[:]) }

// inject writes the traceparent header. For a new trace, it also drops the client's tracestate.
func (t *traceContext) inject(h http.Header) {
	h[headerTraceParent] = []string{"00-" + t.traceIDHex() + "-" + hex.EncodeToString(t.spanID[:]) + "-" + hex.EncodeToString([]byte{t.flags})}
	if !t.startedByClient {
		delete(h, headerTraceState)
	}
}
