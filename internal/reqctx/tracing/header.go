package tracing

import (
	"encoding/hex"
	"net/http"
	"strings"
)

// The fields of W3C Trace Context.
const (
	HeaderParent = "Traceparent"
	HeaderState  = "Tracestate"
)

// Sampled is the flag of a trace whose spans are recorded.
const Sampled = 1

// FromHeader returns the trace of a request, or nil if it is missing, invalid or not sampled.
func FromHeader(h http.Header) *Parent {
	lines := h[HeaderParent]
	if len(lines) != 1 {
		return nil
	}

	p, flags, ok := Parse(lines[0])
	if !ok || flags&Sampled == 0 {
		return nil
	}
	return &Parent{Trace: p.Trace, Span: p.Span, State: h[HeaderState]}
}

// AddTo adds the trace to a request's header. It does nothing if p is nil or the sender has set its own traceparent.
func (p *Parent) AddTo(h http.Header) {
	if p == nil || len(h[HeaderParent]) > 0 {
		return
	}

	h[HeaderParent] = []string{Format(p.Trace, p.Span, Sampled)}
	if len(p.State) > 0 {
		h[HeaderState] = p.State
	}
}

// Format returns the value of a traceparent header.
func Format(trace [16]byte, span [8]byte, flags byte) string {
	return "00-" + hex.EncodeToString(trace[:]) + "-" + hex.EncodeToString(span[:]) + "-" + hex.EncodeToString([]byte{flags})
}

// Parse parses a traceparent header of version 00 or later. Later versions may have extra fields.
func Parse(s string) (p Parent, flags byte, ok bool) {
	// The fields are version, trace ID, parent span ID and flags, in lower-case hexadecimal and separated by dashes.
	const size = len("00-") + 32 + 1 + 16 + 1 + 2
	if len(s) < size {
		return Parent{}, 0, false
	}
	hasDashes := s[2] == '-' && s[35] == '-' && s[52] == '-'
	if !hasDashes || strings.ToLower(s[:size]) != s[:size] {
		return Parent{}, 0, false
	}

	version, ok := parseHexByte(s[:2])
	if !ok || version == 0xff {
		return Parent{}, 0, false
	}
	hasExtraFields := len(s) > size
	if hasExtraFields && (version == 0 || s[size] != '-') {
		return Parent{}, 0, false
	}

	if _, err := hex.Decode(p.Trace[:], []byte(s[3:35])); err != nil || p.Trace == [16]byte{} {
		return Parent{}, 0, false
	}
	if _, err := hex.Decode(p.Span[:], []byte(s[36:52])); err != nil || p.Span == [8]byte{} {
		return Parent{}, 0, false
	}
	flags, ok = parseHexByte(s[53:55])
	return p, flags, ok
}

func parseHexByte(s string) (byte, bool) {
	var b [1]byte
	_, err := hex.Decode(b[:], []byte(s))
	return b[0], err == nil
}
