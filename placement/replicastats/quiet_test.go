package replicastats

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

func TestUntriedReplicaGainsNothingFromExpiredSamples(t *testing.T) {
	var tracker Tracker
	now := time.Now()
	took := map[perigee.NodeID]time.Duration{"fra": 10 * time.Millisecond, "syd": 400 * time.Millisecond}
	for _, node := range []perigee.NodeID{"fra", "fra", "fra", "syd"} {
		plan := tracker.Plan(Request{}, now, 0)
		tracker.Record(&plan, Result{Node: node, Outcome: Succeeded, Status: Answered, Duration: took[node]}, now)
	}

	now = now.Add(5 * time.Minute)
	plan := tracker.Plan(Request{}, now, 0)
	var fastest, untried placement.Fact
	tracker.Fill(&fastest, "fra", &plan, now)
	tracker.Fill(&untried, "wdc", &plan, now)
	if untried.Duration < fastest.Duration {
		t.Errorf("an untried replica is ranked with %v, and the one that was fastest with %v", untried.Duration, fastest.Duration)
	}
}
