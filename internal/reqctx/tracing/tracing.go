// Package tracing carries a sampled trace from a request to the calls that a guest makes for it.
//
// Within a process, the trace travels in a context. Between functions and in stored messages, it is the traceparent
// header of W3C Trace Context. A request that is not sampled has a nil Parent, for which nothing here allocates. The
// package records no spans and starts no goroutines.
package tracing

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
)

// Parent is the span of a sampled trace to which further work belongs. It is immutable.
type Parent struct {
	Trace [16]byte
	Span  [8]byte
	State []string // the lines of tracestate, which only HTTP calls pass on
}

// TraceID returns the ID of the trace in hexadecimal, or "" if p is nil.
func (p *Parent) TraceID() string {
	if p == nil {
		return ""
	}
	return hex.EncodeToString(p.Trace[:])
}

// WithoutState returns p for a stored message, which must not keep the arbitrary text of a client's tracestate.
func (p *Parent) WithoutState() *Parent {
	if p == nil {
		return nil
	}
	return &Parent{Trace: p.Trace, Span: p.Span}
}

// NewSpanID returns a random span ID.
func NewSpanID() (id [8]byte) {
	binary.BigEndian.PutUint64(id[:], rand.Uint64()|1) // an all-zero ID is invalid
	return id
}

type parentKey struct{}

// With returns a context that carries p. A nil p hides the trace of ctx.
func With(ctx context.Context, p *Parent) context.Context {
	if From(ctx) == p {
		return ctx
	}
	return context.WithValue(ctx, parentKey{}, p)
}

// From returns the trace of a context, or nil.
func From(ctx context.Context) *Parent {
	p, _ := ctx.Value(parentKey{}).(*Parent)
	return p
}

type linksKey struct{}

// WithLinks returns the context of a request that has further causes besides its parent, as a batch of messages does.
func WithLinks(ctx context.Context, links []*Parent) context.Context {
	return context.WithValue(ctx, linksKey{}, links)
}

// Links returns the spans that WithLinks has set.
func Links(ctx context.Context) []*Parent {
	links, _ := ctx.Value(linksKey{}).([]*Parent)
	return links
}
