//go:build linux

package main

import (
	"context"

	"github.com/perigee-edge/perigee/internal/test/sim/locality"
)

func init() { register("simulated", simulatedWorkloads) }

// simulatedWorkloads measures the choice of regions. Tune the decisions only with seeds below firstSeed.
func simulatedWorkloads(context.Context, string) error {
	const firstSeed, workloads = 3_000_000, 1000
	f := locality.Run(firstSeed, workloads)
	printCount("paths_sim_worse_than_nearest", f.Worse, workloads)
	printResult("paths_sim_p50_vs_oracle", f.OracleMedian)
	printResult("paths_sim_p95_vs_oracle", f.OracleP95)
	printResult("paths_sim_most_changes", float64(f.MostChanges))
	printResult("paths_sim_undo_p50_requests", f.UndoMedian)
	printResult("paths_sim_undo_p95_requests", f.UndoP95)
	printResult("paths_sim_compared_pct", f.ComparedPercent)
	printResult("paths_sim_comparisons_add_pct", f.AddedPercent)
	return nil
}
