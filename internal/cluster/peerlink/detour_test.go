package peerlink

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
)

const ms = time.Millisecond

// simulate runs a test on a wan, in fake time.
func simulate(t *testing.T, test func(*testing.T, *wan)) {
	synctest.Test(t, func(t *testing.T) { test(t, newWAN(t)) })
}

// triangle starts the nodes a, b and r, and breaks the path between a and b.
func (w *wan) triangle() (a, b, r *Link) {
	a, _ = w.start("a")
	b, _ = w.start("b")
	r, _ = w.start("r")
	w.cut("a", "b")
	return a, b, r
}

func counted(c Counter) float64 { return c.(*series).value() }

func TestTrafficUsesRelayUntilDirectPathRecovers(t *testing.T) {
	need.LongOrRace(t)
	for name, cut := range map[string]func(*wan){
		"both ways":  func(w *wan) { w.cut("syd", "fra") },
		"outbound":   func(w *wan) { w.cutOneWay("syd", "fra") },
		"return way": func(w *wan) { w.cutOneWay("fra", "syd") },
	} {
		for _, busy := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, busy=%v", name, busy), func(t *testing.T) {
				simulate(t, func(t *testing.T, w *wan) {
					w.setRTT("syd", "fra", 250*ms)
					w.setRTT("syd", "wdc", 214*ms)
					w.setRTT("wdc", "fra", 90*ms)
					syd, _ := w.start("syd")
					w.start("fra")
					w.start("wdc")
					w.expectPath(syd, "fra", "", 250*ms)
					time.Sleep(4 * time.Second)
					cut(w)
					limit := time.Now().Add(4 * time.Second)
					if !busy {
						time.Sleep(time.Until(limit))
					}
					stop := w.load(syd, "fra")
					time.Sleep(12 * time.Second)
					w.expectPath(syd, "fra", "wdc", 304*ms)
					if d := syd.Detours(); len(d) != 1 || d[0].Relay != "wdc" || d[0].BehindNAT || syd.TransportTo("fra") != "relay" {
						t.Errorf("detours %+v over %q", d, syd.TransportTo("fra"))
					}
					w.heal()
					time.Sleep(maxDirectRetryDelay + 2*time.Second)
					w.expectPath(syd, "fra", "", 250*ms)
					if failed := stop(); slices.ContainsFunc(failed, func(sent time.Time) bool { return !sent.Before(limit) }) {
						t.Errorf("requests failed after %v: %v", limit, failed)
					}
					if d := syd.Detours(); len(d) != 0 || syd.relays.behindNAT() {
						t.Errorf("after the recovery: detours %+v, behind NAT: %v", d, syd.relays.behindNAT())
					}
				})
			})
		}
	}
}

func TestFastestRelayIsChosenAndReplacedWhenItFails(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		for relay, rtts := range map[perigee.NodeID][2]time.Duration{"near-a": {10 * ms, 190 * ms}, "near-b": {150 * ms, 10 * ms}, "best": {60 * ms, 60 * ms}} {
			w.setRTT("a", relay, rtts[0])
			w.setRTT(relay, "b", rtts[1])
			w.start(relay)
		}
		a, _ := w.start("a")
		w.start("b")
		w.cut("a", "b")
		check := w.openEcho(a, "b")
		time.Sleep(3 * time.Second)
		w.expectPath(a, "b", "best", 120*ms)

		stop := w.load(a, "b")
		time.Sleep(time.Second)
		w.cut("best", "a", "b", "near-a", "near-b")
		time.Sleep(4 * time.Second)
		w.expectPath(a, "b", "near-b", 160*ms)
		if err := check(); err != nil {
			t.Errorf("an open request did not survive the change of relay: %v", err)
		}
		if failed := stop(); len(failed) > 0 {
			t.Errorf("%d requests failed", len(failed))
		}
	})
}

