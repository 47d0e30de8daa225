package placement

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

// splitWorld is rolloutWorld with "old" as the live revision and "new" as the candidate of a split.
func splitWorld(text string) (map[perigee.NodeID]*perigee.Peer, *perigee.Function) {
	nodes, fn := rolloutWorld(text)
	fn.Split = &perigee.Split{SplitSettings: perigee.SplitSettings{Percent: 10, MaxErrors: 5}, Candidate: fn.Live}
	fn.Live, fn.Kept = fn.Kept[0], nil
	return nodes, fn
}

func splitOf(fn *perigee.Function, nodes map[perigee.NodeID]*perigee.Peer) *Split {
	v := &perigee.View{Desired: &perigee.Desired{Regions: perigee.BuiltinRegions()}, Observed: &perigee.Observed{Nodes: nodes}}
	return NewRollouts(v).SplitOf(fn, Plan{Replicas: []perigee.NodeID{"fra-1", "ams-1"}})
}

func TestTrafficSplitRunsOnlyAfterCanaryPasses(t *testing.T) {
	for _, c := range []struct {
		nodes   string
		want    SplitState
		mention string
	}{
		{"fra-1:trying ams-1:held", SplitStarting, "canary trial on fra-1"},
		{"fra-1:passed ams-1:held", SplitRunning, "new gets 10% of clients"},
		{"fra-1:passed* ams-1", SplitPaused, "no running node has the code"},
		{"fra-1:passed ams-1:passed wdc-1:absent*", SplitRunning, ""},
		{"fra-1:passed ams-1:passed wdc-1:failed", SplitRolledBack, "on wdc-1"}, // a gateway outside the placement may decide
		{"fra-1:passed ams-1:failed* wdc-1", SplitRolledBack, "on ams-1"},
	} {
		nodes, fn := splitWorld(c.nodes)
		if s := splitOf(fn, nodes); s.State != c.want || !strings.Contains(s.Text(), c.mention) {
			t.Errorf("%s: got %s (%s), want %s with %q", c.nodes, s.State, s.Text(), c.want, c.mention)
		}
	}
}

func splitCounts(liveErrors, liveRequests, errors, requests uint64) perigee.SplitCounts {
	return perigee.SplitCounts{
		Live:      perigee.RequestCounts{Requests: liveRequests, Errors: liveErrors},
		Candidate: perigee.RequestCounts{Requests: requests, Errors: errors},
	}
}

func TestSplitRollsBackOnlyOnSignificantErrors(t *testing.T) {
	for name, c := range map[string]struct {
		fra, ams perigee.SplitReport
		regions  []string
		want     bool
	}{
		"every request fails":            {fra: perigee.SplitReport{SinceChange: splitCounts(0, 17, 5, 5)}, want: true},
		"too few errors":                 {fra: perigee.SplitReport{SinceChange: splitCounts(0, 1000, 4, 4)}},
		"within the threshold":           {fra: perigee.SplitReport{SinceChange: splitCounts(0, 1e6, 4900, 1e5)}},
		"above the threshold":            {fra: perigee.SplitReport{SinceChange: splitCounts(0, 1e6, 5100, 1e5)}, want: true},
		"both fail":                      {fra: perigee.SplitReport{SinceChange: splitCounts(900, 900, 100, 100)}},
		"could be chance":                {fra: perigee.SplitReport{SinceChange: splitCounts(30, 100, 6, 10)}},
		"all clients on candidate":       {fra: perigee.SplitReport{SinceChange: splitCounts(0, 0, 100, 100)}, want: true},
		"summed over gateways":           {fra: perigee.SplitReport{SinceChange: splitCounts(0, 30, 3, 3)}, ams: perigee.SplitReport{SinceChange: splitCounts(0, 30, 3, 3)}, want: true},
		"a late failure":                 {fra: perigee.SplitReport{SinceChange: splitCounts(0, 1e7, 50, 1e6), Recent: splitCounts(0, 500, 50, 50)}, want: true},
		"an outage after the share rose": {fra: perigee.SplitReport{Total: splitCounts(500, 10400, 500, 600), SinceChange: splitCounts(500, 500, 500, 500)}},
		"an outage in the region": {
			fra: perigee.SplitReport{SinceChange: splitCounts(90, 90, 10, 10)}, ams: perigee.SplitReport{SinceChange: splitCounts(0, 1e4, 0, 0)}, regions: []string{"fra"},
		},
		"a whole region on the candidate": {
			fra: perigee.SplitReport{SinceChange: splitCounts(0, 0, 10, 20)}, ams: perigee.SplitReport{SinceChange: splitCounts(0, 1e4, 0, 0)}, regions: []string{"fra"}, want: true,
		},
	} {
		nodes, fn := splitWorld("fra-1:passed ams-1:passed")
		fn.Split.Regions, c.fra.Phase, c.ams.Phase = c.regions, fn.Head.Short(), fn.Head.Short()
		nodes["fra-1"].Splits = map[perigee.RevisionID]perigee.SplitReport{"new": c.fra}
		nodes["ams-1"].Splits = map[perigee.RevisionID]perigee.SplitReport{"new": c.ams}
		if got := splitOf(fn, nodes).ExcessErrors(); (got != "") != c.want {
			t.Errorf("%s: got the verdict %q, want a rollback: %v", name, got, c.want)
		}
	}
}

