package placement

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

// primaryTrial runs ChoosePrimary against generated traffic, and carries out its moves at once.
type primaryTrial struct {
	start   perigee.Region
	bytes   int64
	sockets int
	quorums map[perigee.Region]time.Duration                    // by candidate: the round trip to its nearest voter
	traffic func(elapsed time.Duration) (from []perigee.Region) // the writes of one second
}

type trialMove struct {
	PrimaryMove
	at time.Duration
}

func (p primaryTrial) run(length time.Duration) (moves []trialMove) {
	if p.quorums == nil {
		p.quorums = map[perigee.Region]time.Duration{"fra": 8 * time.Millisecond, "wdc": 20 * time.Millisecond, "syd": 15 * time.Millisecond}
	}
	began := time.Unix(1_800_000_003, 0)
	in := PrimaryInput{Regions: perigee.BuiltinRegions(), Traffic: &StateTraffic{}, Bytes: p.bytes, Sockets: p.sockets, Current: PrimaryNode{perigee.NodeID(p.start), p.start}}
	in.Layout = func(n PrimaryNode) PrimaryLayout { return PrimaryLayout{WriteRTT: p.quorums[n.Region], NewCopies: 3} }
	for region := range p.quorums {
		in.Candidates = append(in.Candidates, PrimaryNode{perigee.NodeID(region), region})
	}
	for elapsed := time.Duration(0); elapsed < length; elapsed += time.Second {
		in.Now = began.Add(elapsed)
		for _, region := range p.traffic(elapsed) {
			in.Traffic.Add(in.Now, StateOperation{Region: region, Trip: true, Write: true})
		}
		if elapsed%StateTrafficSlot != 0 {
			continue
		}
		if move, ok := ChoosePrimary(in); ok {
			moves = append(moves, trialMove{move, elapsed})
			in.Current, in.Traffic, in.LastMove, in.Series = PrimaryNode{move.To, perigee.Region(move.To)}, &StateTraffic{}, in.Now, move.Series
		}
	}
	return moves
}

func writesFrom(region perigee.Region, n int) (from []perigee.Region) {
	for range n {
		from = append(from, region)
	}
	return from
}

func everyInterval(interval time.Duration, region perigee.Region) func(time.Duration) []perigee.Region {
	return func(elapsed time.Duration) []perigee.Region {
		if elapsed%interval != 0 {
			return nil
		}
		return writesFrom(region, 1)
	}
}

func alternatingEvery(period time.Duration) func(time.Duration) []perigee.Region {
	return func(elapsed time.Duration) []perigee.Region {
		return writesFrom([]perigee.Region{"syd", "fra"}[elapsed/period%2], 2)
	}
}

func TestPrimaryFollowsMovedTrafficWithinFiveMinutes(t *testing.T) {
	const change = 7*time.Minute + 3*time.Second
	for _, rateBefore := range []int{0, 1, 100} {
		moves := primaryTrial{start: "fra", traffic: func(elapsed time.Duration) []perigee.Region {
			if elapsed < change {
				return writesFrom("fra", rateBefore)
			}
			return writesFrom("syd", 1)
		}}.run(20 * time.Minute)
		if len(moves) != 1 || moves[0].To != "syd" || moves[0].at < change+2*time.Minute || moves[0].at > change+270*time.Second {
			t.Fatalf("after %d requests a second: %+v", rateBefore, moves)
		}
		if reason := moves[0].Reason; !strings.HasPrefix(reason, "100% of its traffic comes from syd, and the estimated wait for state is 15 ms on syd instead of ") {
			t.Error(reason)
		}
	}
}

func TestAnHourOfAlternatingTrafficMovesThePrimaryAtMostOnce(t *testing.T) {
	for _, start := range []perigee.Region{"fra", "syd", "wdc"} {
		for _, period := range []time.Duration{20, 45, 60, 70, 90, 120} {
			if moves := (primaryTrial{start: start, traffic: alternatingEvery(period * time.Second)}).run(time.Hour); len(moves) > 1 {
				t.Errorf("from %s, alternating every %d s: %+v", start, period, moves)
			}
		}
	}
}

func TestPrimaryRestsLongerAfterEachMoveOfASeries(t *testing.T) {
	moves := primaryTrial{start: "fra", traffic: alternatingEvery(5 * time.Minute)}.run(2 * time.Hour)
	if len(moves) < 2 || len(moves) > 5 || moves[1].at > 10*time.Minute {
		t.Errorf("24 changes of the traffic caused %+v", moves)
	}
}

