package placement

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

// instanceView has a container, and two nodes each in fra, wdc and syd.
func instanceView(name string, p perigee.Policy) (*perigee.Function, *perigee.View) {
	fn := containerFunction(p)
	fn.Name = name
	v := containerView(fn, slices.Repeat([]perigee.ContainerSupport{{Arch: "amd64"}}, 6)...)
	for i, node := range v.Observed.ByID() {
		node.Region = []perigee.Region{"fra", "wdc", "syd"}[i/2]
	}
	return fn, v
}

func servingAndStandby(t *testing.T, fn *perigee.Function, v *perigee.View) (serving, standby *perigee.Peer) {
	t.Helper()
	plan := NewPlanner(v).Plan(fn)
	if len(plan.Replicas) != 2 || len(plan.Warm) != 1 {
		t.Fatalf("%+v has the replicas %v, and %v are warm", fn.Policy(), plan.Replicas, plan.Warm)
	}
	if plan.Warm[plan.Replicas[1]] {
		slices.Reverse(plan.Replicas)
	}
	return v.Observed.Nodes[plan.Replicas[0]], v.Observed.Nodes[plan.Replicas[1]]
}

func TestStandbySucceedsTheOneInstance(t *testing.T) {
	for _, p := range []perigee.Policy{{}, {Warm: map[string]int{"wdc": 1}}, {Pin: []string{"fra"}}, {Prefer: []string{"syd"}}} {
		for i := range 20 {
			fn, v := instanceView(fmt.Sprint("shop-", i), p)
			serving, standby := servingAndStandby(t, fn, v)
			serving.State = perigee.NodeDead
			if next := NewPlanner(v).Plan(fn).Warm; !next[standby.ID] || len(next) != 1 {
				t.Errorf("%+v: %v follows, although %s has the image", p, next, standby.ID)
			}
		}
	}
}

func TestManifestAsksForSeveralInstances(t *testing.T) {
	for name, change := range map[string]func(*perigee.Manifest){
		"spread": func(m *perigee.Manifest) { m.Container.Spread = true },
		"max":    func(m *perigee.Manifest) { m.Placement.Max = 2 },
		"warm":   func(m *perigee.Manifest) { m.Placement.Warm = map[string]int{"fra": 1, "wdc": 1} },
		"pin":    func(m *perigee.Manifest) { m.Placement.Pin = []string{"fra", "wdc"} },
		"lambda": func(m *perigee.Manifest) { m.Container.Protocol = perigee.ProtocolLambda },
	} {
		fn, v := instanceView("shop", perigee.Policy{})
		change(&fn.Live.Manifest)
		if warm := NewPlanner(v).Plan(fn).Warm; len(warm) != 2 {
			t.Errorf("%s: %v are warm", name, warm)
		}
	}
}

func TestAllGatewaysChooseTheSameInstance(t *testing.T) {
	fn, v := instanceView("shop", perigee.Policy{})
	serving, standby := servingAndStandby(t, fn, v)
	id, now := fn.Live.ID, time.Unix(1, 0)
	expect := func(when string, want *perigee.Peer) {
		t.Helper()
		fact := func(node perigee.NodeID) Fact { return Fact{Failing: node == want.ID, Probe: node != want.ID} }
		for entry, p := range v.Observed.Nodes {
			got := Route(Demand{Function: fn, Entry: entry, Steer: Steer{SteerPrefer, string(p.Region)}}, v, fact, now, 0.9).Candidates
			cached := NewChoices(fn, entry, "", v, fact, now)
			if len(got) != 1 || got[0].Node != want.ID || cached.Len() != 1 || cached.Node(0) != want.ID {
				t.Errorf("%s: %s chooses %+v, want only %s", when, entry, got, want.ID)
			}
		}
	}
	expect("nothing runs", serving)
	serving.Revisions[id], serving.Canaries = perigee.Absent, map[perigee.RevisionID]perigee.Canary{id: perigee.CanaryNone}
	expect("the serving node is being upgraded", serving)
	standby.Revisions[id] = perigee.Warm
	expect("only the standby runs", standby)
	serving.Revisions[id] = perigee.Warm
	expect("both run", serving)
	retry := Route(Demand{Function: fn, Entry: "fra-1", Tried: map[perigee.NodeID]bool{serving.ID: true}}, v, nil, now, 0)
	if len(retry.Candidates) != 1 || retry.Candidates[0].Node != standby.ID {
		t.Errorf("a retry goes to %+v", retry)
	}
}

func TestServerStartsAtItsDataAndStaysWhereItRuns(t *testing.T) {
	fn, v := instanceView("shop", perigee.Policy{})
	m, id := &fn.Live.Manifest, fn.Live.ID
	m.Container, m.Isolation, m.State = nil, "server", map[string]perigee.Bucket{"carts": {}}
	plan := NewPlanner(v).Plan(fn)
	if len(plan.Warm) != 2 {
		t.Fatalf("%v have loaded the code, want the instance's node and its standby", plan.Warm)
	}

	first := v.Observed.Nodes[InstanceNode(fn, v, nil)]
	second := v.Observed.Nodes[plan.Replicas[1-slices.Index(plan.Replicas, first.ID)]]
	for _, p := range []*perigee.Peer{first, second} {
		p.Revisions, p.Stopped = map[perigee.RevisionID]perigee.Warmth{id: perigee.Warm}, map[perigee.RevisionID]uint32{id: 1}
	}
	expect := func(when string, want *perigee.Peer) {
		t.Helper()
		for entry := range v.Observed.Nodes {
			d := Route(Demand{Function: fn, Entry: entry}, v, nil, time.Unix(1, 0), 0)
			if len(d.Candidates) != 1 || d.Candidates[0].Node != want.ID {
				t.Errorf("%s, %s chooses %+v, want %s", when, entry, d, want.ID)
			}
		}
	}
	expect("without data", first)

	v.Desired.Primaries = map[string][]*perigee.Primary{fn.Name: {{Node: second.ID}}}
	expect("before its start", second)

	first.Stopped = nil
	expect("away from its primary", first)

	first.State, v.Desired.Primaries = perigee.NodeDead, nil
	expect("after a failure", second)

	first.State, first.Stopped, second.Stopped = perigee.NodeAlive, second.Stopped, nil
	expect("after the return of its first node", second)

	m.Placement.Prefer = []string{"syd"}
	first.Region, second.Region = "syd", "fra"
	expect("with prefer", first)
}
