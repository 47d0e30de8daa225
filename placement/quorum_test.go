package placement

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestQuorumRoundsAddToTheTimeButMoveNoRoute(t *testing.T) {
	v, fn := shopCluster(t, perigee.Policy{})
	explain := func(trips ...RoundTrips) RoutePlacement {
		p := shopProfile(nil, trips...)
		p.Primary, p.Distances[OwnState] = "wdc-1", map[perigee.NodeID]time.Duration{"fra-1": 91 * time.Millisecond, "syd-1": 214 * time.Millisecond}
		return p.Anonymous().Explain(fn, v)[1]
	}
	rounds := queries(2, QuorumPrefix+"fra-1")
	for reads, region := range map[float64]perigee.Region{1: "syd", 5: "wdc"} {
		without, with := explain(queries(reads, OwnState)), explain(queries(reads, OwnState), rounds)
		if with.Runs != region || with.Time-without.Time != 182*time.Millisecond {
			t.Errorf("%v reads run in %s, and two rounds raise their time from %v to %v", reads, with.Runs, without.Time, with.Time)
		}
	}
}

func TestPrimaryCountsOnlyTheReadsThatWaitForAReplica(t *testing.T) {
	site := primarySite{perigee.BuiltinRegions(), "fra", PrimaryLayout{ReadRTT: time.Second, Voters: [2]perigee.Region{"wdc", "syd"}}}
	for _, c := range []struct {
		op      StateOperation
		seconds float64
	}{
		{StateOperation{Region: "syd"}, 1},
		{StateOperation{Region: "syd", Proved: true}, 0},
		{StateOperation{Region: "syd", MayVote: true}, 0},
		{StateOperation{Region: "fra", MayVote: true}, 1},
		{StateOperation{Region: "tok", MayVote: true}, 1},
		{StateOperation{Region: "fra", MayLease: true}, 0},
		{StateOperation{Region: "syd", MayLease: true}, 0},
		{StateOperation{Region: "tok", MayLease: true}, 1},
	} {
		var traffic StateTraffic
		traffic.Add(time.Now(), c.op)
		if got := site.wait(traffic.slots[0].loads); got != c.seconds {
			t.Errorf("%+v waits %v s, want %v", c.op, got, c.seconds)
		}
	}
}
