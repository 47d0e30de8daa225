//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee/internal/test/stats"
)

// comparison has a cluster of this build and one of the program in BASELINE, in that order.
type comparison [2]*labCluster

// figures are the results of one turn, by the last part of their names.
type figures map[string]float64

// withComparison calls use with two clusters that run the same functions, given their manifests by name.
func (b *bench) withComparison(ctx context.Context, dir string, functions map[string]string, use func(comparison) error) (err error) {
	baseline := os.Getenv("BASELINE")
	if !filepath.IsAbs(baseline) {
		return errors.New("set BASELINE to the absolute path of another perigee binary")
	}

	var both comparison
	for i, program := range []string{b.program, baseline} {
		both[i], err = b.startLabCluster(ctx, program, filepath.Join(dir, fmt.Sprint(i)), functions)
		if err != nil {
			return err
		}
		defer both[i].Lab.Close()
	}

	prepared()
	return use(both)
}

// row is a measurement that each cluster takes in turn.
type row struct {
	name  string
	turns int
	take  func(*labCluster) (figures, error)
}

// measure prints the figures of some rows.
func (both comparison) measure(rows ...row) (err error) {
	for _, r := range rows {
		turns := make([][2]figures, r.turns)
		for turn := range turns {
			for _, side := range []int{turn % 2, 1 - turn%2} {
				turns[turn][side], err = r.take(both[side])
				if err != nil {
					return fmt.Errorf("%s: %w", r.name, err)
				}
			}
		}
		printComparison(r.name, turns...)
	}
	return nil
}

// printComparison prints the median of each figure, and of its ratios to the baseline's in the same turn.
func printComparison(row string, turns ...[2]figures) {
	for _, unit := range slices.Sorted(maps.Keys(turns[0][0])) {
		var values, ratios []float64
		for _, turn := range turns {
			values = append(values, turn[0][unit])
			ratios = append(ratios, turn[0][unit]/turn[1][unit])
		}

		name := "state_" + row + "_" + unit
		printFigure(name, stats.Median(values))
		printFigure(name+"_vs_baseline", stats.Median(ratios))
	}
}
