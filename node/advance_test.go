package node_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestAdvanceReplicaServesTheFirstVisitorAndGivesWay(t *testing.T) {
	t.Parallel()
	f := clusterWith(t, devcluster.Config{
		Regions:     []perigee.Region{"fra", "wdc", "syd"},
		UnloadDelay: 100 * time.Millisecond,
		Configure:   func(c *node.Config) { c.MemoryBudget = perigee.GiB },
	})
	for _, m := range f.Members() {
		node.SetFree(m.Node(), 100*perigee.GiB)
	}
	rev := deploy(t, f, pack(t, "shop", nil, perigee.Policy{})).Revision
	planned := status(t, f.Operator(), "shop").Plan.Replicas
	third := f.Members()[slices.IndexFunc(f.Members(), func(m *devcluster.Member) bool { return !slices.Contains(planned, m.ID()) })]
	await := func(what string, want perigee.Warmth) {
		t.Helper()
		eventually(t, time.Minute, what, func() error {
			if got := third.View().Observed.Nodes[third.ID()].Revisions[rev]; got != want {
				return fmt.Errorf("%s has it %s", third.ID(), got)
			}
			return nil
		})
	}

	await("the third region loads it", perigee.Warm)
	s, _, err := third.Client().Function(t.Context(), "shop")
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range s.Plan.Verdicts {
		if strings.HasPrefix(v.Text(), "advance replica") != (v.Node == third.ID()) {
			t.Errorf("%s: %s", v.Node, v.Text())
		}
	}
	if s.NoAdvanceReplica != "" {
		t.Errorf("the status misses a replica: %s", s.NoAdvanceReplica)
	}
	if rows := node.UsageOf(third.Node()).Rows(); len(rows) > 0 {
		t.Errorf("it has usage before any request: %+v", rows)
	}

	node.SetFree(third.Node(), 65*perigee.MiB)
	await("it leaves a short disk", perigee.Absent)
	rev = deploy(t, f, pack(t, "shop", wasmtest.Answer("second"), perigee.Policy{})).Revision
	node.SetFree(third.Node(), 100*perigee.GiB)
	await("it catches up with a deploy that did not wait for it", perigee.Warm)
	if got, err := get(t.Context(), f, third, "shop"); err != nil || got.body != "second" || got.receipt.Node != third.ID() {
		t.Errorf("the first visitor got %+v, %v", got, err)
	}

	deploy(t, f, pack(t, "shop", wasmtest.Answer("third"), perigee.Policy{Forbid: []string{string(third.Region())}}))
	eventually(t, time.Minute, "a hard rule removes every bundle", func() error {
		if left := bundles(t, third); len(left) > 0 {
			return fmt.Errorf("%v", left)
		}
		return nil
	})
}

func TestFunctionThatBeginsToCallOutLosesItsAdvanceReplicaWithoutAFailure(t *testing.T) {
	t.Parallel()
	f := clusterWith(t, devcluster.Config{
		Regions:     []perigee.Region{"fra", "wdc", "syd"},
		UnloadDelay: 100 * time.Millisecond,
		Configure:   func(c *node.Config) { c.MemoryBudget = perigee.GiB },
	})
	for _, m := range f.Members() {
		node.SetFree(m.Node(), 100*perigee.GiB)
	}
	shop := pack(t, "shop", wasmtest.SleepingHandler(300*time.Millisecond, "slow").Bytes(), perigee.Policy{})
	first := deploy(t, f, shop).Revision
	planned := status(t, f.Operator(), "shop").Plan.Replicas
	third := f.Members()[slices.IndexFunc(f.Members(), func(m *devcluster.Member) bool { return !slices.Contains(planned, m.ID()) })]
	expect := func(want perigee.Warmth) error {
		if got := third.View().Observed.Nodes[third.ID()].Revisions[first]; got != want {
			return fmt.Errorf("%s has it %s", third.ID(), got)
		}
		return nil
	}
	eventually(t, time.Minute, "the third region loads it", func() error { return expect(perigee.Warm) })

	// A request is always in flight while the replica goes.
	visiting, stop := context.WithCancel(t.Context())
	var visitor sync.WaitGroup
	defer visitor.Wait()
	defer stop()
	visitor.Go(func() {
		for visiting.Err() == nil {
			if got, err := get(context.WithoutCancel(visiting), f, third, "shop"); err != nil || got.body != "slow" {
				t.Errorf("a visitor got %+v, %v", got, err)
			}
		}
	})
	shop.Outbound = []string{"https://db.example.com"}
	deploy(t, f, shop)
	eventually(t, time.Minute, "the third region drops the first revision", func() error {
		// The visitors earn the region a planned replica within seconds, and that stores the revision for a rollback.
		if slices.Contains(status(t, f.Operator(), "shop").Plan.Replicas, third.ID()) {
			return expect(perigee.Held)
		}
		return expect(perigee.Absent)
	})
	stop()

	// A new function has had no visitors, so it shows the explanation.
	shop = pack(t, "other", nil, perigee.Policy{})
	shop.Outbound = []string{"https://db.example.com"}
	deploy(t, f, shop)
	if why := status(t, f.Operator(), "other").NoAdvanceReplica; !strings.Contains(why, "not self-contained, because outbound") {
		t.Errorf("the explanation is %q", why)
	}
}

func TestFirstPrimaryLeavesTheDeployingNodeOnlyIfThatIsNoReplica(t *testing.T) {
	t.Parallel()
	f := cluster(t, "wdc", "syd", "sao", "fra", "ams")
	for _, m := range f.Members() {
		node.SetFree(m.Node(), 100*perigee.GiB)
	}

	// Both plans have only nodes without a neighbour. Amsterdam is the nearest node that has one.
	for primary, planned := range map[perigee.NodeID][]perigee.NodeID{"wdc-1": {"syd-1", "wdc-1"}, "ams-1": {"sao-1", "syd-1"}} {
		var fn function
		for i := 0; ; i++ {
			name := fmt.Sprint("shop-", i)
			plan := placement.NewPlanner(f.Members()[0].View()).Plan(&perigee.Function{Name: name, Live: &perigee.Revision{}})
			if slices.Equal(plan.Replicas, planned) {
				fn = pack(t, name, nil, perigee.Policy{})
				break
			}
		}
		fn.State = map[string]perigee.Bucket{"orders": {}}
		rev := deploy(t, f, fn).Revision

		eventually(t, time.Minute, fmt.Sprintf("%s is the primary, and has the code", primary), func() error {
			v := f.Members()[0].View()
			homes, has := v.Desired.Primaries[fn.Name], v.Observed.Nodes[primary].Revisions[rev]
			if len(homes) == 0 || homes[0].Node != primary || has != perigee.Warm {
				return fmt.Errorf("the claims are %+v, and the code is %s", homes, has)
			}
			return nil
		})
	}
}
