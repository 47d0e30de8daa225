package placement

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

const database = "host:db.example.com:5432"

// shopProfile has a page without data and a checkout, each with ten requests a second from Sydney. The distances to the
// database are in milliseconds, and negative if it is unreachable.
func shopProfile(distances map[perigee.NodeID]int, trips ...RoundTrips) *Profile {
	rates := map[perigee.Region]float64{"syd": 10}
	p := &Profile{
		Routes:    []RouteProfile{{Name: "GET /", Rates: rates}, {Name: "POST /checkout", Rates: rates, Trips: trips}},
		Distances: map[string]map[perigee.NodeID]time.Duration{database: {}},
	}
	for id, ms := range distances {
		p.Distances[database][id] = max(Unreachable, time.Duration(ms)*time.Millisecond)
	}
	return p
}

func queries(n float64, to ...string) RoundTrips { return RoundTrips{To: to, Count: n} }

func databaseInFrankfurt() map[perigee.NodeID]int {
	return map[perigee.NodeID]int{"fra-1": 1, "wdc-1": 91, "syd-1": 250}
}

// shopCluster has the function on three continents, its primary in Washington, and its clients in Sydney.
func shopCluster(t *testing.T, policy perigee.Policy) (*perigee.View, *perigee.Function) {
	v, fn := cluster(t, "fra-1 warm", "wdc-1 warm", "syd-1 warm"), function(policy)
	v.Desired.Functions = map[string]*perigee.Function{fn.Name: fn}
	v.Desired.Primaries = map[string][]*perigee.Primary{fn.Name: {{Node: "wdc-1"}}}
	v.Observed.Nodes["syd-1"].Traffic = map[string]perigee.Traffic{fn.Name: {Asked: 2000}}
	return v, fn
}

func TestRouteRunsWhereItsTotalTimeIsLowest(t *testing.T) {
	type distances = map[perigee.NodeID]int
	five, fra := queries(5, database), databaseInFrankfurt()
	for name, tt := range map[string]struct {
		policy  perigee.Policy
		profile *Profile
		want    string
	}{
		"five queries":          {profile: shopProfile(fra, five), want: "fra-1 near-data"},
		"one query":             {profile: shopProfile(distances{"fra-1": 1, "syd-1": 300}, queries(1, database)), want: "syd-1 local-warm"},
		"anycast":               {profile: shopProfile(distances{"fra-1": 1, "wdc-1": 2, "syd-1": 4}, five), want: "syd-1 local-warm"},
		"only Sydney measured":  {profile: shopProfile(distances{"syd-1": 250}, five), want: "syd-1 local-warm"},
		"firewall in Frankfurt": {profile: shopProfile(distances{"fra-1": -1, "wdc-1": 91, "syd-1": 250}, five), want: "wdc-1 near-data"},
		"database down":         {profile: shopProfile(distances{"fra-1": -1, "wdc-1": -1, "syd-1": -1}, five), want: "syd-1 local-warm"},
		"own state":             {profile: shopProfile(nil, queries(3, OwnState)), want: "wdc-1 near-data"},
		"more state":            {profile: shopProfile(fra, queries(2, database), queries(6, OwnState)), want: "wdc-1 near-data"},
		"near client":           {perigee.Policy{Near: perigee.NearClient}, shopProfile(fra, five), "syd-1 local-warm"},
		"forbid":                {perigee.Policy{Forbid: []string{"fra"}}, shopProfile(fra, five), "wdc-1 near-data"},
		"prefer":                {perigee.Policy{Prefer: []string{"syd"}}, shopProfile(fra, five), "syd-1 preferred-region"},
		"callers":               {perigee.Policy{Callers: []perigee.CallerRule{{From: []string{"syd"}, Run: []string{"syd"}}}}, shopProfile(fra, five), "syd-1 only-allowed"},
	} {
		v, fn := shopCluster(t, tt.policy)
		for _, p := range []*Profile{tt.profile, tt.profile.Anonymous()} {
			var page, checkout *RouteCost
			if costs := p.Costs(fn, v); costs != nil {
				page, checkout = &costs[0], &costs[1]
			}
			best := Route(Demand{Function: fn, Entry: "syd-1"}, v, func(id perigee.NodeID) Fact { return Fact{Target: checkout.On(id)} }, noon, 0).Candidates[0]
			if got := fmt.Sprint(best.Node, " ", best.Reason); got != tt.want || page.FollowsData() {
				t.Errorf("%s: the checkout runs on %s, want %s; the page follows data: %v", name, got, tt.want, page.FollowsData())
			}
		}
	}
}

