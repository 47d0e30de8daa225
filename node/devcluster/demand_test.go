package devcluster_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
)

// Clients call a function in a region without a replica. A node there must become a replica and serve them, and every
// node must report it with the reason. The replica must remain after the node that decided it stops.
func TestDemandAddsReplicaNearCallers(t *testing.T) {
	need.LongOrRace(t)
	t.Parallel()
	f := start(t, false, "fra", "wdc", "syd", "sao")
	m, archive := hello(t, perigee.Policy{Max: 4}) // no replica is added in advance
	rev := deploy(t, f, m, archive)
	var near *devcluster.Member
	for _, member := range f.Members()[1:] { // the first node serves the operator
		if member.View().Observed.Nodes[member.ID()].Revisions[rev] == perigee.Absent {
			near = member
		}
	}
	eventually(t, 60*time.Second, "the callers' node is a holder, and warm", func() error {
		for range 10 {
			if r := get(t, f, near); r.status != 200 {
				return fmt.Errorf("%+v", r)
			}
		}
		return forDemand(f, near)
	})
	eventually(t, time.Minute, "it answers", func() error {
		if r := get(t, f, near); r.receipt.Node != near.ID() || r.receipt.Start != "warm" {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
	var decider *devcluster.Member
	for _, member := range f.Members() {
		if len(member.View().Observed.Nodes[member.ID()].Optional["hello"]) > 0 {
			decider = member
		}
	}
	if decider == nil {
		t.Fatal("no node says that it decided it")
	}
	if decider == near {
		return // stopping this node would test something else
	}
	if err := decider.Kill(); err != nil {
		t.Fatal(err)
	}
	eventually(t, 60*time.Second, "another decides, and leaves it where it is", func() error {
		if err := forDemand(f, near); err != nil {
			t.Error(err) // the replica must never be dropped
			return nil
		}
		for id, p := range near.View().Observed.Nodes {
			if id != decider.ID() && len(p.Optional["hello"]) > 0 {
				return nil
			}
		}
		return fmt.Errorf("nobody took over from %s", decider.ID())
	})
}

// forDemand returns an error unless every node's plan has the given node as a replica for its callers.
func forDemand(f *devcluster.Cluster, near *devcluster.Member) error {
	for _, member := range f.Members() {
		if !member.Running() {
			continue
		}
		v := member.View()
		fn := v.Desired.Functions["hello"]
		plan := placement.NewPlanner(v).Plan(fn)
		for _, verdict := range plan.Verdicts {
			if verdict.Node != near.ID() {
				continue
			}
			if !verdict.Chosen || verdict.Reason != placement.ReasonForDemand || verdict.Gain == 0 {
				return fmt.Errorf("%s: %+v", member.ID(), verdict)
			}
		}
		if w := v.Observed.Nodes[near.ID()].Revisions[fn.Live.ID]; w != perigee.Warm {
			return fmt.Errorf("%s sees it %v", member.ID(), w)
		}
	}
	return nil
}
