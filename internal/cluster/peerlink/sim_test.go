package peerlink

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go/testutils/simnet"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

// world is a simulated network, in fake time.
type world struct {
	latency time.Duration // how long a packet travels; 0 = oneWay
	simnet.PerfectRouter
	cut  atomic.Bool // drops all packets
	net  *simnet.Simnet
	mesh *mesh
	next byte

	change func(*Config) // applied to every node; may be nil
}

const oneWay = 40 * time.Millisecond

// SendPacket implements simnet.Router.
func (w *world) SendPacket(p simnet.Packet) error {
	if w.cut.Load() {
		return nil
	}
	return w.PerfectRouter.SendPacket(p)
}

func newWorld(t *testing.T) *world {
	w := &world{mesh: newMesh(t)}
	w.net = &simnet.Simnet{Router: w}
	return w
}

// config adds a node to the network, with the production timeouts.
func (w *world) config(h http.HandlerFunc) func(*Config) {
	w.next++
	addr := &net.UDPAddr{IP: net.IPv4(10, 0, 0, w.next).To4(), Port: 7443}
	socket := w.net.NewEndpoint(addr, simnet.NodeBiDiLinkSettings{Latency: cmp.Or(w.latency, oneWay)})
	return func(c *Config) {
		c.Socket, c.MinAcceptTimeout, c.DialTimeout = socket, 0, 0
		if h != nil {
			c.Hops = h
		}
		if w.change != nil {
			w.change(c)
		}
	}
}

// settleRTT connects to b, and sends requests until the connection has its usual accept timeout.
func settleRTT(t *testing.T, a *Link) {
	t.Helper()
	for range 5 {
		hopCode(t, a, "b")
	}
}

// downWhileCut stands in for the membership protocol.
func (w *world) downWhileCut(c *Config) {
	c.Members = func() map[perigee.NodeID]bool { return nil }
	c.Down = func(perigee.NodeID) bool { return w.cut.Load() }
}

func (w *world) pair(t *testing.T, h http.HandlerFunc) (a, b *Link) {
	configA, configB := w.config(nil), w.config(h)
	t.Cleanup(func() { _ = w.net.Close() })
	b, _ = w.mesh.node("b", configB)
	a, _ = w.mesh.node("a", configA)
	return a, b
}

func accepting(w http.ResponseWriter, _ *http.Request) {
	w.(Responder).Accept(perigee.Load{Slots: 1})
	_, _ = io.WriteString(w, "hello")
}

func hopCode(t *testing.T, l *Link, id perigee.NodeID) (perigee.RefuseCode, time.Duration) {
	t.Helper()
	start := time.Now()
	resp, err := l.RoundTripHop(id, request(t, "GET", "http://f/", ""))
	took := time.Since(start)
	var he *perigee.HopError
	if errors.As(err, &he) {
		return he.Code, took
	}
	if err != nil {
		t.Fatalf("hop: %v", err)
	}
	readBody(t, resp)
	return "", time.Since(start)
}

// With 40 ms each way, the first hop takes one round trip for the handshake and one for the request. Later hops take
// one.
func TestOnlyFirstForwardedRequestWaitsForHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		a, _ := w.pair(t, accepting)
		for i, want := range []time.Duration{4 * oneWay, 2 * oneWay, 2 * oneWay} {
			// quic-go paces and delays acknowledgements, so a few milliseconds more are possible.
			if code, took := hopCode(t, a, "b"); code != "" || took < want || took > want+10*time.Millisecond {
				t.Errorf("hop %d took %v with outcome %q, want %v", i, took, code, want)
			}
		}
		if rtt, ok := a.RTT("b"); !ok || rtt < 2*oneWay || rtt > 3*oneWay {
			t.Errorf("rtt %v %v", rtt, ok)
		}
	})
}

func TestRTTOfSteadyPathIgnoresSlowHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		a, _ := w.pair(t, accepting)
		w.cut.Store(true) // the handshake loses its first packet
		time.AfterFunc(2*oneWay, func() { w.cut.Store(false) })

		// The deviation needs dozens of equal samples to reach zero.
		for i := range 200 {
			if code, _ := hopCode(t, a, "b"); code != "" {
				t.Fatalf("hop %d has the outcome %q", i, code)
			}
			if rtt, ok := a.RTT("b"); !ok || rtt > 3*oneWay {
				t.Fatalf("after hop %d: got %v, %t, want about %v", i, rtt, ok, 2*oneWay)
			}
		}
	})
}