// TestEqualErrorRatesRarelyRollBack judges simulated splits after every request, which is more often than nodes do.
func TestEqualErrorRatesRarelyRollBack(t *testing.T) {
	rng, rollbacks := rand.New(rand.NewPCG(1, 2)), 0
	const splits = 900
	for i := range splits {
		rate, share := []float64{0.02, 0.2, 0.5}[i%3], []float64{0.01, 0.1, 0.5}[i/3%3]
		s := &Split{SplitSettings: perigee.SplitSettings{MaxErrors: perigee.DefaultSplitMaxErrors}}
		for range 2000 {
			side := &s.comparisons[0].Live
			if rng.Float64() < share {
				side = &s.comparisons[0].Candidate
			}
			if side.Requests++; rng.Float64() < rate {
				side.Errors++
			}
			if s.ExcessErrors() != "" {
				rollbacks++
				break
			}
		}
	}
	t.Logf("%d of %d splits were rolled back", rollbacks, splits)
	if rollbacks > splits/100 {
		t.Errorf("%d of %d splits with equal error rates were rolled back", rollbacks, splits)
	}
}

// TestTrafficSplitSelectsSameClientsAcrossReleases guards the hash, on which gateways of different releases must agree.
func TestTrafficSplitSelectsSameClientsAcrossReleases(t *testing.T) {
	s, got := &Split{Candidate: "3f9a1b2c4d5e", SplitSettings: perigee.SplitSettings{Percent: 50}}, ""
	for _, client := range "abcdefghijklmnop" {
		if s.Selects(string(client)) {
			got += string(client)
		}
	}
	if want := "acfhiklnop"; got != want {
		t.Errorf("selected the clients %q, want %q", got, want)
	}
}

func TestSplitIsProtectedAtHighShares(t *testing.T) {
	for name, c := range map[string]struct {
		percent      float64
		total, since perigee.SplitCounts
		want         bool
	}{
		"raised to 100":           {100, splitCounts(0, 36, 60, 124), splitCounts(0, 0, 60, 120), true},
		"started at 100":          {100, splitCounts(0, 0, 30, 200), splitCounts(0, 0, 30, 200), true},
		"raised to 99":            {99, splitCounts(0, 500, 60, 170), splitCounts(0, 1, 60, 120), true},
		"as bad as before":        {100, splitCounts(200, 400, 60, 120), splitCounts(0, 0, 60, 120), false},
		"within the threshold":    {100, splitCounts(0, 400, 40, 1000), splitCounts(0, 0, 40, 1000), false},
		"an outage of both at 95": {95, splitCounts(3, 900, 60, 160), splitCounts(3, 3, 60, 60), false},
	} {
		s := &Split{SplitSettings: perigee.SplitSettings{Percent: c.percent, MaxErrors: 5}, Total: c.total}
		s.comparisons[0] = c.since
		if got := s.ExcessErrors(); (got != "") != c.want {
			t.Errorf("%s: got the verdict %q, want a rollback: %v", name, got, c.want)
		}
	}
}
