package egress

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
)

// Dial opens a TCP connection to "host:port" if the manifest lists "tcp://host:port" and the Guard allows the resolved
// address. The caller must close the connection.
func (t *Transport) Dial(ctx context.Context, address string) (net.Conn, error) {
	o, err := origin.FromTCPAddress(address)
	if err != nil {
		return nil, t.recordFailure(t.deniedError(truncateForMessage(address), "address", err.Error()))
	}
	return t.DialOrigin(ctx, o)
}

// Rules returns the function's outbound list, which the caller must not modify.
func (t *Transport) Rules() []origin.Rule { return t.outboundRules }

// Authorize records and returns a *DeniedError unless the function's outbound list allows o.
func (t *Transport) Authorize(o origin.Origin) error {
	if err := t.checkAllowed(o); err != nil {
		return t.recordFailure(err)
	}
	return nil
}

// DialOrigin is like Dial, but also connects to HTTPS origins, for a guest that does its own TLS. The caller must check
// that the guest speaks the origin's protocol.
func (t *Transport) DialOrigin(ctx context.Context, o origin.Origin) (conn net.Conn, err error) {
	if err := t.Authorize(o); err != nil {
		return nil, err
	}
	defer beginSpan(ctx, o).End()
	handshake := roundtrip.From(ctx).Begin(destinationOf(o))
	switch {
	case o.Scheme != origin.TCP:
		conn, err = t.dialHTTP(ctx, "tcp", o.Addr())
	case origin.Named(t.outboundRules, o):
		conn, err = t.dial(ctx, &t.egress.cfg.Guard, "tcp", o.Addr())
	default:
		conn, err = t.dial(ctx, &t.egress.publicGuard, "tcp", o.Addr())
	}
	if err != nil {
		return nil, t.recordFailure(err)
	}
	handshake.End(1)
	t.egress.cfg.Metrics.requests.WithLabelValues("ok").Inc()
	return &meteredConn{conn, t.egress.cfg.Metrics, roundtrip.NewStream(ctx, destinationOf(o))}, nil
}

// meteredConn records received bytes in the metrics, and round trips in the request's trace.
type meteredConn struct {
	net.Conn
	metrics    *Metrics
	roundTrips *roundtrip.Stream
}

// Read implements io.Reader.
func (c *meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.metrics.receivedBytes.Add(float64(n))
	if n > 0 {
		c.roundTrips.Received()
	} else if err != nil {
		c.roundTrips.Closed()
	}
	return n, err
}

// Write implements io.Writer.
func (c *meteredConn) Write(p []byte) (int, error) {
	c.roundTrips.Sending()
	return c.Conn.Write(p)
}

// Close implements io.Closer.
func (c *meteredConn) Close() error {
	c.roundTrips.Closed()
	return c.Conn.Close()
}

// CloseWrite shuts down the sending side of the connection.
func (c *meteredConn) CloseWrite() error {
	return c.Conn.(*slotReleasingConn).Conn.(*net.TCPConn).CloseWrite()
}

// maxDialAddrs limits how many of a host's addresses are tried.
const maxDialAddrs = 8

// dialHTTP connects to an HTTP origin. The operator's exceptions apply only if the function lists the origin by name, so
// that a URL from a client cannot reach them. The choice depends only on the address, as pooled connections require.
func (t *Transport) dialHTTP(ctx context.Context, network, address string) (net.Conn, error) {
	guard := &t.egress.publicGuard
	o, err := origin.FromTCPAddress(address)
	for _, rule := range t.outboundRules {
		o.Scheme = rule.Scheme
		if err == nil && !rule.IsAnyHost() && rule.Scheme != origin.TCP && rule.Allows(o) {
			guard = &t.egress.cfg.Guard
		}
	}
	return t.dial(ctx, guard, network, address)
}

