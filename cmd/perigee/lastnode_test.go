package main

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

func TestDrainNamesFunctionsWithoutAnotherNode(t *testing.T) {
	node := func(region perigee.Region, draining bool) (n admin.NodeStatus) {
		n.ID, n.Region, n.State, n.Draining = perigee.NodeID(region)+"-1", region, perigee.NodeAlive, draining
		return n
	}
	function := func(name string, pin ...string) admin.FunctionStatus {
		live := &perigee.Revision{Manifest: perigee.Manifest{Placement: perigee.Policy{Pin: pin}}}
		return admin.FunctionStatus{Function: &perigee.Function{Name: name, Live: live}}
	}
	nodes := []admin.NodeStatus{node("fra", false), node("ams", true), node("syd", false)}
	functions := []admin.FunctionStatus{function("anywhere"), function("here", "fra"), function("europe", "fra", "ams"), function("elsewhere", "syd")}
	container := function("container")
	container.Plan.Verdicts = []placement.Verdict{{Node: "syd-1", Reason: placement.ReasonNotAllowed}}
	functions = append(functions, container)

	if got, want := servedOnlyBy("fra-1", nodes, functions, perigee.BuiltinRegions()), []string{"here", "europe", "container"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