func TestRelayedRequestStaysOpenAfterDirectPathRecovers(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, _, _ := w.triangle()
		check := w.openEcho(a, "b")
		w.heal()
		time.Sleep(2 * legUnusedTimeout)
		w.expectPath(a, "b", "", 80*ms)
		if err := check(); err != nil {
			t.Error(err)
		}
	})
}

func TestOpenRequestContinuesThroughShortPathOutage(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, _, _ := w.triangle()
		w.heal()
		check := w.openEcho(a, "b")
		time.Sleep(10 * time.Second)
		w.cut("a", "b")
		time.Sleep(6 * time.Second)
		w.expectPath(a, "b", "r", 160*ms)
		w.heal()
		if err := check(); err != nil {
			t.Error(err)
		}
	})
}

func TestRequestToDeadPeerFailsWithinDialTimeout(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, _, _ := w.triangle()
		w.cut("r", "b")
		if took, _, err := w.post(a, "b"); err == nil || took != a.cfg.DialTimeout {
			t.Errorf("got %v after %v, want an error after %v", err, took, a.cfg.DialTimeout)
		}
		if d := a.Detours(); len(d) > 0 {
			t.Errorf("detours: %+v", d)
		}
	})
}

func TestPeerBackFromOutageIsReachedWithoutRelay(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, _, _ := w.triangle()
		w.heal()
		stop := w.load(a, "b")
		for outage := 700 * ms; outage < 6*time.Second; outage += 900 * ms {
			time.Sleep(3 * time.Second)
			w.cut("b", "a", "r")
			time.Sleep(outage)
			w.heal()
		}
		time.Sleep(3 * time.Second)
		stop()
		if n := counted(a.metrics.detours); n > 0 {
			t.Errorf("%v detours", n)
		}
	})
}

func TestControlCallsAndMembershipUseRelayWhenPathIsBroken(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, b, _ := w.triangle()
		for _, rt := range []http.RoundTripper{a.ControlAddr(b.Addr()), a.Control("b"), a.Bulk("b")} {
			resp, err := rt.RoundTrip(request(t, "POST", "http://b/", "hello"))
			if err != nil || readBody(t, resp) != "hello" {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		sent, got := bytes.Repeat([]byte{1}, relayedPacketSize), make([]byte, MaxPacket)
		for _, p := range [][2]*Link{{a, b}, {b, a}} {
			if err := p[0].WritePacket(sent, p[1].Addr()); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			n, from, err := p[1].ReadPacket(ctx, got)
			if cancel(); err != nil || from != p[0].Addr() || !bytes.Equal(got[:n], sent) {
				t.Errorf("packet from %v: %d bytes from %v, %v", p[0].Addr(), n, from, err)
			}
		}
	})
}

func TestLargeBodyArrivesIntactThroughRelay(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, _, r := w.triangle()
		body := make([]byte, 2<<20)
		_, _ = rand.NewChaCha8([32]byte{}).Read(body) // never fails
		req := request(t, "POST", "http://f/large", "")
		req.Body, req.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
		if _, got := hopOK(t, a, "b", req); got != string(body) {
			t.Errorf("got %d other bytes", len(got))
		}
		if !slices.ContainsFunc(a.conns.snapshot(), func(c *conn) bool { return c.proto == protoLane && c.relayed }) {
			t.Error("the body used no lane")
		}
		if r.Connected("a") || r.Connected("b") || counted(r.metrics.relayForwarded) < float64(2*len(body)/relayedPacketSize) {
			t.Errorf("the relay has shared connections, or forwarded only %v packets", counted(r.metrics.relayForwarded))
		}
	})
}

