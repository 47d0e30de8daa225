package peerlink

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

// fence is a UDP socket behind a firewall that drops its packets, in both directions, while it is up.
type fence struct {
	net.PacketConn
	up atomic.Bool
}

// ReadFrom implements net.PacketConn.
func (f *fence) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		n, from, err := f.PacketConn.ReadFrom(b)
		if err != nil || !f.up.Load() {
			return n, from, err
		}
	}
}

// WriteTo implements net.PacketConn.
func (f *fence) WriteTo(b []byte, to net.Addr) (int, error) {
	if f.up.Load() {
		return len(b), nil
	}
	return f.PacketConn.WriteTo(b, to)
}

// bothPorts returns a UDP socket with a fence and a TCP listener on the same port.
func bothPorts(t testing.TB) (*fence, net.Listener) {
	t.Helper()
	for range 100 {
		udp := listenUDP(t)
		tcp, err := net.Listen("tcp", udp.LocalAddr().String())
		if err == nil {
			return &fence{PacketConn: udp}, tcp
		}
		_ = udp.Close() // another process uses this TCP port
	}
	t.Fatal("no port is free over UDP and TCP")
	return nil, nil
}

// fenced starts a node with UDP and TCP, and with short retry intervals.
func (m *mesh) fenced(id perigee.NodeID, change func(*Config)) (*Link, *fence, func()) {
	m.t.Helper()
	f, tcp := bothPorts(m.t)
	l, stop := m.node(id, func(c *Config) {
		c.Socket, c.TCP, c.UDPRetryInterval = f, tcp, 20*time.Millisecond
		c.Hops, c.Control = http.HandlerFunc(echo), http.HandlerFunc(echo)
		if change != nil {
			change(c)
		}
	})
	return l, f, stop
}

func echo(w http.ResponseWriter, r *http.Request) {
	if a, ok := w.(Responder); ok {
		a.Accept(perigee.Load{Slots: 3})
	}
	_, _ = io.Copy(w, r.Body)
}

