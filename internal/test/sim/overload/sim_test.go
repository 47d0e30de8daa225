package overload

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee/runtime/overload"
)

// TestProductionLimiterKeepsGoodputUnderOverload: asked for three times what it can do, the worker does almost all that it can, in time, whatever
// requests take; asked for less, it refuses next to nothing.
func TestProductionLimiterKeepsGoodputUnderOverload(t *testing.T) {
	for _, k := range Kinds() {
		for _, load := range []float64{0.8, 3} {
			r := Run(Config{Seed: 1, Kind: k, Limit: Production, Load: load})
			if r.Goodput < 0.95 || r.P99 > 700*time.Millisecond {
				t.Errorf("%s at %g: %+v", k, load, r)
			}
		}
	}
}

// TestSingleNodeQueuesBurstsInsteadOfRefusing: on the only node that can take the requests some wait for long, but those of a burst are all answered, and
// where too many come, most of what can be done is done in time.
func TestSingleNodeQueuesBurstsInsteadOfRefusing(t *testing.T) {
	if r := Run(Config{Seed: 1, Kind: HeavyTailed, Limit: ProductionSingleNode, Load: 0.8}); r.Goodput < 0.99 || r.Refused > 0 {
		t.Errorf("%+v", r)
	}
	if r := Run(Config{Seed: 1, Kind: HeavyTailed, Limit: ProductionSingleNode, Load: 3}); r.Goodput < 0.8 || r.P99 > overload.Burst {
		t.Errorf("too much: %+v", r)
	}
}

// TestSimulatedQueueMatchesProductionQueue: all limits stand before the same queue. One that never moves gives the same answers there as in
// runtime/overload.
func TestSimulatedQueueMatchesProductionQueue(t *testing.T) {
	const n = 2 * cpuCount
	for _, load := range []float64{0.8, 3} {
		c := Config{Seed: 1, Kind: HeavyTailed, Load: load}
		theirs := run(c, productionLimiter{overload.New(n, n), &overload.Flow{}, false})
		if mine := run(c, &inFlightLimiter{limitAlgorithm: fixedLimit(n)}); mine != theirs {
			t.Errorf("at %g: %+v, in runtime/overload %+v", load, mine, theirs)
		}
	}
}
