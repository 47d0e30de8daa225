// Command placement benchmarks the planner; see bench/README.md. SEED sets the random seed, which is printed to
// standard error.
package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/internal/test/sim/placement"
)

func main() {
	seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64() >> 32
	}
	fmt.Fprintf(os.Stderr, "SEED=%d\n", seed)
	r := rand.New(rand.NewPCG(seed, 0))

	v := placement.RandomCluster(r, 1000, 10_000)
	fleet, full := placement.TimeFullPlan(v)
	for range 4 { // report the slowest run
		_, again := placement.TimeFullPlan(v)
		full = max(full, again)
	}
	leave, join, function := placement.TimeIncrementalPlans(r, v, fleet, 40)
	fmt.Fprintf(os.Stderr, "replanning time: node leaves %v, node joins %v, function changes %v\n", leave, join, function)
	fmt.Printf("plan_full_ms %.0f\nplan_delta_ms %.1f\n", ms(full), ms(max(leave, join, function)))
	fmt.Printf("plan_moves_pct %.2f\n", 100*placement.MovedReplicaFraction(placement.RandomCluster(r, 100, 1000)))
	fmt.Printf("plan_regret_pct %.2f\n", meanExtraCost(r, 200))
	share, requests := placement.WarmShare(r)
	fmt.Printf("warm_share_pct %.3f\nwarm_share_trials %d\n", 100*share, requests)
}

// meanExtraCost returns the mean extra cost over optimal placement across random clusters, in percent.
func meanExtraCost(r *rand.Rand, worlds int) float64 {
	sum, worst := 0.0, 0.0
	for range worlds {
		one, err := placement.ExtraCostOverOptimum(r)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		sum, worst = sum+one, max(worst, one)
	}
	fmt.Fprintf(os.Stderr, "highest extra cost over the optimal placement in %d clusters: %.1f %%\n", worlds, 100*worst)
	return 100 * sum / float64(worlds)
}

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
