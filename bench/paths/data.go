//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

func init() { register("data", measureRouteWithData) }

const (
	learningTime  = time.Minute // traffic before the measurement
	measuringTime = 10 * time.Second
)

// measureRouteWithData calls a function without placement rules from Sydney. It compares the route that makes five
// queries to Frankfurt with the best fixed placement, and counts the requests of the other route that leave Sydney.
func measureRouteWithData(ctx context.Context, binary string) error {
	s, err := paths.StartShop(ctx, binary)
	if err != nil {
		return err
	}
	defer s.Close()
	visits, err := visitAfterLearning(ctx, s, "syd")
	if err != nil {
		return err
	}
	median := func(visits []paths.Visit) time.Duration {
		var times []time.Duration
		for _, v := range visits {
			if v.Path == paths.Checkout {
				times = append(times, v.Took)
			}
		}
		return stats.NearestRank(times, 0.5)
	}
	best, err := bestFixedPlacement(ctx, s, median, "syd")
	if err != nil {
		return err
	}
	printRatio("paths_data_p50_vs_best_fixed", median(visits), best)
	pages, away := 0, 0
	for _, v := range visits {
		if v.Path == paths.Page {
			pages++
			if v.RanIn != "syd" {
				away++
			}
		}
	}
	printCount("paths_no_data_left_sydney", away, pages)
	return nil
}

// visitAfterLearning deploys a function without placement rules, and returns its visits after learningTime.
func visitAfterLearning(ctx context.Context, s *paths.Shop, from ...perigee.Region) ([]paths.Visit, error) {
	if err := s.Deploy(ctx, "shop", ""); err != nil {
		return nil, err
	}
	if _, err := s.Visits(ctx, "shop", learningTime, from...); err != nil {
		return nil, err
	}
	visits, err := s.Visits(ctx, "shop", measuringTime, from...)
	times := map[string][]time.Duration{}
	for _, v := range visits {
		group := fmt.Sprintf("%s from %s ran in %s", v.Path, v.From, v.RanIn)
		times[group] = append(times[group], v.Took)
	}
	for _, group := range slices.Sorted(maps.Keys(times)) {
		fmt.Fprintf(os.Stderr, "%s: %d requests, median %v\n", group, len(times[group]), stats.NearestRank(times[group], 0.5).Round(100*time.Microsecond))
	}
	return visits, err
}

// bestFixedPlacement returns the lowest result of the same traffic with the whole function in one region, or beside all
// of its clients.
func bestFixedPlacement(ctx context.Context, s *paths.Shop, result func([]paths.Visit) time.Duration, from ...perigee.Region) (time.Duration, error) {
	var results []time.Duration
	for i, pin := range []string{`"fra"`, `"wdc"`, `"syd"`, `"fra", "wdc", "syd"`} {
		name := fmt.Sprint("fixed", i)
		if err := s.Deploy(ctx, name, "near = \"client\"\npin = ["+pin+"]"); err != nil {
			return 0, err
		}
		_, connectErr := s.Visits(ctx, name, 2*time.Second, from...)
		visits, err := s.Visits(ctx, name, 4*time.Second, from...)
		if err := errors.Join(connectErr, err); err != nil {
			return 0, err
		}
		results = append(results, result(visits))
	}
	return slices.Min(results), nil
}
