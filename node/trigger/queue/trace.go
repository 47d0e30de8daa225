package queue

import (
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
)

// senderContext returns the context of a request that sends messages. The sender's own traceparent takes precedence.
func senderContext(in *http.Request) context.Context {
	if len(in.Header[tracing.HeaderParent]) == 0 {
		return in.Context()
	}
	return tracing.With(in.Context(), tracing.FromHeader(in.Header))
}

// withTrace returns the header of a message, with the sender's trace if that is sampled. Every release delivers a single
// message with its stored header, which continues the trace.
func withTrace(ctx context.Context, h http.Header) http.Header {
	p := tracing.From(ctx)
	if p == nil {
		return h
	}

	traced := http.Header{}
	maps.Copy(traced, h)
	p.WithoutState().AddTo(traced)
	return traced
}

// traceBatch adds the trace of the first sampled message to a batch's header. A span has only one parent, so the other
// senders become links in the returned context.
func traceBatch(ctx context.Context, h http.Header, batch []storedMessage) context.Context {
	var senders []*tracing.Parent
	for _, m := range batch {
		p := tracing.FromHeader(m.Header)
		isSame := func(other *tracing.Parent) bool { return other.Trace == p.Trace && other.Span == p.Span }
		if p != nil && !slices.ContainsFunc(senders, isSame) {
			senders = append(senders, p)
		}
	}
	if len(senders) == 0 {
		return ctx
	}

	senders[0].AddTo(h)
	return tracing.WithLinks(ctx, senders[1:])
}
