package edgeproxy

import (
	"encoding/hex"
	"math/rand/v2"
	"net/http"
	"strings"
)

// The fields of W3C Trace Context.
const (
	headerTrace      = "Traceparent"
	headerTraceState = "Tracestate"
)

// trace is the trace context of a request.
type trace struct {
	traceID [16]byte
	spanID  [8]byte // this gateway's span
	parent  [8]byte // the client's span, if follows is set
	flags   byte
	follows bool // the client started the trace
}

// traceOf parses the client's trace context, or starts an unsampled trace if it is missing or invalid (W3C Trace
// Context, level 1, section 3.2).
func traceOf(h http.Header) (t trace) {
	for i := range t.spanID {
		t.spanID[i] = byte(rand.Uint32())
	}
	if lines := h[headerTrace]; len(lines) == 1 && t.parse(lines[0]) {
		t.follows = true
		return t
	}
	for i := range t.traceID {
		t.traceID[i] = byte(rand.Uint32())
	}
	t.traceID[0] |= 1 // an all-zero ID is invalid
	return t
}

// parse parses a traceparent header of version 00 or later. Later versions may have extra fields.
func (t *trace) parse(s string) bool {
	const size = len("00-") + 32 + 1 + 16 + 1 + 2
	if len(s) < size || s[2] != '-' || s[35] != '-' || s[52] != '-' || strings.ToLower(s[:size]) != s[:size] {
		return false
	}
	version, ok := hexByte(s[:2])
	if !ok || version == 0xff || version == 0 && len(s) != size || version > 0 && len(s) > size && s[size] != '-' {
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
	flags, ok := hexByte(s[53:55])
	if !ok {
		return false
	}
	t.traceID, t.parent, t.flags = id, parent, flags&1 // keep only the sampled flag
	return true
}

func hexByte(s string) (byte, bool) {
	var b [1]byte
	_, err := hex.Decode(b[:], []byte(s))
	return b[0], err == nil
}

// id returns the trace ID in hexadecimal.
func (t *trace) id() string { return hex.EncodeToString(t.traceID[:]) }

// put writes the traceparent header. For a new trace, it also drops the client's tracestate.
func (t *trace) put(h http.Header) {
	h[headerTrace] = []string{"00-" + t.id() + "-" + hex.EncodeToString(t.spanID[:]) + "-" + hex.EncodeToString([]byte{t.flags})}
	if !t.follows {
		delete(h, headerTraceState)
	}
}
