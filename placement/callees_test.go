package placement

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

// withCallees returns a copy of v in which fn calls one function for each policy.
func withCallees(v *perigee.View, fn *perigee.Function, policies ...perigee.Policy) *perigee.View {
	d := *v.Desired
	d.Functions, fn.Live.Manifest.Outbound = map[string]*perigee.Function{fn.Name: fn}, nil
	for i, p := range policies {
		name := string(rune('a' + i))
		d.Functions[name] = &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: perigee.Manifest{Name: name, Placement: p}}}
		fn.Live.Manifest.Outbound = append(fn.Live.Manifest.Outbound, "fn:"+name)
	}
	return &perigee.View{Desired: perigee.NewDesired(d), Observed: v.Observed}
}

func residingIn(places ...string) (policies []perigee.Policy) {
	for _, place := range places {
		policies = append(policies, perigee.Policy{Residency: []string{place}})
	}
	return policies
}

func TestFunctionRunsWhereTheOwnerOfItsBlobStoreAllows(t *testing.T) {
	fn := function(perigee.Policy{})
	v := withCallees(cluster(t, "fra-1 warm", "wdc-1 warm"), fn, perigee.Policy{Pin: []string{"fra"}})
	fn.Live.Manifest.Outbound, fn.Live.Manifest.Blobs = nil, map[string]perigee.BlobStore{"files": {Function: "a"}}
	if avoided := AvoidedForCallees(fn, v, []perigee.NodeID{"fra-1", "wdc-1"}, ""); avoided["fra-1"] != "" || avoided["wdc-1"] == "" {
		t.Errorf("it avoids %v", avoided)
	}
}

