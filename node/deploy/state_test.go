package deploy

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
)

func TestFirstDeployHealthCheckIgnoresErrorsFromBucketsNotYetCreated(t *testing.T) {
	fn := &perigee.Function{Name: "shop", Live: &perigee.Revision{}}
	v := &perigee.View{Desired: &perigee.Desired{}, Observed: &perigee.Observed{}}
	_, err := group.KeyNamed(fn.Name).Primary(v)
	summary := "GET /: uncaught exception: Error: KV GET failed: 503 " + err.Error()
	if !probeLackedState(v, fn, summary) {
		t.Error("a new function is blamed for buckets that do not exist yet")
	}
	if probeLackedState(v, fn, "GET /: uncaught exception: TypeError: not a function") {
		t.Error("another exception is hidden")
	}
	if probeLackedState(v, fn, "") {
		t.Error("a function that hangs is excused")
	}
	fn.Live.Manifest.Workflows = map[string]perigee.Workflow{"order": {Class: "Order"}}
	if !probeLackedState(v, fn, "") {
		t.Error("a new function is blamed for waiting for its Workflow")
	}
	v.Desired.Functions = map[string]*perigee.Function{fn.Name: fn}
	if probeLackedState(v, fn, summary) {
		t.Error("the failure of a deployed function is hidden")
	}
}

func TestFirstPrimaryIsInTheChosenPlaceOrHasANearMajority(t *testing.T) {
	const world = "fra-1 ams-1 wdc-1 syd-1"
	for name, c := range map[string]struct {
		nodes     string
		planned   []perigee.NodeID
		policy    perigee.Policy
		container *perigee.Container
		want      perigee.NodeID
	}{
		"outside the plan":            {nodes: world, want: "fra-1"},
		"the first choice has one":    {nodes: world, planned: []perigee.NodeID{"ams-1", "syd-1"}, want: "ams-1"},
		"no node has one":             {nodes: "fra-1 wdc-1 syd-1", want: "wdc-1"},
		"the nearest of several":      {nodes: world + " syd-2", want: "fra-1"},
		"the voter is forbidden":      {nodes: world, policy: perigee.Policy{Forbid: []string{"ams"}}, want: "wdc-1"},
		"only a far pair is allowed":  {nodes: world + " syd-2", policy: perigee.Policy{Forbid: []string{"fra"}}, want: "syd-1"},
		"the voter shares the region": {nodes: "fra-1 fra-2 wdc-1 syd-1", policy: perigee.Policy{Survive: perigee.SurviveRegion}, want: "wdc-1"},
		"prefer":                      {nodes: world, policy: perigee.Policy{Prefer: []string{"wdc"}}, want: "wdc-1"},
		"warm":                        {nodes: world, policy: perigee.Policy{Warm: map[string]int{"wdc": 1}}, want: "wdc-1"},
		"near":                        {nodes: world, policy: perigee.Policy{Near: "fn:api"}, want: "wdc-1"},
		"prefer a far node":           {nodes: world, policy: perigee.Policy{Prefer: []string{"syd", "wdc"}}, want: "syd-1"},
		"warm on a far node":          {nodes: world, policy: perigee.Policy{Warm: map[string]int{"syd": 1, "wdc": 0}}, want: "syd-1"},
		"prefer before warm":          {nodes: world, policy: perigee.Policy{Prefer: []string{"syd"}, Warm: map[string]int{"wdc": 1}}, want: "syd-1"},
		"near a far function":         {nodes: world, policy: perigee.Policy{Near: "fn:ledger"}, want: "syd-1"},
		"max keeps it in the plan":    {nodes: world, planned: []perigee.NodeID{"wdc-1", "ams-1"}, policy: perigee.Policy{Max: 2}, want: "ams-1"},
		"a container stays too":       {nodes: world, container: &perigee.Container{}, want: "wdc-1"},
	} {
		v := &perigee.View{
			Desired:  &perigee.Desired{Regions: perigee.BuiltinRegions()},
			Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}},
		}
		for id := range strings.FieldsSeq(c.nodes) {
			p := &perigee.Peer{State: perigee.NodeAlive}
			p.ID, p.Region, p.Containers.Arch = perigee.NodeID(id), perigee.Region(id[:3]), "amd64"
			v.Observed.Nodes[p.ID] = p
		}
		v.Desired.Functions = map[string]*perigee.Function{"ledger": {Name: "ledger", Live: &perigee.Revision{ID: "r1"}}}
		v.Observed.Nodes["syd-1"].Revisions = map[perigee.RevisionID]perigee.Warmth{"r1": perigee.Warm}
		if c.planned == nil {
			c.planned = []perigee.NodeID{"wdc-1", "syd-1"}
		}

		fn := &perigee.Function{Name: "shop", Live: &perigee.Revision{Manifest: perigee.Manifest{Placement: c.policy, Container: c.container}}}
		if got := orderForNewPrimary(v, fn, c.planned, "fra", false); got[0] != c.want || len(got) < 2 {
			t.Errorf("%s: the order is %v, want %s and then the others", name, got, c.want)
		}
	}
}
