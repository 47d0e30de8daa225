package egress

import (
	"context"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
)

// destinationOf returns an origin's name in a roundtrip.Trace.
func destinationOf(o origin.Origin) string {
	if o.Scheme == origin.Function {
		return roundtrip.Function(o.Host)
	}
	return roundtrip.Host(o.Addr())
}

// countRoundTrips begins a call in the request's trace, if it has one. It returns the request to send, and a function to
// call when the response header has arrived or the request has failed. A new connection adds a round trip for TCP, and another
// for TLS.
func countRoundTrips(r *http.Request, o origin.Origin) (_ *http.Request, done func(error)) {
	trace := roundtrip.From(r.Context())
	if trace == nil {
		return r, func(error) {}
	}
	call := trace.Begin(destinationOf(o))
	if o.Scheme == origin.Function {
		return r, func(err error) {
			if err == nil {
				call.End(1)
			}
		}
	}

	var handshakes atomic.Int32
	var connected atomic.Bool
	ctx := httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{GotConn: func(c httptrace.GotConnInfo) {
		connected.Store(true)
		switch {
		case c.Reused:
		case o.Scheme == "https":
			handshakes.Store(2)
		default:
			handshakes.Store(1)
		}
	}})
	return r.WithContext(ctx), func(err error) {
		switch {
		case err == nil:
			call.End(1 + int(handshakes.Load()))
		case !connected.Load(): // package http continues the dial of a canceled request, whose end would come too late
			call.NotConnected()
		}
	}
}

// stalledHandshake is when the kernel sends the first packet of a handshake again.
const stalledHandshake = time.Second

// watchHandshake tells the request's trace if a dial fails. It also does so if the dial stalls, because the client may not wait
// for its end. The caller passes the dial's result to done.
func watchHandshake(ctx context.Context, address string) (done func(error)) {
	trace := roundtrip.From(ctx)
	if trace == nil {
		return func(error) {}
	}

	call := trace.Begin(roundtrip.Host(address))
	timer := time.AfterFunc(stalledHandshake, call.NotConnected)
	return func(err error) {
		timer.Stop()
		if err != nil {
			call.NotConnected()
		}
	}
}

// beginSpan begins a call in the request's timeline.
func beginSpan(ctx context.Context, o origin.Origin) timeline.Span {
	if o.Scheme == origin.Function {
		return timeline.From(ctx).Begin(timeline.Function, o.Host)
	}
	return timeline.From(ctx).Begin(timeline.Host, o.Addr())
}

// timedBody charges the wait for a response body to its call.
type timedBody struct {
	io.ReadCloser
	span timeline.Span
}

func (b timedBody) Read(p []byte) (int, error) {
	defer b.span.Received()
	return b.ReadCloser.Read(p)
}