func TestRouteAvoidsNodesThatCalleesRefuse(t *testing.T) {
	local := perigee.Policy{Callers: []perigee.CallerRule{{From: []string{"wdc"}, Run: []string{"wdc"}}}}
	for _, tt := range []struct {
		name, fra string
		own       perigee.Policy
		callees   []perigee.Policy
		demand    Demand
		want      string
	}{
		{name: "a resident callee", fra: "warm", callees: residingIn("eu"), want: "fra-1"},
		{name: "a page without the call", fra: "warm", callees: residingIn("eu"), demand: Demand{CallFree: true}, want: "wdc-1 fra-1 syd-1"},
		{name: "such a page does not move out", fra: "warm", callees: residingIn("wdc"), demand: Demand{CallFree: true}, want: "wdc-1"},
		{name: "a download is better than a refusal", callees: residingIn("eu"), want: "fra-1"},
		{name: "no retry elsewhere", fra: "warm", callees: residingIn("eu"), demand: Demand{Tried: map[perigee.NodeID]bool{"fra-1": true}}},
		{name: "the callee's region is down", fra: "dead", callees: residingIn("eu"), want: "wdc-1 syd-1"},
		{name: "a pin refuses no request", fra: "warm", callees: []perigee.Policy{{Pin: []string{"fra"}}}, want: "wdc-1 fra-1 syd-1"},
		{name: "the function's own rule wins", fra: "warm", own: local, callees: residingIn("eu"), want: "wdc-1"},
		{name: "a forced region wins", fra: "warm", callees: residingIn("eu"), demand: Demand{Steer: Steer{SteerForce, "syd"}}, want: "syd-1"},
		{name: "a preference does not", fra: "warm", callees: residingIn("eu"), demand: Demand{Steer: Steer{SteerPrefer, "syd"}}, want: "fra-1"},
		{name: "a dispatcher stays with the client's callee", fra: "warm", callees: residingIn("eu", "eu", "na"), want: "wdc-1"},
	} {
		d := tt.demand
		d.Function, d.Entry = function(tt.own), "wdc-1"
		v := withCallees(cluster(t, "fra-1 "+tt.fra, "wdc-1 warm", "syd-1 warm"), d.Function, tt.callees...)
		if got := names(Route(d, v, nil, noon, 0)); got != tt.want {
			t.Errorf("%s: candidates %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestExplanationNamesTheRuleOfTheCallee(t *testing.T) {
	fn := function(perigee.Policy{})
	v := withCallees(cluster(t, "fra-1 warm", "syd-1 warm"), fn, residingIn("eu")...)
	changes := ExplainRoute(Demand{Function: fn, Entry: "syd-1"}, v, nil, noon).Changes
	if len(changes) != 1 || !strings.HasPrefix(changes[0], `residency = ["eu"] of a excludes syd-1`) {
		t.Errorf("changes: %q", changes)
	}
}

func TestPlanFollowsTheResidencyOfACallee(t *testing.T) {
	fn := function(perigee.Policy{Prefer: []string{"syd"}})
	v := withCallees(cluster(t, "fra-1", "ams-1", "syd-1", "syd-2"), fn, perigee.Policy{})
	fleet := NewFleet(v)
	check := func(when string, v *perigee.View, want ...perigee.NodeID) {
		t.Helper()
		fleet = fleet.Next(v)
		if got := fleet.Plan(fn).Replicas; !slices.Equal(got, want) {
			t.Errorf("%s: replicas %v, want %v", when, got, want)
		}
	}
	resident := withCallees(v, fn, residingIn("eu")...)
	check("the callee gets a residency", resident, "ams-1", "fra-1")
	check("the residency is removed", v, "syd-1", "syd-2")
}

func TestOnlyCallFreePagesGetReplicasOutsideTheResidencyOfACallee(t *testing.T) {
	for share, maxReplicas := range map[float64]int{0: 0, 0.9: 0, 0.95: 2, 1: 1} {
		v, fn := shopCluster(t, perigee.Policy{Max: maxReplicas})
		maps.Copy(v.Observed.Nodes, cluster(t, "ams-1").Observed.Nodes)
		v = withCallees(v, fn, residingIn("eu")...)
		fleet := NewFleet(v).WithProfiles(func(string) *Profile { return (&Profile{CallFreeShare: share}).Anonymous() })
		coordinator := fleet.planner.scalingCoordinator(hashName(fn.Name))
		coordinator.Optional = NewScaler(coordinator.ID).Step(v, fleet, noon)
		got := NewFleet(v).Plan(fn).Replicas
		if slices.Contains(got, "syd-1") != (share > 0 && maxReplicas != 1) || (!slices.Contains(got, "fra-1") && !slices.Contains(got, "ams-1")) {
			t.Errorf("share %v: replicas %v", share, got)
		}
	}
}

func TestCallDistancesApplyTheCallersRulesOfTheClients(t *testing.T) {
	api, v := function(perigee.Policy{Callers: []perigee.CallerRule{{From: []string{"syd"}, Run: []string{"syd"}}}}), cluster(t, "fra-1", "syd-1")
	front := &Profile{Routes: []RouteProfile{{Rates: map[perigee.Region]float64{"syd": 1}}}}
	if d := new(Profile).CallDistancesFor(front, api, v); d["syd-1"] != 0 || d["fra-1"] <= 0 {
		t.Errorf("distances for clients in Sydney: %v", d)
	}
	front.Routes[0].Rates["fra"] = 9
	if d := new(Profile).CallDistancesFor(front, api, v); d != nil {
		t.Errorf("distances for clients with different rules: %v", d)
	}
}

func TestConflictsWithCalleesAreFound(t *testing.T) {
	for _, tt := range []struct {
		own     perigee.Policy
		callees []perigee.Policy
		want    bool
	}{
		{perigee.Policy{}, residingIn("eu"), false},
		{perigee.Policy{}, residingIn("eu", "oc"), true},
		{perigee.Policy{Pin: []string{"syd"}}, residingIn("eu"), true},
		{perigee.Policy{Callers: []perigee.CallerRule{{From: []string{"syd"}, Run: []string{"syd"}}}}, residingIn("eu"), true},
	} {
		fn := function(tt.own)
		if got := ConflictsWithCallees(fn, withCallees(cluster(t, "fra-1", "syd-1"), fn, tt.callees...)); got != tt.want {
			t.Errorf("%+v: got %v", tt, got)
		}
	}
}