// The round trip exceeds the minimum accept timeout, and QUIC has no RTT sample from the handshake.
func TestFirstForwardedRequestSucceedsAtHighLatency(t *testing.T) {
	for _, latency := range []time.Duration{110 * time.Millisecond, 160 * time.Millisecond, 300 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.latency = latency
			a, _ := w.pair(t, accepting)
			for i, want := range []time.Duration{4 * latency, 2 * latency} {
				if code, took := hopCode(t, a, "b"); code != "" || took < want || took > want+50*time.Millisecond {
					t.Errorf("%v each way: hop %d took %v with outcome %q, want %v", latency, i, took, code, want)
				}
			}
		})
	}
}

func TestConnectionToSlowWorkerStaysOpenAfterTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		var hold atomic.Bool
		a, _ := w.pair(t, func(rw http.ResponseWriter, r *http.Request) {
			if hold.Load() {
				time.Sleep(time.Second)
			}
			accepting(rw, r)
		})
		if code, _ := hopCode(t, a, "b"); code != "" {
			t.Fatal(code)
		}
		hold.Store(true)
		if code, took := hopCode(t, a, "b"); code != "" || took < time.Second {
			t.Errorf("got %q after %v, want a response after 1s", code, took)
		}
		hold.Store(false)
		if code, took := hopCode(t, a, "b"); code != "" || took > 3*oneWay {
			t.Errorf("connection not kept: %q after %v", code, took)
		}
	})
}

// The requests have no other candidate, so the sender waits for a slow worker, but not for a dead one.
func TestRequestWithNoFallbackWaitsForSlowWorkerButNotDeadOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.change = w.downWhileCut
		a, _ := w.pair(t, func(rw http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/slow" {
				time.Sleep(20 * time.Second)
			}
			accepting(rw, r)
		})
		send := func(path string, limit time.Duration) (time.Duration, error) {
			ctx, cancel := context.WithTimeoutCause(WithoutAcceptTimeout(t.Context()), limit, errResponseFinished)
			defer cancel()
			start := time.Now()
			resp, err := a.RoundTripHop("b", request(t, "GET", "http://f"+path, "").WithContext(ctx))
			if err == nil {
				readBody(t, resp)
			}
			return time.Since(start), err
		}
		if took, err := send("/slow", time.Minute); err != nil || took < 20*time.Second {
			t.Errorf("a slow worker: %v after %v", err, took)
		}
		if took, err := send("/slow", 5*time.Second); !errors.Is(err, errResponseFinished) || took != 5*time.Second {
			t.Errorf("a request whose time is over: %v after %v, want %v after 5s", err, took, errResponseFinished)
		}
		w.cut.Store(true)
		var he *perigee.HopError
		if took, err := send("/", time.Minute); !errors.As(err, &he) || he.Code != perigee.RefusedSilent || took > 8*time.Second {
			t.Errorf("a dead worker: %v after %v, want silent within 8s", err, took)
		}
	})
}

func TestRequestsToDeadPeerFailQuickly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.change = w.downWhileCut
		a, _ := w.pair(t, func(rw http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/long" {
				rw.WriteHeader(200)
				rw.(http.Flusher).Flush()
				<-r.Context().Done()
				return
			}
			accepting(rw, r)
		})
		settleRTT(t, a)
		long, err := a.RoundTripHop("b", request(t, "GET", "http://f/long", ""))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		w.cut.Store(true)
		time.Sleep(time.Second)
		died := time.Now()
		if code, took := hopCode(t, a, "b"); code != perigee.RefusedSilent || took != 300*time.Millisecond {
			t.Errorf("got %q after %v, want silent after 300ms", code, took)
		}
		// The next request dials again, and gives up after 3 round trips plus a second.
		if code, took := hopCode(t, a, "b"); code != perigee.RefusedUnreachable || took > 1500*time.Millisecond {
			t.Errorf("got %q after %v, want unreachable within 1.5s", code, took)
		}
		// For a short time, further requests fail immediately.
		if code, took := hopCode(t, a, "b"); code != perigee.RefusedUnreachable || took != 0 {
			t.Errorf("got %q after %v, want unreachable at once", code, took)
		}
		// Requests that the dead peer had accepted fail long before the idle timeout.
		var se *StreamError
		if _, err := io.ReadAll(long.Body); !errors.As(err, &se) || se.Code != ResetLost {
			t.Errorf("accepted request: %v", err)
		}
		if took := time.Since(died); took > SilenceLimit {
			t.Errorf("accepted request hung for %v", took)
		}
		w.cut.Store(false)
		time.Sleep(maxDialBackoff)
		if code, _ := hopCode(t, a, "b"); code != "" {
			t.Errorf("no recovery: %q", code)
		}
	})
}

func TestKeepAliveDetectsDeadPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		a, b := w.pair(t, func(rw http.ResponseWriter, r *http.Request) {
			rw.WriteHeader(200)
			rw.(http.Flusher).Flush()
			<-r.Context().Done()
		})
		resp, err := a.RoundTripHop("b", request(t, "GET", "http://f/", ""))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Minute) // no traffic, but the open request keeps the connection alive
		w.cut.Store(true)
		start := time.Now()
		if _, err := io.ReadAll(resp.Body); err == nil {
			t.Error("no error")
		}
		if took := time.Since(start); took > 20*time.Second {
			t.Errorf("noticed after %v, want 20s at most", took)
		}
		synctest.Wait()
		poll.Until(t, "both sides forget", func() bool { return !a.Connected("b") && !b.Connected("a") })
	})
}

func TestUnusedConnectionsAreClosedExceptOneForRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		a, b := w.pair(t, accepting)
		if code, _ := hopCode(t, a, "b"); code != "" {
			t.Fatal(code)
		}
		for _, proto := range []protocol{protoPeer, protoControl} {
			p := a.poolFor(poolKey{proto: proto, node: "b"})
			p.dialDone = make(chan struct{})
			a.spawn(func() { a.dialForPool(p) })
		}
		expectConns := func(when string, want int) {
			t.Helper()
			if out, in := len(a.conns.connsToNode("b")), len(b.conns.connsToNode("a")); out != want || in != want {
				t.Errorf("%s: %d outbound and %d inbound connections, want %d", when, out, in, want)
			}
		}
		time.Sleep(4 * time.Minute)
		expectConns("after 4 minutes", 3)
		time.Sleep(7 * time.Minute)
		expectConns("after 11 minutes", 1)
		if code, took := hopCode(t, a, "b"); code != "" || took >= 3*oneWay {
			t.Errorf("hop: %q after %v, want one round trip", code, took)
		}
		time.Sleep(standbyTimeout + time.Minute)
		expectConns("after a day", 0)
		if code, _ := hopCode(t, a, "b"); code != "" {
			t.Error(code)
		}
	})
}

func TestStandbyConnectionsAreDirectAndBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := newWorld(t).pair(t, accepting)
		if code, _ := hopCode(t, a, "b"); code != "" {
			t.Fatal(code)
		}
		open := a.conns.connsToNode("b")[0].quicConn
		conns := make([]*conn, 2*maxStandbyPeers)
		for i := range conns { // the most recently used comes first
			conns[i] = &conn{quicConn: open, proto: protoPeer, outbound: true, relayed: i == 0, claims: perigee.NodeClaims{ID: perigee.NodeID(rune('a' + i))}}
			conns[i].lastUse.Store(int64(-i))
		}
		standby := standbyConns(conns)
		for i, c := range conns {
			if want := i > 0 && i <= maxStandbyPeers; standby[c] != want {
				t.Errorf("connection %d is kept: %t, want %t", i, standby[c], want)
			}
		}
	})
}

func TestReachabilityCheckTakesOneRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		a, b := w.pair(t, nil)
		start := time.Now()
		if err := a.CheckReachable(t.Context(), b.Addr()); err != nil {
			t.Error(err)
		}
		if took := time.Since(start); took != 2*oneWay {
			t.Errorf("took %v", took)
		}
		w.cut.Store(true)
		start = time.Now()
		if err := a.CheckReachable(t.Context(), b.Addr()); err == nil || time.Since(start) != 3*time.Second {
			t.Errorf("unreachable: %v after %v", err, time.Since(start))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := a.CheckReachable(ctx, netip.MustParseAddrPort("10.0.0.9:1")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("canceled: %v", err)
		}
	})
}

// A joining node cannot hold its connection slot by keeping a stream open.
func TestJoinConnectionIsClosedAfterTimeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		configB := w.config(nil)
		joiner := w.net.NewEndpoint(&net.UDPAddr{IP: net.IPv4(10, 0, 0, 99).To4(), Port: 1}, simnet.NodeBiDiLinkSettings{Latency: oneWay})
		defer w.net.Close()
		b, _ := w.mesh.node("b", func(c *Config) {
			configB(c)
			c.Join = http.HandlerFunc(stallUntilDone)
		})
		c, err := DialFromSocket(t.Context(), joiner, nil, b.Addr().String(), identity.JoinClientTLS(ALPNJoin, func(*x509.Certificate) error { return nil }))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		start := time.Now()
		resp, err := c.RoundTrip(request(t, "GET", "http://b/", ""))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadAll(resp.Body); err == nil {
			t.Error("no error")
		}
		if took := time.Since(start); took > maxJoinDuration+10*time.Second {
			t.Errorf("stayed for %v", took)
		}
	})
}
