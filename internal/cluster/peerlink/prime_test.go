package peerlink

import (
	"context"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// quickExpiry shortens the pauses that the tests have to simulate.
func quickExpiry(c *Config) { c.UnusedTimeout = 20 * time.Second }

// keepPrimed primes a link until the test ends.
func keepPrimed(t *testing.T, from *Link, to perigee.NodeID, forHops bool) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { from.KeepPrimed(ctx, to, forHops) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
}

// greet connects two nodes, as their gossip does.
func greet(t *testing.T, from *Link, to perigee.NodeID) {
	t.Helper()
	if _, err := from.getConn(t.Context(), from.poolFor(poolKey{proto: protoControl, node: to})); err != nil {
		t.Fatal(err)
	}
}

// expectWarm checks that echoing a photo takes neither a handshake nor slow start. It takes 11 one-way delays without priming.
func expectWarm(t *testing.T, when string, roundTrip func(*http.Request) (*http.Response, error)) {
	t.Helper()
	began := time.Now()
	resp, err := roundTrip(request(t, "POST", "http://f/", strings.Repeat("x", photoBytes)))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if n, err := io.Copy(io.Discard, resp.Body); err != nil || n != photoBytes {
		t.Fatalf("%s: got %d bytes: %v", when, n, err)
	}
	if took := time.Since(began); took > 5*oneWay {
		t.Errorf("%s: the request took %v", when, took)
	}
}

func TestPrimedConnectionIsWarmAfterAPauseARestartAndLosses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWAN(t)
		gateway, _ := w.start("a", quickExpiry)
		_, stop := w.start("b", quickExpiry)
		hop := func(r *http.Request) (*http.Response, error) { return gateway.RoundTripHop("b", r) }
		greet(t, gateway, "b")
		keepPrimed(t, gateway, "b", true)
		time.Sleep(time.Minute)
		expectWarm(t, "after a pause", hop)

		stop()
		restarted, _ := w.start("b", quickExpiry)
		greet(t, restarted, "a")
		time.Sleep(10 * time.Second)
		expectWarm(t, "after a restart", hop)

		// Some pings are lost for a while, and no request is sent.
		packets := 0
		w.locked(func() {
			w.drop = func(from perigee.NodeID, _ int) bool {
				if from == "a" {
					packets++
				}
				return from == "a" && packets%3 == 0
			}
		})
		time.Sleep(30 * time.Second)
		w.locked(func() { w.drop = nil })
		time.Sleep(15 * time.Second)
		expectWarm(t, "after lost pings", hop)
	})
}

// A replication stream borrows the primed lanes for each large write.
func TestPrimedLanesOutlastAQuietStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWAN(t)
		a, _ := w.start("a", quickExpiry)
		w.start("b", quickExpiry)
		greet(t, a, "b")
		c := a.conns.connsToNode("b")[0]
		if err := prime(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		time.Sleep(30 * time.Second)

		body, upload := io.Pipe()
		r := request(t, "POST", "http://f/stream", "")
		r.Body, r.ContentLength = body, -1
		resp, err := a.Control("b").RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		echoed, sink := io.Pipe()
		go io.Copy(sink, resp.Body) // only a reader sees the frames that concern lanes
		for _, when := range []string{"the first write", "a write after a pause"} {
			expectWarm(t, when, func(r *http.Request) (*http.Response, error) {
				go io.Copy(upload, r.Body)
				return &http.Response{Body: io.NopCloser(io.LimitReader(echoed, photoBytes))}, nil
			})
			time.Sleep(4 * quietLaneInterval)
		}

		expectWarm(t, "beside a quiet stream", a.Control("b").RoundTrip)
		if !c.lanes.hasPrimedLanes() {
			t.Error("a primed lane has closed")
		}
		upload.Close()
		resp.Body.Close()
	})
}

func TestPeerThatRefusesPrimingGetsNoPaddingAndFewAttempts(t *testing.T) {
	for name, exhaust := range map[string]func(*Link, *wan){
		"too much padding": func(b *Link, _ *wan) { b.inboundPrimings.SetBurst(0) },
		"too many connections": func(b *Link, w *wan) {
			other, _ := w.start("c")
			for range maxInboundPrimed {
				if _, err := other.dial(poolKey{proto: protoPeer, node: "b"}, 0); err != nil {
					w.t.Error(err)
				}
			}
			time.Sleep(time.Second)
			for _, c := range b.conns.connsToNode("c") {
				c.primed.Store(true)
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWAN(t)
			a, _ := w.start("a")
			b, _ := w.start("b")
			exhaust(b, w)
			greet(t, a, "b")
			keepPrimed(t, a, "b", true)

			dialed := map[*conn]bool{}
			for range 100 {
				time.Sleep(time.Second)
				for _, c := range a.conns.connsToNode("b") {
					dialed[c] = true
				}
			}
			for c := range dialed {
				if sent := c.quicConn.ConnectionStats().BytesSent; sent > initialWindow/2 {
					t.Errorf("%s: a connection has sent %d bytes", name, sent)
				}
			}
			if open := len(a.conns.connsToNode("b")); len(dialed) != 1+primeBurst || open != 1 {
				t.Errorf("%s: %d connections were dialed, and %d are open", name, len(dialed), open)
			}
		})
	}
}

func TestMinRTTIsThatOfThePathAfterABurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWAN(t)
		gateway, _ := w.start("a")
		w.start("b")
		if rtt, ok := gateway.MinRTT("b"); ok {
			t.Errorf("got %v without a connection", rtt)
		}

		greet(t, gateway, "b")
		if err := prime(t.Context(), gateway.conns.connsToNode("b")[0]); err != nil {
			t.Fatal(err)
		}
		if rtt, ok := gateway.MinRTT("b"); !ok || (rtt-2*oneWay).Abs() > 5*time.Millisecond {
			t.Errorf("got %v, %t, want %v", rtt, ok, 2*oneWay)
		}
	})
}

func TestPrimedConnectionIsReplacedWhenLossesHaveShrunkItsWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWAN(t)
		gateway, _ := w.start("a", quickExpiry)
		w.start("b", quickExpiry)
		greet(t, gateway, "b")
		keepPrimed(t, gateway, "b", true)
		time.Sleep(10 * time.Second)
		window := func() uint64 {
			c, err := gateway.getConn(t.Context(), gateway.poolFor(poolKey{proto: protoPeer, node: "b"}))
			if err != nil {
				return 0 // the losses can also end the connection
			}
			return c.quicConn.ConnectionStats().CongestionWindow
		}

		random := rand.New(rand.NewPCG(1, 2)) // a fixed cycle can hit only acknowledgements
		w.locked(func() {
			w.drop = func(from perigee.NodeID, _ int) bool { return from == "a" && random.IntN(3) == 0 }
		})
		for began := time.Now(); window() >= 2*initialWindow; time.Sleep(100 * time.Millisecond) {
			if time.Since(began) > time.Hour {
				t.Fatal("the losses have not shrunk the window")
			}
		}
		w.locked(func() { w.drop = nil })
		time.Sleep(15 * time.Second)
		if got := window(); got < 2*initialWindow {
			t.Errorf("the window has %d bytes, want at least %d", got, 2*initialWindow)
		}
	})
}