func TestRouteFollowsPrimaryWithoutNewMeasurements(t *testing.T) {
	v, fn := shopCluster(t, perigee.Policy{})
	p := shopProfile(nil, queries(3, OwnState))
	p.Primary, p.Distances[OwnState] = "wdc-1", map[perigee.NodeID]time.Duration{"syd-1": 200 * time.Millisecond}
	if got := p.Costs(fn, v)[1].On("syd-1"); got != 600*time.Millisecond {
		t.Errorf("%v, want three times the measured distance", got)
	}
	v.Desired.Primaries[fn.Name][0].Node = "syd-1"
	if r := p.Explain(fn, v)[1]; r.Runs != "syd" || r.Saved != 0 {
		t.Errorf("after the move: %+v", r)
	}
}

func TestConcurrentCallsCostTheLongestRoundTrip(t *testing.T) {
	v, fn := shopCluster(t, perigee.Policy{})
	if got := shopProfile(databaseInFrankfurt(), queries(2, database, OwnState)).Costs(fn, v)[1].On("syd-1"); got != 500*time.Millisecond {
		t.Error(got)
	}
}

func TestCallerFollowsCalleeOnlyIfCalleeCannotFollowCaller(t *testing.T) {
	for name, tt := range map[string]struct {
		policy  perigee.Policy
		profile *Profile
		far     bool
	}{
		"free":      {},
		"pinned":    {policy: perigee.Policy{Pin: []string{"fra"}}, far: true},
		"preferred": {policy: perigee.Policy{Prefer: []string{"fra"}}, far: true},
		"with data": {profile: shopProfile(databaseInFrankfurt(), queries(2, database)), far: true},
	} {
		v, fn := shopCluster(t, tt.policy)
		if d := tt.profile.CallDistances(fn, v); d["fra-1"] != 0 || (d["syd-1"] > 200*time.Millisecond) != tt.far {
			t.Errorf("%s: %v", name, d)
		}
	}
}

func TestSettleIgnoresJitterButNotChanges(t *testing.T) {
	old := shopProfile(databaseInFrankfurt(), queries(1.2, database))
	p := shopProfile(map[perigee.NodeID]int{"fra-1": 4, "wdc-1": -1, "syd-1": 20}, queries(1.3, database))
	p.Settle(old)
	if d := p.Distances[database]; p.Routes[1].Sequential() || d["fra-1"] != time.Millisecond || d["wdc-1"] != Unreachable || d["syd-1"] != 20*time.Millisecond {
		t.Errorf("%+v", p)
	}
	p = shopProfile(nil, queries(1.5, database))
	if p.Settle(old); !p.Routes[1].Sequential() {
		t.Errorf("%+v", p)
	}
}

