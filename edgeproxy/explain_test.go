package edgeproxy

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// In random clusters, the node and reason in a receipt must belong to a candidate that the explanation gives a non-zero
// probability.
func TestReceiptNamesNodeAndReasonThatExplainPredicts(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	regions := []string{"fra", "ams", "lhr", "wdc", "sjc", "syd", "nrt"}
	places := append([]string{"eu", "na", "node:fra-1"}, regions...)
	some := func() []string { return []string{places[rng.IntN(len(places))]} }
	served, second, refused := 0, 0, 0
	for world := range 300 {
		h := newHops()
		var nodes []string
		for _, r := range regions {
			nodes = append(nodes, r+"-1"+[]string{"", "", ":cold", ":absent"}[rng.IntN(4)])
			h.on(perigee.NodeID(r+"-1"), answers(r))
		}
		w := newWorld(nodes...)
		var policy perigee.Policy
		switch rng.IntN(6) {
		case 0:
			policy.Pin = some()
		case 1:
			policy.Forbid = some()
		case 2:
			policy.Prefer = some()
		case 3:
			policy.Callers = []perigee.CallerRule{{From: []string{"eu"}, Run: some()}}
		}
		w.change(func(m *perigee.Manifest) { m.Placement = policy })
		entry := regions[rng.IntN(len(regions))]
		p := newProxy(t, w, entry+"-1", failing(nil), h)
		for range 5 {
			fn := w.view.Load().Desired.Functions["hello"]
			wish, target := SteeringOptions{}, "/"
			if rng.IntN(4) == 0 {
				wish.Prefer = regions[rng.IntN(len(regions))]
				target = "/?perigee-prefer=" + wish.Prefer
			}
			e, err := p.ExplainHTTP(fn, "", wish, request("GET", "/", nil))
			if err != nil {
				t.Fatal(err)
			}
			rec, _ := send(p, request("GET", target, nil))
			rc := receiptOf(t, rec.Header())
			if e.Refusal != nil {
				refused++
				if rec.Code != e.Refusal.Status || rc.Reason != ReasonRefused {
					t.Errorf("world %d from %s: %d, explained %d: %s", world, entry, rec.Code, e.Refusal.Status, e.Refusal.Detail)
				}
				continue
			}
			served++
			at := slices.IndexFunc(e.Candidates, func(c placement.Ranked) bool { return c.Node == rc.Node })
			if at < 0 || e.Candidates[at].Score.Chance <= 0 || string(e.Candidates[at].Reason) != rc.Reason {
				t.Errorf("world %d from %s with %+v: receipt %s %s, explained %s", world, entry, policy, rc.Node, rc.Reason, fmt.Sprint(e.Candidates))
			}
			if at > 0 {
				second++
			}
		}
	}
	t.Logf("%d served, %d of them by another than the best, %d refused", served, second, refused)
	if served == 0 || second == 0 || refused == 0 {
		t.Error("the worlds are too much alike: the test tests too little")
	}
}

// sendAsExplained explains a request and then sends it. Unless it becomes a probe, the two must agree.
func sendAsExplained(t *testing.T, p *Proxy, r *http.Request) (placement.RouteReport, Receipt) {
	t.Helper()
	e, err := p.ExplainHTTP(p.cfg.View().Desired.Functions["hello"], "", SteeringOptions{}, r)
	if err != nil {
		t.Fatal(err)
	}
	rec, _ := send(p, r)
	rc := receiptOf(t, rec.Header())
	agrees := func(c placement.Ranked) bool {
		return c.Node == rc.Node && c.Score.Chance > 0 && string(c.Reason) == rc.Reason
	}
	if rc.Reason != string(placement.ReasonProbe) && !slices.ContainsFunc(e.Candidates, agrees) {
		t.Fatalf("%s ran on %s (%s), explained %+v", r.URL, rc.Node, rc.Reason, e.Candidates)
	}
	return e, rc
}

func TestExplainFollowsAComparisonAndTheEjectionOfOneRoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		local := newLocal(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/" {
				w.WriteHeader(500)
			}
		})
		w := newWorld("fra-1", "wdc-1")
		p := newProxy(t, w, "fra-1", local, newHops().on("wdc-1", answers("wdc")), withoutLog)
		for i := range 400 {
			if i == 3 {
				e, _ := p.ExplainHTTP(w.view.Load().Desired.Functions["hello"], "", SteeringOptions{}, request("GET", "/invoice/0", nil))
				equal(t, "likeliest node in the comparison", e.Candidates[0].Node, "wdc-1")
				equal(t, "its share", e.Candidates[0].Score.Chance, 7.0/8)
				equal(t, "notes", len(e.Notes), 2)
			}
			sendAsExplained(t, p, request("GET", fmt.Sprint("/invoice/", i), nil))
			_, primary := sendAsExplained(t, p, request("GET", "/", nil))
			equal(t, "node of the home page", primary.Node, "fra-1")
			time.Sleep(100 * time.Millisecond)
		}
		equal(t, "ejected replicas", len(p.Ejected()), 1)
	})
}

func TestExplainFollowsARememberedReplayWhileItsTargetExists(t *testing.T) {
	w := newWorld("fra-1", "wdc-1")
	local := newLocal(func(rw http.ResponseWriter, _ *http.Request) {
		if len(w.view.Load().Observed.Nodes) == 2 {
			rw.Header().Set(headerReplay, "region=wdc")
			rw.Header().Set(headerReplayCache, "/*; max-age=3600")
		}
		rw.WriteHeader(204)
	})
	p := newProxy(t, w, "fra-1", local, newHops().on("wdc-1", answers("wdc")), withoutLog)
	send(p, request("GET", "/", nil))
	_, rc := sendAsExplained(t, p, request("GET", "/orders", nil))
	equal(t, "node", rc.Node, "wdc-1")
	w.changeNode("wdc-1", nil)
	_, rc = sendAsExplained(t, p, request("GET", "/orders", nil))
	equal(t, "node without the target", rc.Node, "fra-1")
}
