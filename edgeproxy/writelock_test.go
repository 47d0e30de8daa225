package edgeproxy

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// withTransactions puts the primary on fra-1, and gives the route write transactions.
func withTransactions(w *world) func(*Config) {
	w.setPrimary("fra-1")
	p := placement.Profile{Routes: []placement.RouteProfile{{
		Name: "GET /", WriteLocks: 1, Trips: []placement.RoundTrips{{To: []string{placement.OwnState}, Count: 2}},
	}}}
	costs := p.Costs(w.view.Load().Desired.Functions["hello"], w.view.Load())
	return func(cfg *Config) {
		cfg.ClassCost = func(*perigee.Function, string, string, placement.RouteClass) *placement.RouteCost { return &costs[0] }
	}
}

func TestRouteWithWriteTransactionsStaysAtThePrimary(t *testing.T) {
	for name, tt := range map[string]struct {
		primary func(*http.Request) (*http.Response, perigee.Load, error)
		forbid  []string
		want    int
	}{
		"slow":       {primary: respondsAfter(2*time.Second, 200), want: 200},
		"overloaded": {primary: refuses("fra-1", perigee.RefusedOverloaded), want: 503},
		"forbidden":  {primary: respondsAfter(0, 200), forbid: []string{"fra"}, want: 204},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld("syd-1", "fra-1")
				w.change(func(m *perigee.Manifest) { m.Placement.Forbid = tt.forbid })
				local := localAfter(func(*http.Request) time.Duration { return time.Millisecond })
				p := newProxy(t, w, "syd-1", local, newHops().on("fra-1", tt.primary), withoutLog, withTransactions(w))
				if got := sendFor(p, 3*time.Minute, nil); len(got) != 1 || got[tt.want] == 0 {
					t.Errorf("statuses = %v, want only %d", got, tt.want)
				}
				report, _ := p.ExplainHTTP(w.view.Load().Desired.Functions["hello"], "", SteeringOptions{}, request("GET", "/", nil))
				equal(t, "explain names the primary", report.Candidates[0].Node == "fra-1", tt.forbid == nil)
				if tt.want == 200 {
					results := p.RouteResults("hello")
					equal(t, "measured at the primary", len(results) == 1 && results[0].Runs == "fra" && results[0].Median == 2*time.Second, true)
				}
			})
		})
	}
}

func TestWriteQueuesAtBusyPrimaryButPassesDeadOne(t *testing.T) {
	var queuesLocally bool
	local := newLocal(func(w http.ResponseWriter, _ *http.Request) { queuesLocally = w.(LastCandidate).Alone() })
	w := newWorld("syd-1", "fra-1", "lhr-1")

	send(newProxy(t, w, "fra-1", local, newHops(), withTransactions(w)), request("POST", "/", nil))
	equal(t, "the gateway is the primary, and queues", queuesLocally, true)

	var queuesRemotely, lostAcceptTimeout bool
	hops := newHops().on("lhr-1", answers("ok")).on("fra-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
		m, _ := parseHopMeta(r.Header)
		queuesRemotely = m.isLastCandidateNode
		return refuses("fra-1", perigee.RefusedUnreachable)(r)
	})
	p := newProxy(t, w, "syd-1", local, hops, withTransactions(w), func(c *Config) {
		c.WithPatience = func(ctx context.Context) context.Context {
			lostAcceptTimeout = true
			return ctx
		}
	})

	response, _ := send(p, request("POST", "/", nil))
	equal(t, "a remote primary is asked to queue", queuesRemotely, true)
	equal(t, "the gateway waits longer for a dead primary", lostAcceptTimeout, false)
	equal(t, "status after the failover", response.Code, http.StatusOK)
}
