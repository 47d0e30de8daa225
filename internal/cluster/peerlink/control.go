package peerlink

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
)

// Control returns a round tripper to a node's control handler. Bodies stream both ways. It closes
// the request's body, also after an error.
func (l *Link) Control(id perigee.NodeID) http.RoundTripper {
	return controlRoundTripper{l, poolKey{proto: protoControl, node: id}}
}

// Bulk is like Control but spreads large transfers over dedicated connections.
func (l *Link) Bulk(id perigee.NodeID) http.RoundTripper {
	return controlRoundTripper{l, poolKey{proto: protoControl, node: id, forBulkTransfers: true}}
}

// ControlAddr is like Control for whichever node of the cluster has the address.
func (l *Link) ControlAddr(addr netip.AddrPort) http.RoundTripper {
	return controlRoundTripper{l, controlPoolKey(addr)}
}

func controlPoolKey(addr netip.AddrPort) poolKey {
	return poolKey{proto: protoControl, addr: netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port())}
}

type controlRoundTripper struct {
	l   *Link
	key poolKey
}

// RoundTrip implements http.RoundTripper.
func (t controlRoundTripper) RoundTrip(r *http.Request) (*http.Response, error) {
	head, err := newRequestHeader(r, 0)
	if err != nil {
		closeBody(r)
		return nil, err
	}
	var x *clientStream
	err = t.l.withControlConn(r.Context(), t.key, func(c *conn) (err error) {
		x, err = startRequest(r.Context(), c, head, time.Time{})
		return err
	})
	if err != nil {
		closeBody(r)
		return nil, err
	}
	x.sendBody(r)
	resp, err := x.readControlResponse(r)
	if isHandoverReset(err) {
		x.conn.retire()
	}
	return resp, err
}

// readControlResponse is like readResponse, but does not keep a caller that will retry waiting on a bypassed connection.
func (x *clientStream) readControlResponse(r *http.Request) (*http.Response, error) {
	if !reqctx.WillRetry(r.Context()) {
		return x.readResponse(r)
	}

	stop := context.AfterFunc(x.conn.bypassed, func() { x.reset(ResetCanceled) })
	resp, err := x.readResponse(r)
	if !stop() {
		x.abort(ResetCanceled)
		return nil, errBypassed
	}
	return resp, err
}

var errBypassed = errors.New("the connection's path is broken, but another one reaches the peer")

func closeBody(r *http.Request) {
	if r.Body != nil {
		_ = r.Body.Close()
	}
}

// withControlConn calls open with a control connection, retrying on a new connection if the pooled one is dead.
func (l *Link) withControlConn(ctx context.Context, key poolKey, open func(*conn) error) error {
	if err := l.waitUntilListening(ctx); err != nil {
		return err
	}

	p := l.poolFor(key)
	var err error
	for range 3 {
		var c *conn
		if c, err = l.getConn(ctx, p); err != nil {
			return err
		}

		err = open(c)
		if err == nil || !isConnErr(err) || ctx.Err() != nil {
			break
		}
	}

	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return toStreamError(err)
}
