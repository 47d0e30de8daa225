package routeprofile

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// clientPatience is shorter than the timeout of a dial.
const clientPatience = 8 * time.Second

func (w *world) shop() *perigee.Function { return w.currentView().Desired.Functions["shop"] }

// chosen returns the first of some replicas that the gateway in Sydney does not avoid for a page, or else the first.
func (w *world) chosen(path string, replicas ...perigee.NodeID) perigee.NodeID {
	cost := w.services[syd].RouteCost(w.shop(), http.MethodGet, path, inSydney)
	return replicas[max(0, slices.IndexFunc(replicas, func(id perigee.NodeID) bool { return !cost.Avoids(id) }))]
}

// visit requests a page with one query from Sydney, and reports whether it was served.
func (w *world) visit(path string, replicas ...perigee.NodeID) bool {
	id := w.chosen(path, replicas...)
	s, r := w.services[id], request(http.MethodGet, path, "syd", nil)
	took, err := w.handshake(id)
	if err == nil {
		r.Steps = map[string]int{database: 1}
		s.Record("shop", r, map[string]time.Duration{database: took})
		return true
	}

	time.Sleep(clientPatience)
	r.Partial = true
	s.NoteFailures(w.shop(), &r, []string{database}, true)
	s.Record("shop", r, nil)
	return false
}

// failedVisits begins visits at regular intervals. A path may contain %c, for a letter that differs each time.
func (w *world) failedVisits(n int, interval time.Duration, path string, replicas ...perigee.NodeID) (failed int) {
	for i := range n {
		next := time.Now().Add(interval)
		if !w.visit(strings.ReplaceAll(path, "%c", string(rune('a'+i))), replicas...) {
			failed++
		}
		time.Sleep(time.Until(next))
	}
	return failed
}

// expectBlocks compares what all nodes together report.
func (w *world) expectBlocks(want string) {
	w.t.Helper()
	synctest.Wait()
	var got string
	for _, s := range w.services {
		for _, b := range s.Blocks() {
			got += fmt.Sprint(b.Function, " ", b.Host, " ", b.Nodes, " ", b.Reaching)
		}
	}
	if got != want {
		w.t.Errorf("the blocks are %q, want %q", got, want)
	}
}

const sydneyIsBlocked = "shop db.example.com:5432 [syd-1] fra-1"

func (w *world) closeFirewall(id perigee.NodeID) { w.locked(func() { w.blocked, w.drops = id, true }) }

func TestFirewallFailsOneVisitAtMost(t *testing.T) {
	for interval, visits := range map[time.Duration]int{30 * time.Second: 20, time.Minute: 6, 70 * time.Second: 6, dormantAfter + time.Minute: 3} {
		for _, path := range []string{"/orders", "/products/%c"} {
			simulate(t, perigee.Policy{}, func(w *world) {
				w.closeFirewall(syd)
				if failed := w.failedVisits(visits, interval, path, syd, fra); failed != 1 {
					w.t.Errorf("%d visits to %s failed at intervals of %v, want only the first", failed, path, interval)
				}
				w.expectBlocks(sydneyIsBlocked)
			})
		}
	}
}

func TestNodeIsCheckedBeforeItGetsAReplica(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.closeFirewall(syd)
		if failed := w.failedVisits(3, 30*time.Second, "/orders", fra) + w.failedVisits(17, 30*time.Second, "/orders", syd, fra); failed > 0 {
			w.t.Errorf("%d visits failed", failed)
		}
		w.expectBlocks(sydneyIsBlocked)
	})
}

func TestOnlyRoutesThatCallTheHostAvoidTheNode(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.closeFirewall(syd)
		for range 3 {
			w.services[syd].Record("shop", request(http.MethodGet, "/about", "syd", nil), nil)
		}
		w.failedVisits(3, 30*time.Second, "/orders", syd, fra)
		for path, want := range map[string]perigee.NodeID{"/orders": fra, "/about": syd, "/new.css": syd} {
			if got := w.chosen(path, syd, fra); got != want {
				w.t.Errorf("%s runs on %s, want %s", path, got, want)
			}
		}
	})
}

func TestNewRoutesAvoidTheNodeUntilTheyAreKnownNotToCallTheHost(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.closeFirewall(syd)
		w.failedVisits(3, 30*time.Second, "/orders", syd, fra)
		for _, path := range []string{"/", "/cart", "/products/1", "/products/1/reviews"} {
			if w.failedVisits(1, 30*time.Second, path, syd, fra) > 0 {
				t.Errorf("the first visit to %s failed", path)
			}
		}

		for range 3 {
			w.services[fra].Record("shop", request(http.MethodGet, "/help/terms/en/print", "syd", nil), nil)
		}
		time.Sleep(idleInterval)
		if got := w.chosen("/help/terms/en/print", syd, fra); got != syd {
			t.Errorf("a page without calls still runs on %s", got)
		}
	})
}

func TestRouteThatRarelyCallsTheHostAvoidsTheNode(t *testing.T) {
	for _, usualSteps := range []map[string]int{nil, {placement.OwnState: 1}} {
		simulate(t, perigee.Policy{}, func(w *world) {
			w.closeFirewall(syd)
			failed := 0
			for range 15 {
				for range 50 {
					w.services[w.chosen("/orders", syd, fra)].Record("shop", request(http.MethodGet, "/orders", "syd", usualSteps), nil)
				}
				failed += w.failedVisits(1, 30*time.Second, "/orders", syd, fra)
			}
			if failed > 1 {
				t.Errorf("%d visits failed among requests with the steps %v", failed, usualSteps)
			}
			w.expectBlocks(sydneyIsBlocked)
		})
	}
}

