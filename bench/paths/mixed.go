//go:build linux

package main

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab/paths"
)

func init() { register("mixed", measureMixedWorkload) }

// measureMixedWorkload sends equal traffic from three continents, half of it to the route that makes five queries. It
// compares the mean latency with the best placement of the whole function.
func measureMixedWorkload(ctx context.Context, binary string) error {
	s, err := paths.StartShop(ctx, binary)
	if err != nil {
		return err
	}
	defer s.Close()
	from := []perigee.Region{"fra", "wdc", "syd"}
	visits, err := visitAfterLearning(ctx, s, from...)
	if err != nil {
		return err
	}
	best, err := bestFixedPlacement(ctx, s, meanLatency, from...)
	if err != nil {
		return err
	}
	printRatio("paths_mixed_mean_vs_best_whole", meanLatency(visits), best)
	return nil
}

func meanLatency(visits []paths.Visit) (sum time.Duration) {
	for _, v := range visits {
		sum += v.Took
	}
	return sum / time.Duration(len(visits))
}
