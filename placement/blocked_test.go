package placement

import (
	"fmt"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
)

// blockedShop is a shopProfile whose database admits no connection from some nodes.
func blockedShop(distances map[perigee.NodeID]int, blocked []perigee.NodeID, trips ...RoundTrips) *Profile {
	for _, id := range blocked {
		distances[id] = -1
	}
	p := shopProfile(distances, trips...)
	p.Blocked = map[string][]perigee.NodeID{database: blocked}
	return p
}

func TestBlockedNodeRanksLastWithinTheHardRules(t *testing.T) {
	sydney, notFrankfurt := []perigee.NodeID{"syd-1"}, []perigee.NodeID{"syd-1", "wdc-1"}
	for name, tt := range map[string]struct {
		policy  perigee.Policy
		blocked []perigee.NodeID
		absent  perigee.NodeID
		want    string
	}{
		"one query":    {blocked: sydney, want: "wdc-1 healthier"},
		"all replicas": {blocked: notFrankfurt, absent: "fra-1", want: "fra-1 healthier"},
		"prefer":       {policy: perigee.Policy{Prefer: []string{"syd"}}, blocked: sydney, want: "wdc-1 healthier"},
		"forbid":       {policy: perigee.Policy{Forbid: []string{"fra"}}, blocked: notFrankfurt, want: "syd-1 local-warm"},
		"callers": {
			policy:  perigee.Policy{Callers: []perigee.CallerRule{{From: []string{"syd"}, Run: []string{"syd"}}}},
			blocked: sydney, want: "syd-1 only-allowed",
		},
	} {
		v, fn := shopCluster(t, tt.policy)
		if tt.absent != "" {
			v.Observed.Nodes[tt.absent].Revisions = nil
		}
		named := blockedShop(databaseInFrankfurt(), tt.blocked, queries(1, database))
		for _, p := range []*Profile{named, named.Anonymous()} {
			costs := p.Costs(fn, v)
			fact := func(id perigee.NodeID) Fact { return Fact{Blocked: costs[1].Avoids(id)} }
			best := Route(Demand{Function: fn, Entry: "syd-1"}, v, fact, noon, 0).Candidates[0]
			if got := fmt.Sprint(best.Node, " ", best.Reason); got != tt.want || costs[0].AvoidsAny() {
				t.Errorf("%s: the checkout runs on %s, want %s; the page avoids a node: %v", name, got, tt.want, costs[0].AvoidsAny())
			}
			if got := p.Explain(fn, v)[1].Runs; got != best.Region {
				t.Errorf("%s: the explanation names %s", name, got)
			}
		}
	}
}

func TestReplicaIsAddedWhereTheHostCanBeReached(t *testing.T) {
	for _, reaching := range []perigee.NodeID{"fra-1", "wdc-1"} { // one of them is no replica otherwise
		v, fn := shopCluster(t, perigee.Policy{})
		blocked := slices.DeleteFunc([]perigee.NodeID{"fra-1", "syd-1", "wdc-1"}, func(id perigee.NodeID) bool { return id == reaching })
		p := blockedShop(databaseInFrankfurt(), blocked, queries(1, database))
		fleet := NewFleet(v).WithProfiles(func(string) *Profile { return p })
		for _, n := range v.Observed.Nodes { // only the coordinator has a result
			n.Optional = NewScaler(n.ID).Step(v, fleet, noon)
		}
		if replicas := NewFleet(v).Plan(fn).Replicas; !slices.Contains(replicas, reaching) || !slices.Contains(replicas, "syd-1") {
			t.Errorf("the replicas are %v, want %s for the checkout and syd-1 for the page", replicas, reaching)
		}
	}
}

func TestBlockDrawsThePrimaryNowhere(t *testing.T) {
	v, fn := shopCluster(t, perigee.Policy{})
	fn.Live.Manifest.State = map[string]perigee.Bucket{"orders": {}}
	inSydney := map[perigee.NodeID]int{"fra-1": 250, "wdc-1": 210}
	for want, distances := range map[perigee.Region]map[perigee.NodeID]int{"syd": inSydney, "fra": databaseInFrankfurt()} {
		p := blockedShop(distances, []perigee.NodeID{"syd-1"}, queries(5, database), queries(2, OwnState))
		if got := p.Anchors(fn, v)[1]["syd"]; got != want {
			t.Errorf("the anchor is %q, want %q, where the database is", got, want)
		}
	}

	for _, want := range []perigee.Region{"syd", "fra"} {
		v, fn := shopCluster(t, perigee.Policy{Prefer: []string{string(want)}})
		cost := blockedShop(databaseInFrankfurt(), []perigee.NodeID{"syd-1"}, queries(1, database)).Costs(fn, v)[1]
		if got := cost.RegionIfUnblocked(fn, v, "syd", v.Observed.Nodes["fra-1"].NodeClaims); got != want {
			t.Errorf("the request counts for %s, want the preferred %s", got, want)
		}
	}
}