func TestNewClassOfARouteThatCallsTheHostAvoidsTheNode(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.closeFirewall(syd)
		for range 10 {
			signedIn := request(http.MethodGet, "/home", "fra", map[string]int{database: 3})
			signedIn.Class.Credentials = true
			w.services[fra].Record("shop", signedIn, map[string]time.Duration{database: time.Millisecond})
			w.services[syd].Record("shop", request(http.MethodGet, "/home", "syd", nil), nil)
			time.Sleep(5 * time.Second)
		}
		w.expectBlocks(sydneyIsBlocked)

		for _, class := range []placement.RouteClass{inSydney, {Host: inSydney.Host, From: "syd", Credentials: true}} {
			if got := w.services[syd].RouteCost(w.shop(), http.MethodGet, "/home", class).Avoids(syd); got != class.Credentials {
				t.Errorf("%+v: avoids the node = %t", class, got)
			}
		}
	})
}

func TestGatewayKnowsOfABlockBeforeItsFirstVisitor(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.closeFirewall(syd)
		w.failedVisits(3, 30*time.Second, "/orders", syd, fra)
		time.Sleep(time.Hour)
		if !w.services[wdc].RouteCost(w.shop(), http.MethodGet, "/orders", placement.RouteClass{From: "wdc"}).Avoids(syd) {
			t.Error("it does not avoid the node")
		}
	})
}

func TestBlockEndsWithoutAVisitorWhenTheFirewallOpens(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.closeFirewall(syd)
		w.failedVisits(5, time.Minute, "/orders", syd, fra)
		time.Sleep(3 * time.Minute)
		w.closeFirewall("")
		time.Sleep(maxRetryInterval + minProbeInterval)
		w.expectBlocks("")
		time.Sleep(idleInterval)
		if got := w.chosen("/orders", syd, fra); got != syd {
			w.t.Errorf("the page still runs on %s", got)
		}

		var before int
		time.Sleep(time.Minute)
		w.locked(func() { before = w.probes[fra] + w.probes[wdc] + w.probes[syd] })
		w.failedVisits(20, time.Minute, "/orders", syd, fra)
		w.locked(func() {
			if after := w.probes[fra] + w.probes[wdc] + w.probes[syd]; after > before {
				w.t.Errorf("%d more probes after the recovery", after-before)
			}
		})
	})
}

func TestFirewallThatDropsAnOpenConnectionIsNoticed(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.failedVisits(5, 30*time.Second, "/orders", syd, fra)
		w.closeFirewall(syd)
		hung := request(http.MethodGet, "/orders", "syd", nil)
		w.services[syd].NoteFailures(w.shop(), &hung, nil, true)
		time.Sleep(30*time.Second - clientPatience)
		if !w.visit("/orders", syd, fra) {
			w.t.Error("the next visit failed too")
		}
	})
}

func TestHostThatIsDownBlocksNoNode(t *testing.T) {
	for _, drops := range []bool{false, true} {
		simulate(t, perigee.Policy{}, func(w *world) {
			for _, down := range []bool{false, true, false} {
				w.locked(func() { w.down, w.drops = down, drops })
				for range 60 {
					w.visit("/orders", syd, fra)
					time.Sleep(time.Second)
					w.expectBlocks("")
				}
			}
		})
	}
}

func TestBlockOutlastsAnOutageAndARestart(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.closeFirewall(syd)
		w.failedVisits(5, 30*time.Second, "/orders", syd, fra)
		w.locked(func() { w.down = true })
		w.failedVisits(5, 30*time.Second, "/orders", syd, fra)
		w.expectBlocks("")

		w.locked(func() { w.down = false })
		time.Sleep(2 * time.Minute)
		failed := w.failedVisits(2, 30*time.Second, "/orders", syd, fra)
		w.stop()
		w.start()
		if failed += w.failedVisits(5, 30*time.Second, "/orders", syd, fra); failed > 0 {
			w.t.Errorf("%d visits failed", failed)
		}
		w.expectBlocks(sydneyIsBlocked)
	})
}

func TestNodesOfOneRegionAreCompared(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.changeNode(wdc, func(n *perigee.Peer) { n.Draining = true }) // it cannot probe
		w.changeNode(fra, func(n *perigee.Peer) { n.Region = "syd" })
		w.closeFirewall(syd)
		if failed := w.failedVisits(5, 30*time.Second, "/orders", syd, fra); failed > 1 {
			w.t.Errorf("%d visits failed", failed)
		}
	})
}

func TestGatewayOutsideResidencyAvoidsBlockedNodeWithoutNames(t *testing.T) {
	simulate(t, perigee.Policy{Residency: []string{"fra", "wdc"}}, func(w *world) {
		w.closeFirewall(wdc)
		if failed := w.failedVisits(10, 30*time.Second, "/orders", wdc, fra); failed > 1 {
			w.t.Errorf("%d visits failed", failed)
		}
		w.locked(func() {
			if text := w.received[syd]; w.probes[syd] > 0 || strings.Contains(text, "orders") || strings.Contains(text, "example") {
				w.t.Errorf("it probed %d times, and received %.300s", w.probes[syd], text)
			}
		})
	})
}

func TestFailureOfAHostThatIsNotListedByNameIsIgnored(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		const chosenByClient = "host:other.example.com:443"
		r := request(http.MethodGet, "/preview", "syd", nil)
		w.services[syd].NoteFailures(w.shop(), &r, []string{chosenByClient, placement.OwnState}, true)
		w.services[fra].answerReports(syd, map[string]report{"shop": {Suspects: []string{chosenByClient}}})
		time.Sleep(time.Minute)
		w.locked(func() {
			if len(r.Steps) > 0 || len(w.probes) > 0 {
				w.t.Errorf("the request has the steps %v, and caused the probes %v", r.Steps, w.probes)
			}
		})
	})
}
