package node_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node"
)

// The deploy goes through a node whose disk is full, before all peers know that. Another node takes the bundle. The
// full node keeps its existing bundles, and is chosen again once it has space.
func TestDeployAvoidsNodeWithFullDisk(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "fra")
	first, other := f.Member("fra-1"), f.Member("fra-2")
	before := pack(t, "before", nil, perigee.Policy{})
	deploy(t, f, before)
	replicas := func(name string) []perigee.NodeID {
		fn, _, err := other.Client().Function(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		return fn.Plan.Replicas
	}
	both := []perigee.NodeID{first.ID(), other.ID()}
	eventually(t, time.Minute, "both hold the first", func() error {
		fn, _, err := other.Client().Function(t.Context(), "before")
		if err == nil && !fn.Ready() {
			err = fmt.Errorf("%+v", fn.Replicas)
		}
		return err
	})

	// Leave too little space for the bundle, but enough that the planner still chooses the node.
	node.SetFree(first.Node(), 64*perigee.MiB+1)
	node.LookAtDisk(first.Node())
	eventually(t, time.Minute, "the plan names both", func() error {
		if got := replicas("before"); !slices.Equal(got, both) {
			return fmt.Errorf("%v", got)
		}
		return nil
	})
	deploy(t, f, pack(t, "tight", nil, perigee.Policy{}))
	if left := bundles(t, first); len(left) != 1 {
		t.Errorf("the node without room has %v", left)
	}

	node.SetFree(first.Node(), perigee.MiB)
	node.LookAtDisk(first.Node())
	eventually(t, time.Minute, "its peer knows", func() error {
		if !other.View().Observed.Nodes[first.ID()].Full {
			return fmt.Errorf("not yet")
		}
		return nil
	})
	deploy(t, f, pack(t, "after", nil, perigee.Policy{}))
	if got := replicas("after"); !slices.Equal(got, both[1:]) {
		t.Errorf("holders of a new function: %v, want %s alone", got, other.ID())
	}
	if got := replicas("before"); !slices.Equal(got, both) {
		t.Errorf("holders of the one before: %v, want %v", got, both)
	}

	node.SetFree(first.Node(), perigee.GiB)
	eventually(t, time.Minute, "it takes new ones again", func() error {
		fn, _, err := other.Client().Function(t.Context(), "after")
		if err == nil && (!fn.Ready() || !slices.Equal(fn.Plan.Replicas, both)) {
			err = fmt.Errorf("%+v", fn.Replicas)
		}
		return err
	})
}