func TestRelayServesOnlyMembers(t *testing.T) {
	for _, stranger := range []perigee.NodeID{"a", "b"} {
		simulate(t, func(t *testing.T, w *wan) {
			a, _ := w.start("a")
			w.start("b")
			r, _ := w.start("r", func(c *Config) {
				c.Members = func() map[perigee.NodeID]bool {
					members := map[perigee.NodeID]bool{"a": true, "b": true}
					delete(members, stranger)
					return members
				}
			})
			w.cut("a", "b")
			if _, _, err := w.post(a, "b"); err == nil || counted(r.metrics.relayForwarded) > 0 || counted(r.metrics.relayRefused) == 0 {
				t.Errorf("without %s: %v, %v packets forwarded", stranger, err, counted(r.metrics.relayForwarded))
			}
		})
	}
}

func TestRevokedRelayIsNoLongerUsed(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, b, _ := w.triangle()
		w.setRTT("a", "spare", 200*ms)
		w.start("spare")
		w.expectPath(a, "b", "r", 160*ms)
		w.mesh.revoke("r")
		a.CloseUnauthorized()
		b.CloseUnauthorized()
		time.Sleep(time.Second)
		w.expectPath(a, "b", "spare", 280*ms)
	})
}

func TestNodeThatIsNotAMemberTakesNoPartInRelaying(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		w.setRTT("a", "old", 2*ms)
		old, _ := w.start("old", func(c *Config) { c.Members = nil })
		w.locked(func() { delete(w.members, "old") })
		a, _, _ := w.triangle()
		w.expectPath(a, "b", "r", 160*ms)
		w.expectPath(a, "old", "", 2*ms)
		w.expectPath(old, "b", "", 80*ms)
		w.cut("a", "old")
		time.Sleep(time.Minute)
		if _, _, err := w.post(a, "old"); err == nil || counted(a.metrics.detours) != 1 {
			t.Errorf("a request to the old node: %v, with %v detours", err, counted(a.metrics.detours))
		}
	})
}

func TestNodesBehindNATAreReachable(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		var public []*Link
		for i := range homeRelays + 2 {
			l, _ := w.start(perigee.NodeID(fmt.Sprint("public-", i)))
			public = append(public, l)
		}
		first, second := w.startBehindNAT("first"), w.startBehindNAT("second")
		time.Sleep(4 * time.Second)
		if _, _, err := w.post(public[0], "first"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(12 * time.Second)
		for _, l := range public { // without a third node, and without a delay for the first request
			if d := l.Detours(); l.TransportTo("first") != "reverse" || !d[0].BehindNAT {
				t.Fatalf("%v has the detours %+v", l.Addr(), d)
			}
		}
		w.expectPath(public[4], "first", "", 80*ms)
		w.expectPath(first, "public-4", "", 80*ms)
		if _, relay, err := w.post(second, "first"); err != nil || relay == "" {
			t.Errorf("between two nodes behind NAT: relay %q, %v", relay, err)
		}
	})
}

func TestRelayIsChosenAmongDestinationsDefaultRelaysAndNearbyNodes(t *testing.T) {
	d := &directory{running: map[perigee.NodeID]bool{}, byKey: map[nodeKey]perigee.NodeID{}}
	for i := range 100 {
		id := perigee.NodeID(fmt.Sprint("node-", i))
		d.running[id], d.byKey[keyOf(id)] = i != 7, id
	}
	homes := d.homesOf("node-0")
	near := homes[len(homes)-1]
	got := relayCandidates(d.homesOf("node-0"), func(id perigee.NodeID) (time.Duration, bool) { return ms, id == near })
	if len(got) != maxRelayCandidates || !slices.Equal(got[:homeRelays], homes[:homeRelays]) || !slices.Contains(got, near) {
		t.Errorf("candidates %v, with the homes %v and the near member %s", got, homes[:homeRelays], near)
	}
	if slices.Contains(homes, "node-0") || slices.Contains(homes, "node-7") {
		t.Errorf("the homes include the node itself, or one that is down: %v", homes)
	}
}

func TestNodeBehindNATIsReachedDirectlyInTwoNodeCluster(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		a, _ := w.start("a")
		w.startBehindNAT("b")
		w.expectPath(a, "b", "", 80*ms)
	})
}

