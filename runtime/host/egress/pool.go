package egress

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync/atomic"
)

// Pool is an http.Transport that repeats a request at most once.
//
// If a reused HTTP/1 connection ends before the response, package http repeats an idempotent request on the next idle
// connection, without a limit. A request that crashes its handler would run once for each of them. Pool repeats it on a new
// connection instead, whose failure is final.
type Pool struct{ *http.Transport }

// triedKey is the context key of an *atomic.Bool, which is set once the request has had an HTTP/1 connection.
type triedKey struct{}

var errNeedsNewConnection = errors.New("the request must be repeated on a new connection")

// NewPool takes ownership of t, which then uses no proxy.
func NewPool(t *http.Transport) Pool {
	// This is the only hook that precedes each attempt and can prevent it.
	t.Proxy = func(r *http.Request) (*url.URL, error) {
		if tried, ok := r.Context().Value(triedKey{}).(*atomic.Bool); ok && tried.Load() {
			return nil, errNeedsNewConnection
		}
		return nil, nil
	}
	return Pool{t}
}

// RoundTrip implements http.RoundTripper.
func (p Pool) RoundTrip(r *http.Request) (*http.Response, error) {
	var tried atomic.Bool
	ctx := httptrace.WithClientTrace(context.WithValue(r.Context(), triedKey{}, &tried), &httptrace.ClientTrace{
		GotConn: func(c httptrace.GotConnInfo) { tried.Store(!p.isHTTP2(c.Conn)) },
	})
	resp, err := p.Transport.RoundTrip(r.WithContext(ctx))
	if !errors.Is(err, errNeedsNewConnection) {
		return resp, err
	}

	again := *r
	if r.GetBody != nil {
		if again.Body, err = r.GetBody(); err != nil {
			return nil, err
		}
	}
	return p.roundTripOnNewConnection(&again)
}

// roundTripOnNewConnection sends a request over a connection that serves no other.
func (p Pool) roundTripOnNewConnection(r *http.Request) (*http.Response, error) {
	unpooled := p.Clone()
	unpooled.DisableKeepAlives = true
	return unpooled.RoundTrip(r)
}

// isHTTP2 reports whether conn uses HTTP/2, where package http repeats only requests that the server has not processed.
func (p Pool) isHTTP2(conn net.Conn) bool {
	if secured, ok := conn.(*tls.Conn); ok {
		return secured.ConnectionState().NegotiatedProtocol == "h2"
	}
	return p.Protocols != nil && p.Protocols.UnencryptedHTTP2()
}
