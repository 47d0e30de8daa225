package remote

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// Replicas that are meant to stay cold are not waited for.
func TestReadinessTextShowsWhichReplicasAreReady(t *testing.T) {
	holder := func(id perigee.NodeID, has, wanted perigee.Warmth) admin.Holder {
		return admin.Holder{Node: id, Warmth: has, Wanted: wanted, Planned: wanted > perigee.Absent}
	}
	for want, holders := range map[string][]admin.Holder{
		"1 of 1":                {holder("a", perigee.Warm, perigee.Warm), holder("b", perigee.Warm, perigee.Absent)},
		"1 of 2: waiting for b": {holder("a", perigee.Warm, perigee.Warm), holder("b", perigee.Held, perigee.Warm)},
		"1 of 1, stored but not loaded on 1 more":                {holder("a", perigee.Warm, perigee.Warm), holder("b", perigee.Held, perigee.Held)},
		"0 of 0, stored but not loaded on 2 more: waiting for b": {holder("a", perigee.Held, perigee.Held), holder("b", perigee.Absent, perigee.Held)},
	} {
		if got := ReplicaReadiness(&admin.FunctionStatus{Holders: holders}); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
