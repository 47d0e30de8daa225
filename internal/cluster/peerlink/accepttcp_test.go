package peerlink

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/test/mutant"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

func TestSuiteFailsWhenASafetyCheckIsRemovedFromTheCode(t *testing.T) {
	mutant.Run(t, "testdata/mutants.txt")
}

// joinerTLS returns a client configuration that needs no certificate.
func joinerTLS() *tls.Config {
	return identity.JoinClientTLS(ALPNJoin, func(*x509.Certificate) error { return nil })
}

// knock opens a TCP connection to a node.
func knock(t *testing.T, to *Link) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", to.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// bareTunnel opens a tunnel without this package's client. If letIn is set, it waits until the tunnel is admitted.
func bareTunnel(t *testing.T, to *Link, conf *tls.Config, letIn bool) net.Conn {
	t.Helper()
	c := tls.Client(knock(t, to), conf)
	if err := c.Handshake(); err != nil && letIn {
		t.Fatal(err)
	}
	if letIn {
		poll.Until(t, "the tunnel is let in", func() bool { return isAdmitted(to, c) })
	}
	return c
}

func isAdmitted(to *Link, c net.Conn) bool {
	return slices.ContainsFunc(to.openTunnels(), func(o *tunnel) bool { return o.remote == addrPort(c.LocalAddr()) })
}

// ends waits for the other side to close a connection.
func ends(t *testing.T, what string, c net.Conn) {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%s: the connection stays", what)
	}
}

// stays checks that a connection remains open for a moment.
func stays(t *testing.T, what string, c net.Conn) {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%s: %v", what, err)
	}
}

func writePacket(t *testing.T, c net.Conn, b []byte) {
	t.Helper()
	if _, err := c.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...)); err != nil {
		t.Fatal(err)
	}
}

func TestIncompleteTCPHandshakeTimesOut(t *testing.T) {
	m := newMesh(t)
	b, _, _ := m.fenced("b", func(c *Config) { c.HeadTimeout = 50 * time.Millisecond })
	ends(t, "nothing said", knock(t, b))
	half := knock(t, b)
	if _, err := half.Write([]byte{22, 3, 1, 2, 0, 1}); err != nil {
		t.Fatal(err)
	}
	ends(t, "half a hello", half)
}

// The limit applies in total and per source network.
func TestPendingTCPHandshakesAreLimited(t *testing.T) {
	m := newMesh(t)
	b, _, _ := m.fenced("b", func(c *Config) { c.HeadTimeout = time.Minute })
	var in []net.Conn
	for range maxHandshakesPerSource {
		in = append(in, knock(t, b))
	}
	ends(t, "one too many", knock(t, b))
	stays(t, "the first", in[0])
	_ = in[0].Close()
	poll.Until(t, "a place is free", func() bool {
		c := knock(t, b)
		_ = c.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
		_, err := c.Read(make([]byte, 1))
		return errors.Is(err, os.ErrDeadlineExceeded)
	})

	d := &handshakeLimiter{bySource: map[netip.Addr]int{}}
	entered := 0
	for i := range 2 * maxHandshakes {
		if d.acquire(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})) {
			entered++
		}
	}
	if entered != maxHandshakes {
		t.Errorf("%d of as many places as wanted may shake hands, want %d", entered, maxHandshakes)
	}
	d.release(netip.AddrFrom4([4]byte{10, 0, 0, 0}))
	if !d.acquire(netip.AddrFrom4([4]byte{10, 9, 9, 9})) || len(d.bySource) != maxHandshakes {
		t.Error("who leaves makes no room")
	}
}

// Joining nodes and admin clients get few tunnels per source. These carry only QUIC, and close when idle.
func TestNonMemberTunnelsAreLimitedInNumberAndCloseWhenIdle(t *testing.T) {
	m := newMesh(t)
	b, _, _ := m.fenced("b", func(c *Config) { c.Join, c.MaxNonMemberConns = http.NotFoundHandler(), 8 })
	first := bareTunnel(t, b, joinerTLS(), true)
	bareTunnel(t, b, joinerTLS(), true)
	third := bareTunnel(t, b, joinerTLS(), false)
	poll.Until(t, "the third tunnel from one source is refused", func() bool {
		if isAdmitted(b, third) { // it would still close, once it is idle
			t.Fatal("a third tunnel from one source was admitted")
		}
		_ = third.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
		_, err := third.Read(make([]byte, 1))
		return err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
	})

	writePacket(t, first, []byte{1, 2, 3})
	member := bareTunnel(t, b, m.identity("a").PeerClientTLS(ALPNControl, "b", nil), true)
	writePacket(t, member, []byte{4, 5})
	p := make([]byte, MaxPacket)
	if n, _, err := b.ReadPacket(t.Context(), p); err != nil || n != 2 {
		t.Errorf("got %d bytes, %v: want those of the member, not those of the joiner", n, err)
	}

	idle, _, _ := m.fenced("idle", func(c *Config) { c.Join, c.UnusedTimeout = http.NotFoundHandler(), time.Second })
	began := time.Now()
	ends(t, "unused", bareTunnel(t, idle, joinerTLS(), true))
	if time.Since(began) >= maxJoinDuration {
		t.Error("the idle tunnel stayed for as long as a join may take")
	}
}

