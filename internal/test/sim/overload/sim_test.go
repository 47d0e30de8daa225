package overload

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime/overload"
)

// At three times its capacity, the worker completes nearly as many requests in time as it can, for any distribution of
// service times. Below capacity, it refuses almost none.
func TestConcurrencyLimiterKeepsThroughputAtThreeTimesCapacity(t *testing.T) {
	need.Long(t)
	for _, k := range Kinds() {
		for _, load := range []float64{0.8, 3} {
			r := Run(Config{Seed: 1, Kind: k, Limit: Production, Load: load})
			if r.Goodput < 0.95 || r.P99 > 700*time.Millisecond {
				t.Errorf("%s at %g: %+v", k, load, r)
			}
		}
	}
}

// On the only eligible node, some requests wait long, but a whole burst is served. Under sustained overload, most of
// the capacity still produces timely responses.
func TestSingleNodeQueuesBurstsInsteadOfRefusing(t *testing.T) {
	if r := Run(Config{Seed: 1, Kind: HeavyTailed, Limit: ProductionSingleNode, Load: 0.8}); r.Goodput < 0.99 || r.Refused > 0 {
		t.Errorf("%+v", r)
	}
	const longest = overload.Burst + 500*time.Millisecond // the wait, and then the request itself
	if r := Run(Config{Seed: 1, Kind: HeavyTailed, Limit: ProductionSingleNode, Load: 3}); r.Goodput < 0.8 || r.P99 > longest {
		t.Errorf("too much: %+v", r)
	}
}

// All limiters in the simulation share one queue implementation. With a fixed limit, it must give the same results as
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
