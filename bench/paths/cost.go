//go:build linux

package main

import (
	"context"
	"flag"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

var baseline = flag.String("baseline", "", "`path` of another perigee binary, which the row cost compares with")

func init() { register("cost", measureCost) }

// costJob is a series of identical requests.
type costJob struct {
	name, url string
	upload    int64
	requests  int
}

// measureCost measures the CPU time that both nodes spend on a forwarded request. It takes turns with the baseline, so that
// other load on the machine affects both alike.
func measureCost(ctx context.Context, binary string) error {
	const rounds = 5
	var sites []*paths.Site
	for _, program := range []string{binary, *baseline} {
		if program == "" {
			continue
		}
		s, err := paths.StartSite(ctx, paths.Config{Binary: program, RTT: time.Millisecond})
		if err != nil {
			return err
		}
		defer s.Close()
		if err := s.Deploy(ctx, "small", wasmtest.DrainingHandler(0), s.Worker); err != nil {
			return err
		}
		sites = append(sites, s)
	}

	for _, job := range []costJob{
		{"paths_hop_cpu_us", "http://small.lab/", 0, 300},
		{"paths_page_cpu_us", paths.PageURL, 0, 100},
		{"paths_download_cpu_us", "http://site.lab/?bytes=10000000", 0, 1},
		{"paths_upload_cpu_us", "http://site.lab/", 10e6, 1},
	} {
		costs := make([][]time.Duration, len(sites))
		for range rounds {
			for i, s := range sites {
				cost, err := job.run(ctx, s)
				if err != nil {
					return err
				}
				costs[i] = append(costs[i], cost)
			}
		}

		printResult(job.name, stats.Median(costs[0]).Seconds()*1e6)
		if *baseline != "" {
			printRatio(job.name+"_vs_baseline", stats.Median(costs[0]), stats.Median(costs[1]))
		}
	}
	return nil
}

// run returns the CPU time for one request.
func (j costJob) run(ctx context.Context, s *paths.Site) (time.Duration, error) {
	before, err := s.CPUTime()
	if err != nil {
		return 0, err
	}
	for range j.requests {
		if _, err := paths.Send(ctx, s.Forwarded, j.url, j.upload); err != nil {
			return 0, err
		}
	}
	after, err := s.CPUTime()
	return (after - before) / time.Duration(j.requests), err
}