// dial connects to a host. The Guard checks each resolved address immediately before the socket connects.
func (t *Transport) dial(ctx context.Context, guard *Guard, network, address string) (conn net.Conn, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, t.egress.cfg.Limits.DialTimeout, errDialTimeout)
	defer cancel()
	done := watchHandshake(ctx, address)
	defer func() { done(err) }()

	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	addrs, err := t.egress.resolveHost(ctx, host)
	if err != nil {
		return nil, err
	}
	if err := t.acquireConnSlot(ctx); err != nil {
		return nil, err
	}
	conn, handshake, err := guard.dialAddresses(ctx, network, addrs, port, false)
	if err != nil {
		t.egress.connSlots.release(t)
		return nil, err
	}
	roundtrip.From(ctx).Connected(roundtrip.Host(address), handshake)
	t.egress.cfg.Metrics.openConns.Inc()
	return &slotReleasingConn{
		Conn:      conn,
		handshake: handshake,
		onClose: sync.OnceFunc(func() {
			t.egress.connSlots.release(t)
			t.egress.cfg.Metrics.openConns.Dec()
		}),
	}, nil
}

var errDialTimeout = timeoutError("connection timed out")

type timeoutError string

func (e timeoutError) Error() string { return string(e) }
func (timeoutError) Timeout() bool   { return true }

func deniedInDrill(host string) error {
	return &DeniedError{
		Rule:   "drill",
		Target: truncateForMessage(host),
		remedy: "a cluster from `perigee restore --drill` makes no outbound calls",
	}
}

// resolveHost resolves a host name or IP literal. Every connection and probe begins with it.
func (e *Egress) resolveHost(ctx context.Context, host string) ([]netip.Addr, error) {
	if e.cfg.Drill {
		return nil, deniedInDrill(host)
	}
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{a}, nil
	}
	addrs, err := e.cfg.Resolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, fmt.Errorf("look up %s: %w", truncateForMessage(host), err)
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("look up %s: no addresses found", truncateForMessage(host))
	}
	return addrs[:min(len(addrs), maxDialAddrs)], nil
}

// acquireConnSlot waits for a slot within the function's share. If none is free, it closes idle connections, except those
// of active functions that have fewer.
func (t *Transport) acquireConnSlot(ctx context.Context) error {
	slots := t.egress.connSlots
	if slots.take(t) {
		return nil
	}
	for _, holder := range slots.holdersToEvict(t) {
		holder.Close()
	}
	if !slots.wait(ctx, t) {
		return &LimitError{fmt.Sprintf("the function has %d open connections, which is its share of this node's %d", slots.refuse(t), slots.total)}
	}
	return nil
}

// dialContext is replaced in tests, so that a faulty Guard cannot let them connect to another machine.
var dialContext = (*net.Dialer).DialContext

// dialAddresses tries each address in turn, dividing the remaining time among them. It returns the connection and the
// duration of its handshake. Otherwise it returns the last network error, or the Guard's if every address was denied.
func (g *Guard) dialAddresses(ctx context.Context, network string, addrs []netip.Addr, port string, isProbe bool) (net.Conn, time.Duration, error) {
	var failed, denied error
	for i, a := range addrs {
		d := net.Dialer{
			Control:  g.dialControl,
			Deadline: dialAttemptDeadline(ctx, len(addrs)-i),

			KeepAliveConfig: keepAlive,
		}
		if isProbe {
			d.Control = g.probeControl
		}
		began := time.Now()
		conn, err := dialContext(&d, ctx, network, net.JoinHostPort(a.String(), port))
		if err == nil {
			return conn, time.Since(began), nil
		}
		if _, ok := errors.AsType[*DeniedError](err); ok {
			denied = err
		} else {
			failed = err
		}
		if ctx.Err() != nil {
			break
		}
	}
	if failed != nil {
		return nil, 0, failed
	}
	return nil, 0, denied
}

// dialAttemptDeadline returns the deadline for one dial attempt when left addresses remain.
func dialAttemptDeadline(ctx context.Context, left int) time.Time {
	end, ok := ctx.Deadline()
	if !ok || left < 2 {
		return end
	}
	return time.Now().Add(max(time.Until(end)/time.Duration(left), time.Second))
}

// slotReleasingConn releases its connection slot when closed.
type slotReleasingConn struct {
	net.Conn
	handshake time.Duration
	onClose   func()
}

func (c *slotReleasingConn) Close() error {
	c.onClose()
	return c.Conn.Close()
}