// exchanged sends every kind of mesh traffic from one node to another.
func exchanged(t *testing.T, from, to *Link, id perigee.NodeID) {
	t.Helper()
	body := strings.Repeat("through the fence ", 10000)
	for what, send := range map[string]func(*http.Request) (*http.Response, error){
		"hop":     func(r *http.Request) (*http.Response, error) { return from.RoundTripHop(id, r) },
		"control": from.Control(id).RoundTrip,
	} {
		resp, err := send(request(t, "POST", "http://f/", body))
		if err != nil {
			t.Fatalf("%s to %s: %v", what, id, err)
		}
		got, err := io.ReadAll(resp.Body)
		if err != nil || string(got) != body {
			t.Fatalf("%s to %s: %d bytes, %v", what, id, len(got), err)
		}
		_ = resp.Body.Close()
	}
	raw, err := from.DialRaw(t.Context(), to.Addr())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(raw, "raw"); err != nil {
		t.Fatal(err)
	}
	_ = raw.Close()
	conn, _, err := to.AcceptRaw(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(conn); string(got) != "raw" || err != nil {
		t.Fatalf("raw stream: %q %v", got, err)
	}
	_ = conn.Close()
	packetArrives(t, from, to)
}

// packetArrives sends membership packets until one arrives.
func packetArrives(t *testing.T, from, to *Link) {
	t.Helper()
	b := make([]byte, MaxPacket)
	poll.Until(t, "a packet arrives", func() bool {
		if err := from.WritePacket([]byte{1, 2, 3}, to.Addr()); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		n, _, err := to.ReadPacket(ctx, b)
		return err == nil && n == 3
	})
}

// While a node's UDP is dropped, all mesh traffic works over TCP in both directions. UDP is used again once it works,
// and no request fails during the switch.
func TestLinkUsesTCPWhileUDPIsBlockedAndThenReturnsToUDP(t *testing.T) {
	m := newMesh(t)
	a, fence, _ := m.fenced("a", nil)
	b, _, _ := m.fenced("b", nil)
	fence.up.Store(true)
	exchanged(t, a, b, "b")
	exchanged(t, b, a, "a")
	if a.TransportTo("b") != "tcp" || b.TransportTo("a") != "tcp" {
		t.Errorf("a reaches b over %q, b a over %q, want tcp", a.TransportTo("b"), b.TransportTo("a"))
	}
	fence.up.Store(false)
	poll.Until(t, "back on UDP", func() bool {
		for from, id := range map[*Link]perigee.NodeID{a: "b", b: "a"} {
			resp, err := from.RoundTripHop(id, request(t, "GET", "http://f/", ""))
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()
		}
		return a.TransportTo("b") == "udp" && b.TransportTo("a") == "udp"
	})
	exchanged(t, a, b, "b")
	exchanged(t, b, a, "a")
}

// A node that accepts no inbound UDP or TCP is reached through the tunnel that it opened.
func TestNodeWithoutInboundPortsIsReachedThroughItsOwnTunnel(t *testing.T) {
	m := newMesh(t)
	a, fence, _ := m.fenced("a", func(c *Config) {
		_ = c.TCP.Close()
		c.TCP, _ = net.Listen("tcp", "127.0.0.1:0") // not the advertised address
	})
	b, _, _ := m.fenced("b", nil)
	fence.up.Store(true)
	exchanged(t, a, b, "b")
	exchanged(t, b, a, "a")
}

// connectsPromptly opens the shared connections to a node, and reports whether each handshake ended before TCP was due.
func connectsPromptly(t *testing.T, from *Link, id perigee.NodeID) bool {
	t.Helper()
	if err := from.waitUntilListening(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, proto := range []protocol{protoPeer, protoControl} {
		c, err := from.getConn(t.Context(), from.poolFor(poolKey{proto: proto, node: id}))
		if err != nil {
			t.Fatal(err)
		}
		if c.handshakeDuration >= tcpFallbackDelay {
			return false
		}
	}
	return true
}

// TestNoTunnelIsOpenedWhileUDPWorks also checks that a revoked node receives the refusal.
func TestNoTunnelIsOpenedWhileUDPWorks(t *testing.T) {
	var m *mesh
	var a, b *Link
	poll.Until(t, "handshakes that a busy machine has not delayed", func() bool {
		m = newMesh(t)
		a, _, _ = m.fenced("a", nil)
		b, _, _ = m.fenced("b", nil)
		return connectsPromptly(t, a, "b") && connectsPromptly(t, b, "a")
	})
	exchanged(t, a, b, "b")
	exchanged(t, b, a, "a")
	if a.TransportTo("b") != "udp" || len(b.openTunnels()) != 0 {
		t.Errorf("over %s with %d tunnels", a.TransportTo("b"), len(b.openTunnels()))
	}
	m.revoke("a")
	b.CloseUnauthorized()
	poll.Until(t, "the refusal arrives", func() bool {
		_, err := a.Control("b").RoundTrip(request(t, "GET", "http://f/", ""))
		return errors.Is(err, ErrIdentityRefused)
	})
}

func TestErrorNamesBothUDPAndTCPFailures(t *testing.T) {
	m := newMesh(t)
	a, _, _ := m.fenced("a", func(c *Config) { c.DialTimeout = 500 * time.Millisecond })
	gone, tcp := bothPorts(t)
	m.setAddr("b", addrPort(gone.LocalAddr()))
	_, _ = gone.Close(), tcp.Close()
	_, err := a.RoundTripHop("b", request(t, "GET", "http://f/", ""))
	var he *perigee.HopError
	if !errors.As(err, &he) || he.Code != perigee.RefusedUnreachable || !strings.Contains(err.Error(), "over TCP") {
		t.Errorf("got %v", err)
	}
}

// The delay grows with each failure, even if UDP worked briefly in between. It resets once UDP has worked for a long
// time.
func TestUDPRetryBacksOffAfterRepeatedFailures(t *testing.T) {
	addr, now := netip.MustParseAddrPort("192.0.2.1:7443"), time.Now()
	p := fallbackTable{initialBackoff: 5 * time.Second, byAddr: map[netip.AddrPort]*fallbackState{}}
	tun := &tunnel{done: make(chan struct{})}
	hold := func() time.Duration {
		t.Helper()
		d := time.Duration(0)
		for len(p.dueForUDPRetry(now.Add(d))) == 0 {
			d += time.Second
		}
		now = now.Add(d)
		return d
	}
	if !p.markUDPBlocked(addr, tun, now) || p.markUDPBlocked(addr, tun, now) {
		t.Error("only the first time is news")
	}
	for _, want := range []time.Duration{5, 10, 20, 40, 60, 60} {
		if d := hold(); d != want*time.Second {
			t.Errorf("UDP is tried again after %v, want %v s", d, int64(want))
		}
		p.recordFailedUDPRetry(addr, now)
	}
	p.retryUDPSoon(addr, now)
	if d := hold(); d != 0 {
		t.Errorf("a peer that came over UDP is tried over it after %v", d)
	}
	p.recordFailedUDPRetry(addr, now)
	if d := hold(); d != maxUDPBackoff {
		t.Errorf("and after that in vain, after %v", d)
	}
	if !p.markUDPReachable(addr, now) || p.markUDPReachable(addr, now) {
		t.Error("only the first time is news")
	}
	if _, tcp := p.tunnel(addr); tcp {
		t.Error("still over TCP")
	}
	now = now.Add(fallbackStateTTL - time.Second)
	p.markUDPBlocked(addr, tun, now)
	if d := hold(); d != maxUDPBackoff {
		t.Errorf("UDP that came for a moment is tried again after %v", d)
	}
	p.markUDPReachable(addr, now)
	p.dueForUDPRetry(now.Add(fallbackStateTTL))
	p.markUDPBlocked(addr, tun, now.Add(fallbackStateTTL))
	now = now.Add(fallbackStateTTL)
	if d := hold(); d != 5*time.Second {
		t.Errorf("trouble long after the last is tried again after %v", d)
	}
	close(tun.done)
	p.recordFailedUDPRetry(addr, now)
	if len(p.byAddr) != 0 || p.anyPeerUsesTCP.Load() {
		t.Error("a path that leads nowhere is remembered")
	}
}

// If UDP to a peer failed recently, TCP is dialled without the usual delay.
func TestTCPIsDialledImmediatelyAfterRecentUDPFailure(t *testing.T) {
	m := newMesh(t)
	a, fence, _ := m.fenced("a", func(c *Config) { c.UDPRetryInterval = time.Hour })
	b, _, _ := m.fenced("b", nil)
	fence.up.Store(true)
	hopOK(t, a, "b", request(t, "GET", "http://f/", ""))
	quickest := time.Hour
	for range 20 { // a busy machine may be slow sometimes, but not every time
		a.Disconnect("b")
		a.poolsMu.Lock()
		clear(a.pools) // a known round-trip time would limit the dial to about a second
		a.poolsMu.Unlock()
		began := time.Now()
		hopOK(t, a, "b", request(t, "GET", "http://f/", ""))
		quickest = min(quickest, time.Since(began))
	}
	if quickest >= tcpFallbackDelay {
		t.Errorf("connecting again took %v", quickest)
	}
	_ = b
}

// If the peer does not respond when the membership protocol opens a stream, the link switches transport long before the
// idle timeout.
func TestMembershipStreamsSwitchToTCPWhenUDPGetsNoReply(t *testing.T) {
	const idleTimeout = time.Hour // an idle timeout would also lead to a new connection over TCP
	m := newMesh(t)
	a, fence, _ := m.fenced("a", func(c *Config) {
		c.MinAcceptTimeout, c.UDPRetryInterval, c.IdleTimeout = 50*time.Millisecond, time.Hour, idleTimeout
	})
	b, _, _ := m.fenced("b", func(c *Config) { c.IdleTimeout = idleTimeout })
	streamUsesTCP := func() bool {
		raw, err := a.DialRaw(t.Context(), b.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer raw.Close()
		return tunnelOf(raw.(*rawConn).conn.quicConn) != nil
	}
	poll.Until(t, "streams go over UDP", func() bool {
		a.switchPeerToUDP(b.Addr()) // on a busy machine, TCP may have connected first
		return !streamUsesTCP()
	})
	fence.up.Store(true)
	poll.Until(t, "streams go over TCP", streamUsesTCP)
}

func TestHandshakeRejectedOverUDPIsNotRetriedOverTCP(t *testing.T) {
	var triedTCP bool
	poll.Until(t, "a rejection that arrives before TCP is due", func() bool {
		var took time.Duration
		triedTCP, took = dialForeignNode(t)
		return took < tcpFallbackDelay
	})
	if triedTCP {
		t.Error("it was asked over TCP, too")
	}
}

// dialForeignNode sends a request to a node of another cluster, and reports whether its TCP port got a connection.
func dialForeignNode(t *testing.T) (triedTCP bool, took time.Duration) {
	m := newMesh(t)
	a, _, _ := m.fenced("a", nil)
	f, tcp := bothPorts(t)
	m.setAddr("b", addrPort(f.LocalAddr()))
	other := newMesh(t)
	l, err := New(Config{Socket: f, Identity: other.identity("b"), Addr: other.addr, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- l.Run(ctx) }()
	asked := make(chan bool, 1)
	go func() {
		c, err := tcp.Accept()
		if err == nil {
			_ = c.Close()
		}
		asked <- err == nil
	}()
	began := time.Now()
	if _, err := a.RoundTripHop("b", request(t, "GET", "http://f/", "")); err == nil {
		t.Error("a node of another cluster is trusted")
	}
	took = time.Since(began)
	_ = tcp.Close()
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	return <-asked, took
}

// The reachability probe of the joining node also uses TCP.
func TestJoinAndAdminClientsFallBackToTCP(t *testing.T) {
	m := newMesh(t)
	b, fence, _ := m.fenced("b", func(c *Config) { c.Join = http.HandlerFunc(echo) })
	joiner, port := bothPorts(t)
	defer port.Close()
	defer joiner.Close()
	for _, up := range []bool{true, false} {
		fence.up.Store(up)
		c, err := DialFromSocket(t.Context(), joiner, port, b.Addr().String(), joinerTLS())
		if err != nil {
			t.Fatal(err)
		}
		resp, err := c.RoundTrip(request(t, "POST", "http://b/", "hello"))
		if err != nil || readBody(t, resp) != "hello" || c.OverTCP() != up {
			t.Errorf("fence up is %v: %v, over TCP is %v", up, err, c.OverTCP())
		}
		if err := b.CheckReachable(t.Context(), addrPort(joiner.LocalAddr())); err != nil || !c.ReceivedProbe() {
			t.Errorf("fence up is %v: reach: %v, probed %v", up, err, c.ReceivedProbe())
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}
	fence.up.Store(true)
	_ = port.Close()
	if err := b.CheckReachable(t.Context(), addrPort(joiner.LocalAddr())); err == nil || !strings.Contains(err.Error(), "TCP port") {
		t.Errorf("nobody answers: %v", err)
	}
}