func TestPlannerPlacesReplicasForEachRoute(t *testing.T) {
	for name, tt := range map[string]struct {
		policy   perigee.Policy
		noPages  bool
		want, no perigee.NodeID
	}{
		"beside the data":    {want: "fra-1"},
		"beside the clients": {want: "syd-1"},
		"no useless replica": {noPages: true, want: "fra-1", no: "syd-1"},
		"forbid":             {policy: perigee.Policy{Forbid: []string{"fra"}}, want: "wdc-1", no: "fra-1"},
		"prefer":             {policy: perigee.Policy{Prefer: []string{"wdc"}}, want: "wdc-1", no: "fra-1"},
		"near client":        {policy: perigee.Policy{Near: perigee.NearClient}, want: "syd-1", no: "fra-1"},
	} {
		v, fn := shopCluster(t, tt.policy)
		for id, p := range cluster(t, "sao-1", "tok-1", "dal-1", "tor-1", "osa-1").Observed.Nodes {
			v.Observed.Nodes[id] = p
		}
		p := shopProfile(databaseInFrankfurt(), queries(5, database))
		if tt.noPages {
			p.Routes = p.Routes[1:]
		}
		fleet := NewFleet(v).WithProfiles(func(string) *Profile { return p.Anonymous() })
		var useful []perigee.NodeID
		coordinator := fleet.planner.scalingCoordinator(hashName(fn.Name))
		coordinator.Optional = NewScaler(coordinator.ID).Step(v, fleet, noon)
		for _, o := range coordinator.Optional[fn.Name] {
			useful = append(useful, o.Node)
		}
		if replicas := NewFleet(v).Plan(fn).Replicas; !slices.Contains(replicas, tt.want) || slices.Contains(useful, tt.no) {
			t.Errorf("%s: replicas %v, of which on demand %v; want %s and not %q", name, replicas, useful, tt.want, tt.no)
		}
	}
}

func TestExplanationShowsSavingAndCostOfRule(t *testing.T) {
	about := func(d time.Duration, ms int) bool {
		return (d - time.Duration(ms)*time.Millisecond).Abs() < 60*time.Millisecond
	}
	v, fn := shopCluster(t, perigee.Policy{})
	routes := shopProfile(databaseInFrankfurt(), queries(5, database)).Explain(fn, v)
	if page, r := routes[0], routes[1]; page.Runs != "syd" || page.TripsText() != "none" || r.Runs != "fra" || !about(r.Saved, 1000) || r.Rule != "" || r.TripsText() != "5 to "+database {
		t.Errorf("%+v", routes)
	}

	v, fn = shopCluster(t, perigee.Policy{Forbid: []string{"fra"}})
	p := shopProfile(map[perigee.NodeID]int{"wdc-1": 91, "syd-1": 250}, queries(5, database))
	if r := p.Explain(fn, v)[1]; r.Runs != "wdc" || r.Rule != `forbid = ["fra"]` || !about(r.RuleCost, 410) {
		t.Errorf("%+v", r)
	}
	for what, tt := range map[string]struct {
		change Change
		want   perigee.Region
	}{
		"without the rule":   {Change{Spec: function(perigee.Policy{})}, "fra"},
		"a node in London":   {Change{Add: []Added{{"lon", 1}}}, "lon"},
		"without Washington": {Change{Lose: []string{"wdc"}}, "syd"},
	} {
		tt.change.Profiles = map[string]*Profile{fn.Name: p}
		o, err := WhatIf(v, tt.change)
		if err != nil || len(o.Functions) != 1 || o.Functions[0].RoutesNow[1].Runs != "wdc" || o.Functions[0].Routes[1].Runs != tt.want {
			t.Errorf("%s: %+v, %v", what, o, err)
		}
	}
	if text := fmt.Sprint(p.Anonymous()); strings.Contains(text, "checkout") || strings.Contains(text, "example") {
		t.Errorf("the anonymous profile has names: %s", text)
	}
}

func TestExplainShowsRoutesThatAreBoundToThePrimary(t *testing.T) {
	v, fn := shopCluster(t, perigee.Policy{Prefer: []string{"syd"}})
	p := shopProfile(nil, queries(2, OwnState))
	p.Routes[1].WriteLocks = 1
	if routes := p.Explain(fn, v); routes[0].Runs != "syd" || routes[1].Runs != "wdc" {
		t.Errorf("with write transactions: %+v", routes)
	}
	fn.Live.Manifest.Isolation = "single"
	if page := p.Explain(fn, v)[0]; page.Runs != "wdc" {
		t.Errorf("with a single instance: %+v", page)
	}
}