func TestUpgradeWhileTrafficIsRelayedFailsNoRequest(t *testing.T) {
	for _, upgraded := range []perigee.NodeID{"b", "r"} {
		for _, nat := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, NAT=%v", upgraded, nat), func(t *testing.T) {
				simulate(t, func(t *testing.T, w *wan) {
					links, stops := map[perigee.NodeID]*Link{}, map[perigee.NodeID]func(){}
					for _, id := range []perigee.NodeID{"a", "b", "r"} {
						links[id], stops[id] = w.start(id)
					}
					w.locked(func() { w.hosts["b"].behindNAT = nat })
					w.cut("a", "b")
					check := w.openEcho(links["a"], "b")
					stop := w.load(links["a"], "b")
					time.Sleep(2 * time.Second)
					w.start(upgraded)
					links[upgraded].AnnounceHandover()
					time.Sleep(time.Second)
					if err := check(); err != nil {
						t.Errorf("a request that began before the upgrade: %v", err)
					}
					stops[upgraded]()
					time.Sleep(3 * time.Second)
					w.expectPath(links["a"], "b", "r", 160*ms)
					if failed := stop(); len(failed) > 0 {
						t.Errorf("%d requests failed", len(failed))
					}
				})
			})
		}
	}
}

func TestFairQueueIsBoundedAndServesSmallFlowsFirst(t *testing.T) {
	var q fairQueue
	for range 3 * maxQueuedPackets {
		q.push(1, queuedPacket{datagram: []byte("bulk")}, maxQueuedPackets)
	}
	if grew := q.push(2, queuedPacket{datagram: []byte("small")}, maxQueuedPackets); grew || q.length != maxQueuedPackets {
		t.Errorf("the queue has %d packets", q.length)
	}
	if first, second := q.pop(), q.pop(); string(first.datagram) != "small" && string(second.datagram) != "small" {
		t.Error("the small flow waits behind the large one")
	}
}

func TestRelayQueuesShareOneMemoryLimit(t *testing.T) {
	simulate(t, func(t *testing.T, w *wan) {
		const neighbors = 20
		l, _ := w.start("r")
		for i := range neighbors {
			id := perigee.NodeID(fmt.Sprint("silent-", i))
			w.mesh.setAddr(id, l.Addr())
			w.cutOneWay("r", "r") // the dials get no answer
			for range 2 * maxQueuedPackets {
				l.relays.send(id, id, processID{}, []byte{0x40})
			}
		}
		queued := func() int {
			synctest.Wait()
			l.relays.mu.Lock()
			defer l.relays.mu.Unlock()
			return l.relays.queued
		}
		if n := queued(); n < maxQueuedPacketsTotal-neighbors || n > maxQueuedPacketsTotal+neighbors*minQueuedPackets {
			t.Errorf("%d packets are queued", n)
		}
		if time.Sleep(2 * time.Second); queued() != 0 {
			t.Errorf("%d packets are left after the dials have failed", queued())
		}
	})
}

func FuzzDatagram(f *testing.F) {
	f.Add(pingMessage{datagramPong, flagHandedOver, processID{1}}.encode())
	f.Add(envelope{datagramForward, 7, processID{1}, processID{2}, []byte{0x40, 1, 2, 3, 4, 5, 6, 7, 8, 9}}.encode())
	f.Add(routeProbe{routeProbeRequest, flagRouteActive, time.Second}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, ok := decodePing(b); ok && !bytes.HasPrefix(b, m.encode()) {
			t.Errorf("ping %+v", m)
		}
		if p, ok := decodeRouteProbe(b); ok && !bytes.HasPrefix(b, p.encode()) {
			t.Errorf("probe %+v", p)
		}
		if e, ok := decodeEnvelope(b); ok && (!bytes.Equal(b, e.encode()) || flowOf(e.packet) >= flowsPerQueue) {
			t.Errorf("envelope %+v", e)
		}
		destinationProcess(b)
	})
}
