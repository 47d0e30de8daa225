package group

import (
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
)

func TestExcludedNodeFinishesOnlyWithinGrace(t *testing.T) {
	pinned := func(place string) *perigee.Desired {
		fn := &perigee.Function{Placement: &perigee.Policy{Pin: []string{place}}, Live: &perigee.Revision{ID: "live"}, History: []perigee.RevisionID{"live"}}
		return &perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{function: fn}}
	}
	for _, tt := range []struct {
		name, before   string
		age            time.Duration
		code           perigee.Warmth
		handles, keeps bool
	}{
		{"requests are running", "fra", 0, perigee.Warm, true, true},
		{"they have finished", "fra", 0, perigee.Absent, false, true},
		{"the time is up", "fra", perigee.RuleChangeGrace, perigee.Warm, false, false},
		{"it was never allowed", "syd", 0, perigee.Warm, false, false},
	} {
		fra, key := claims("fra-1"), Main(function)
		v := &perigee.View{Desired: pinned("wdc"), Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{
			"fra-1": {NodeClaims: fra, State: perigee.NodeAlive, Row: perigee.Row{Revisions: map[perigee.RevisionID]perigee.Warmth{"live": tt.code}}},
			"wdc-1": {NodeClaims: claims("wdc-1"), State: perigee.NodeAlive},
		}}}
		v.RuleChanges = v.RuleChanges.With(pinned(tt.before), v.Desired, time.Now().Add(-tt.age))
		if err := key.Allows(v, fra); (err == nil) != tt.handles {
			t.Errorf("%s: Allows returns %v", tt.name, err)
		}
		if _, ok := key.MayStore(v, fra); ok {
			t.Errorf("%s: the node may get a new replica", tt.name)
		}
		target := memberPlanner{view: v, key: key, self: fra, status: replica.Status{Members: []replica.Member{{Node: fra.ID}}}}.targetMembership()
		if !slices.Equal(slices.Concat(target.Voters, target.Learners), []perigee.NodeID{"wdc-1"}) || (len(target.Forbidden) == 0) != tt.keeps {
			t.Errorf("%s: the target is %+v", tt.name, target)
		}
	}
}
