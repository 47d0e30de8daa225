package remote

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// Replicas that are meant to stay cold are not waited for.
func TestReadinessTextShowsWhichReplicasAreReady(t *testing.T) {
	replica := func(id perigee.NodeID, has, wanted perigee.Warmth) admin.Replica {
		return admin.Replica{Node: id, Warmth: has, Wanted: wanted, Planned: wanted > perigee.Absent}
	}
	for want, replicas := range map[string][]admin.Replica{
		"1 of 1":                {replica("a", perigee.Warm, perigee.Warm), replica("b", perigee.Warm, perigee.Absent)},
		"1 of 2: waiting for b": {replica("a", perigee.Warm, perigee.Warm), replica("b", perigee.Held, perigee.Warm)},
		"1 of 1, stored but not loaded on 1 more":                {replica("a", perigee.Warm, perigee.Warm), replica("b", perigee.Held, perigee.Held)},
		"0 of 0, stored but not loaded on 2 more: waiting for b": {replica("a", perigee.Held, perigee.Held), replica("b", perigee.Absent, perigee.Held)},
	} {
		if got := ReplicaReadiness(&admin.FunctionStatus{Replicas: replicas}); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// A node recomputes its rollouts, by which it also routes, a moment after the result of a canary.
func TestCanaryIsPendingUntilTheRolloutShowsItsResult(t *testing.T) {
	passed := admin.Replica{Node: "a", State: perigee.NodeAlive, Warmth: perigee.Warm, Wanted: perigee.Warm, Planned: true}
	s := &admin.FunctionStatus{Replicas: []admin.Replica{passed}, Rollout: &placement.Rollout{Stage: placement.StageOne, Before: "old", Canary: "a"}}
	if !CanaryPending(s) {
		t.Error("the deploy would end while the rollout still waits for the canary")
	}
	s.Rollout = &placement.Rollout{Stage: placement.StageAll, Before: "old", Passed: []perigee.NodeID{"a"}}
	if CanaryPending(s) {
		t.Error("the canary is pending after it has passed")
	}
}