// Each node may have a few tunnels. The total is limited like the number of connections.
func TestTunnelLimitEvictsIdlestTunnel(t *testing.T) {
	m := newMesh(t)
	b, _, _ := m.fenced("b", func(c *Config) { c.MaxPeers = maxTunnelsPerNode + 1 })
	dial := func(id perigee.NodeID, letIn bool) net.Conn {
		return bareTunnel(t, b, m.identity(id).PeerClientTLS(ALPNControl, "b", nil), letIn)
	}
	first, quiet := dial("a", true), dial("a", true)
	for range maxTunnelsPerNode - 2 {
		dial("a", true)
	}
	writePacket(t, first, []byte{1})
	if _, _, err := b.ReadPacket(t.Context(), make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	stays(t, "the quietest", quiet)
	dial("a", true)
	ends(t, "the quietest", quiet)
	poll.Until(t, "the quietest is gone", func() bool { return len(b.openTunnels()) == maxTunnelsPerNode })
	dial("c", true)
	ends(t, "one node too many", dial("d", false))
	stays(t, "the others", first)
}

// A removed node cannot open new tunnels either. Nor can a node of another cluster, or a client that offers no mesh
// protocol.
func TestRevokedNodeLosesItsTunnels(t *testing.T) {
	m := newMesh(t)
	b, _, _ := m.fenced("b", nil)
	conf := m.identity("a").PeerClientTLS(ALPNControl, "b", nil)
	c := bareTunnel(t, b, conf, true)
	b.CloseUnauthorized()
	stays(t, "before", c)
	m.revoke("a")
	b.CloseUnauthorized()
	ends(t, "after", c)
	poll.Until(t, "the tunnel is unregistered", func() bool { return len(b.openTunnels()) == 0 })
	ends(t, "again", bareTunnel(t, b, conf, false))
	other := newMesh(t)
	ends(t, "another cluster", bareTunnel(t, b, other.identity("a").PeerClientTLS(ALPNControl, "", nil), false))
	for _, alpn := range []string{ALPNJoin, ALPNAdmin, "h2"} { // b offers none of these
		conf = joinerTLS()
		conf.NextProtos = []string{alpn}
		ends(t, alpn, bareTunnel(t, b, conf, false))
	}
	if n := len(b.openTunnels()); n != 0 {
		t.Errorf("%d tunnels are open", n)
	}
}

func TestTunnelClosesOnBadPacketOrStalledReader(t *testing.T) {
	m := newMesh(t)
	b, _, _ := m.fenced("b", func(c *Config) { c.IdleTimeout, c.KeepAlive = 200*time.Millisecond, 50*time.Millisecond })
	conf := m.identity("a").PeerClientTLS(ALPNControl, "b", nil)
	c := bareTunnel(t, b, conf, true)
	writePacket(t, c, make([]byte, MaxPacket))
	stays(t, "the longest", c)
	writePacket(t, c, make([]byte, MaxPacket+1))
	ends(t, "too long", c)

	deaf := bareTunnel(t, b, conf, true)
	defer deaf.Close()
	var tun *tunnel
	for _, tun = range b.openTunnels() {
	}
	// Keep sending: a full queue may only mean that the writer has not run yet, not that the socket buffer is full.
	poll.Until(t, "the tunnel of a peer that does not read is closed", func() bool {
		for range tunnelQueueLength {
			tun.send(make([]byte, MaxPacket))
		}
		select {
		case <-tun.done:
			return true
		default:
			return false
		}
	})
}

// Requests that are already running finish on the old process.
func TestNewRequestsUseTCPTunnelOfNewProcessAfterUpgrade(t *testing.T) {
	m := newMesh(t)
	a, fence, _ := m.fenced("a", func(c *Config) { c.UDPRetryInterval = time.Hour })
	goOn := make(chan struct{})
	end := sync.OnceFunc(func() { close(goOn) })
	defer end()
	old, _, _ := m.fenced("b", func(c *Config) {
		c.Hops = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).Flush()
			<-goOn
			_, _ = io.WriteString(w, "old")
		})
	})
	fence.up.Store(true)
	resp, err := a.RoundTripHop("b", request(t, "GET", "http://f/", ""))
	if err != nil {
		t.Fatal(err)
	}
	at := old.Addr()
	old.AnnounceHandover()
	m.fenced("b", func(c *Config) {
		_ = c.TCP.Close()
		if c.TCP, err = net.Listen("tcp", at.String()); err != nil {
			t.Fatal(err)
		}
		c.Hops = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, "new") })
	})
	m.setAddr("b", at)
	poll.Until(t, "node a to notice the closed tunnel", func() bool { tun, tcp := a.tcpFallbacks.tunnel(at); return tcp && tun == nil })
	if _, got := hopOK(t, a, "b", request(t, "GET", "http://f/", "")); got != "new" {
		t.Errorf("a new request is answered by %q", got)
	}
	end()
	if got := readBody(t, resp); got != "old" {
		t.Errorf("the request that ran is answered by %q", got)
	}
}
