package routing

import (
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

// The production policy must also clearly beat routing by gossiped load alone, and a run must depend only on its
// Config.
func TestRoutingTailLatencyIsCloseToThatOfIdealRouter(t *testing.T) {
	need.Long(t)
	for _, kind := range Kinds() {
		t.Run(string(kind), func(t *testing.T) {
			run := func(p Policy) []time.Duration {
				r := Run(Config{Seed: 7, Kind: kind, Policy: p, Load: 0.5, Duration: 20 * time.Second})
				if r.Failed > 0 {
					t.Errorf("%s: %d requests failed", p, r.Failed)
				}
				return r.Latencies
			}
			ours := run(Production)
			if !slices.Equal(ours, run(Production)) {
				t.Fatal("two runs with one seed differ")
			}
			p := func(took []time.Duration) float64 { return stats.Quantile(took, 0.99).Seconds() * 1000 }
			our, oracle, gossip := p(ours), p(run(Oracle)), p(run(LeastLoaded))
			t.Logf("p99 %.0f ms, oracle %.0f ms, least loaded by gossip %.0f ms, of %d requests", our, oracle, gossip, len(ours))
			if our > 1.4*oracle || our > 0.3*gossip {
				t.Errorf("p99 %.0f ms; the oracle has %.0f ms, gossip %.0f ms", our, oracle, gossip)
			}
		})
	}
}

// All workers of the busy region die and later return.
func TestTrafficFailsOverAndReturnsAfterRegionLoss(t *testing.T) {
	r := Run(Config{Seed: 3, Kind: Exponential, Policy: Production, Load: 0.4, Duration: 40 * time.Second, OutageAt: 15 * time.Second, OutageDuration: 10 * time.Second})
	if r.Failed > 0 {
		t.Errorf("%d requests were never answered", r.Failed)
	}
	if n := r.ServedByRegion[20][0]; n != 0 {
		t.Errorf("%d requests ran in a region without nodes", n)
	}
	if before, after := r.ServedByRegion[12][0], r.ServedByRegion[38][0]; after < before/2 {
		t.Errorf("%d requests a second ran there before, %d long after", before, after)
	}
	if worst := stats.Quantile(r.LatenciesBySecond[20], 0.99); worst > 2*time.Second {
		t.Errorf("p99 %v while the region is gone", worst)
	}
}
