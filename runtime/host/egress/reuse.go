package egress

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

const (
	// idleConnTimeout lets a function that is called every few minutes skip the TCP and TLS handshakes.
	idleConnTimeout = 5 * time.Minute

	// quietTransportAge is how long a function must have sent no request before any other may close its idle connections.
	quietTransportAge = 10 * time.Second

	// A connection that was idle for minWatchedIdleTime counts as dropped if the origin's kernel acknowledges nothing of
	// the next request in time. A request that cannot be repeated waits longer, because it may survive a short outage.
	minWatchedIdleTime     = time.Second
	repeatableAckTimeout   = time.Second // plus three round trips
	unrepeatableAckTimeout = 10 * time.Second
)

// keepAlive keeps a connection in the tables of NATs and firewalls, and ends it within 35 seconds if it was dropped.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 4}

// roundTripPooled sends a request over one of pool's connections. If a reused connection fails before the response
// begins, a repeatable request is sent once more. The pool does that itself only for HTTP/1.
func (t *Transport) roundTripPooled(pool Pool, r *http.Request) (*http.Response, error) {
	if r.Close {
		return pool.roundTripOnNewConnection(r) // a monitor must notice a change of DNS, or a host that accepts nobody
	}

	t.lastRequest.Store(int64(time.Since(t.egress.createdAt)))
	repeatable := isRepeatable(r)
	var mayBeStale atomic.Bool
	r = r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{
		GotConn: func(c httptrace.GotConnInfo) {
			mayBeStale.Store(c.Reused && c.WasIdle)
			if c.Reused && c.IdleTime >= minWatchedIdleTime {
				t.closeIfDropped(c.Conn, repeatable)
			}
		},
		GotFirstResponseByte: func() { mayBeStale.Store(false) },
	}))
	resp, err := pool.RoundTrip(r)
	if err != nil && repeatable && mayBeStale.Load() && r.Context().Err() == nil && !isTimeout(err) {
		return pool.RoundTrip(r)
	}
	return resp, err
}

// isRepeatable reports whether a request has a safe method and no body.
func isRepeatable(r *http.Request) bool {
	switch r.Method {
	case "", http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return r.Body == nil || r.Body == http.NoBody
	}
	return false
}

// closeIfDropped closes a connection later, unless its peer has shown by then that it still exists. Otherwise the kernel
// would retransmit for a quarter of an hour, and HTTP/2 would keep sending requests there. TCP_USER_TIMEOUT is not
// suitable, because it also ends an upload to an origin that reads slowly.
func (t *Transport) closeIfDropped(conn net.Conn, repeatable bool) {
	if secured, ok := conn.(*tls.Conn); ok {
		conn = secured.NetConn()
	}
	c, ok := conn.(*slotReleasingConn)
	if !ok {
		return
	}
	timeout := unrepeatableAckTimeout
	if repeatable {
		timeout = min(timeout, repeatableAckTimeout+3*c.handshake)
	}
	time.AfterFunc(timeout, func() {
		if unacknowledgedFor(c.Conn, timeout) {
			t.Close() // the other idle connections probably have the same fate, and a retry must not try them in turn
			c.Close()
		}
	})
}

// isQuiet reports whether the function has sent no HTTP request for quietTransportAge.
func (t *Transport) isQuiet() bool {
	return time.Since(t.egress.createdAt)-time.Duration(t.lastRequest.Load()) >= quietTransportAge
}