func TestMovesThatCloseSocketsAreHalfAnHourApart(t *testing.T) {
	moves := primaryTrial{start: "fra", sockets: 10, traffic: alternatingEvery(5 * time.Minute)}.run(time.Hour)
	if len(moves) != 2 || moves[0].at > 5*time.Minute || moves[1].at-moves[0].at < 30*time.Minute {
		t.Errorf("12 changes of the traffic caused %+v", moves)
	}
}

func TestPrimaryStaysWithoutALastingGainThatRepaysTheMove(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for name, canary := range map[string]primaryTrial{
		"a large state with little traffic": {bytes: 10 << 30, traffic: everyInterval(time.Second, "syd")},
		"many sockets with little traffic":  {sockets: 1000, traffic: everyInterval(time.Second, "syd")},
		"only triggers":                     {traffic: everyInterval(time.Second, "")},
		"a distant nearest voter":           {quorums: map[perigee.Region]time.Duration{"fra": time.Millisecond, "syd": 250 * time.Millisecond}, traffic: everyInterval(time.Second, "syd")},
		"a small distance":                  {quorums: map[perigee.Region]time.Duration{"fra": 0, "ams": 5 * time.Millisecond}, traffic: everyInterval(time.Second, "ams")},
		"a burst": {traffic: func(elapsed time.Duration) []perigee.Region {
			if elapsed > 150*time.Second {
				return nil
			}
			return writesFrom("syd", 50)
		}},
		"sparse random traffic": {traffic: func(elapsed time.Duration) []perigee.Region {
			return everyInterval(20*time.Second, []perigee.Region{"fra", "syd"}[rng.IntN(2)])(elapsed)
		}},
		"triggers that would wait longer": {quorums: map[perigee.Region]time.Duration{"fra": time.Millisecond, "syd": 50 * time.Millisecond}, traffic: func(time.Duration) []perigee.Region {
			return append(writesFrom("", 10), "syd")
		}},
	} {
		canary.start = "fra"
		if moves := canary.run(time.Hour); len(moves) > 0 {
			t.Errorf("%s: %+v", name, moves)
		}
	}
}

func TestPrimaryFollowsSparseTrafficAndHeavyTrafficToALargeState(t *testing.T) {
	for name, canary := range map[string]primaryTrial{
		"sparse":                         {traffic: everyInterval(time.Minute, "syd")},
		"the only node on its continent": {quorums: map[perigee.Region]time.Duration{"fra": 90 * time.Millisecond, "syd": 230 * time.Millisecond}, traffic: everyInterval(time.Second, "syd")},
		"large":                          {bytes: 10 << 30, traffic: func(time.Duration) []perigee.Region { return writesFrom("syd", 10) }},
	} {
		canary.start = "fra"
		if moves := canary.run(20 * time.Minute); len(moves) != 1 || moves[0].To != "syd" {
			t.Errorf("%s: %+v", name, moves)
		}
	}
}

func TestStateCallerIsTheGatewayUnlessThePolicyHoldsTheFunction(t *testing.T) {
	for _, c := range []struct {
		policy  perigee.Policy
		trigger bool
		want    StateCaller
	}{
		{want: StateCaller{Region: "syd"}},
		{trigger: true},
		{policy: perigee.Policy{Near: perigee.NearClient}, want: StateCaller{"syd", true}},
		{policy: perigee.Policy{Near: "host:db:5432"}, want: StateCaller{"fra", true}},
		{policy: perigee.Policy{Prefer: []string{"fra"}}, want: StateCaller{"fra", true}},
	} {
		if got := StateCallerOf(&c.policy, "syd", "fra", c.trigger); got != c.want {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

func TestReadReplicaOfALargeStateWaitsForEnoughReads(t *testing.T) {
	if !AddsReadReplica(500<<10, 0) || AddsReadReplica(1<<30, 10*time.Second) || !AddsReadReplica(1<<30, 2*time.Minute) {
		t.Error("the size of the copy is not weighed against the time that reads have waited")
	}
	if !AddsReadReplica(16<<20, 0) || AddsReadReplica(17<<20, 0) {
		t.Error("state without reads is not copied up to 16 MiB")
	}
}

func TestLargerRestingCopyMayReceiveMoreWrites(t *testing.T) {
	if OutweighsCopy(10<<20, 0) || !OutweighsCopy(100<<20, 1<<20) || OutweighsCopy(100<<20, 1<<30) {
		t.Error("the writes are not weighed against the size of a new copy")
	}
}
