package replicastats

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee/placement"
)

func TestTrafficLeavesASlowReplicaAndReturns(t *testing.T) {
	for _, c := range []struct{ rate, slowSeconds int }{{1, 60}, {10, 10}, {10, 200}, {200, 10}} {
		w := newWorld(1, 15*ms, 0, 91*ms)
		w.nodes["b"].took = fixed(110 * ms)
		expectShare(t, "before", w.run(c.rate, 20), "a", 1)
		w.nodes["a"].took = fixed(800 * ms)
		expectShare(t, "while it is slow", w.run(c.rate, c.slowSeconds), "b", 0.7)
		w.nodes["a"].took = fixed(15 * ms)
		w.run(c.rate, 18)
		expectShare(t, "after it has recovered", w.run(c.rate, 10), "a", 1)
	}
}

func TestUntriedDistantReplicaIsNotAssumedToBeFaster(t *testing.T) {
	w := newWorld(1, 500*ms, 0, 13*ms, 91*ms)
	expectShare(t, "at first", w.run(3, 15), "a", 1)
	expectShare(t, "later", w.run(10, 120), "a", 0.99)
}

func TestSlowdownOfAllReplicasMovesLittleTraffic(t *testing.T) {
	w := newWorld(1, 2*ms, 0, 13*ms, 91*ms, 250*ms)
	w.run(10, 10)
	for _, n := range w.nodes {
		n.took = fixed(500 * ms)
	}
	w.run(10, 5)
	expectShare(t, "afterwards", w.run(10, 90), "a", 0.98)
}

func TestEqualReplicasShareTheLoad(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 0, 13*ms, 13*ms)
		for _, n := range w.nodes {
			n.took = func() time.Duration { return time.Duration(w.rand.ExpFloat64() * float64(400*ms)) }
		}
		c := w.run(10, 60)
		expectShare(t, "equal", c, "a", 0.35)
		expectShare(t, "equal", c, "b", 0.35)
	})
}

func TestMixOfFastAndSlowRequestsStaysOnNearestReplica(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newWorld(seed, 0, 0, 91*ms)
		for _, n := range w.nodes {
			n.took = func() time.Duration { return []time.Duration{2 * ms, 500 * ms}[w.rand.IntN(2)] }
		}
		expectShare(t, "mixed", w.run(10, 120), "a", 0.95)
	})
}

func TestSlowReplicaIsUsedAgainAfterItsLatencySamplesExpire(t *testing.T) {
	w := newWorld(1, 15*ms, 0, 91*ms)
	w.run(10, 5)
	w.nodes["a"].took = fixed(800 * ms)
	w.run(10, 5)
	w.nodes["a"].took = fixed(15 * ms)
	w.pass(2 * sampleMaxAge)
	expectShare(t, "after a pause", w.run(10, 1), "a", 1)
}

func TestSuccessfulRequestAllocatesNothing(t *testing.T) {
	w := newWorld(1, 15*ms, 0, 91*ms)
	w.run(10, 10)
	allocations := testing.AllocsPerRun(100, func() {
		var f placement.Fact
		plan := w.Plan(Request{}, w.now, 0.5)
		w.Fill(&f, "a", &plan, w.now)
		w.Record(&plan, Result{Node: "a", Outcome: Succeeded, Duration: 15 * ms}, w.now)
	})
	if allocations > 0 {
		t.Errorf("%v allocations per request", allocations)
	}
}

func TestQuickRefusalsDoNotMakeAReplicaLookFast(t *testing.T) {
	for _, status := range []Status{Redirected, Refused} {
		w := newWorld(1, time.Second, 0, 2*ms)
		w.run(10, 10)
		for range 20 {
			plan := w.Plan(Request{}, w.now, 0.5)
			w.Record(&plan, Result{Node: "b", Outcome: Succeeded, Status: status, Duration: ms}, w.now)
		}
		expectShare(t, "after the refusals", w.run(10, 10), "a", 1)
	}
}
