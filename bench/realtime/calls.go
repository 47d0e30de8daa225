//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	callers        = 8 // connections of wrk
	cpuSampleCalls = 100
)

// measureCalls has a Worker call one object by RPC: once in each request, or many times in a row, which leaves out the
// cost of HTTP and of starting the Worker.
func (b *bench) measureCalls(ctx context.Context, dir string) error {
	return b.withServers(ctx, dir, func(servers [2]server) error {
		for _, load := range []struct {
			name, method string
			calls        int // in each request
		}{{"read", "read", 1}, {"write", "write", 1}, {"read_series", "read", 20}, {"write_series", "write", 20}} {
			var samples [2][]serve.Sample
			var cpu [2][]time.Duration // for each call
			path := fmt.Sprintf("/counter/first/%s?count=%d", load.method, load.calls)
			for range 1 + b.scaled(5) {
				for i, s := range servers {
					each, errCPU := s.cpuPerRequest(ctx, path, cpuSampleCalls/load.calls) // meanwhile the other server finishes its requests
					sample, err := serve.Load(ctx, s.addr, s.host, path, callers)
					if err := errors.Join(errCPU, err); err != nil {
						return fmt.Errorf("%s%s: %w", s.prefix, load.name, err)
					}
					samples[i], cpu[i] = append(samples[i], sample), append(cpu[i], each/time.Duration(load.calls))
				}
			}
			for i, s := range servers { // the first round is the warm-up
				printFigure(s.prefix+load.name+"_calls_per_s", float64(load.calls)*serve.Median(samples[i][1:], serve.Sample.PerSecond))
				printFigure(s.prefix+load.name+"_cpu_ms", stats.Median(cpu[i][1:]).Seconds()*1000)
			}
			printFigure(load.name+"_calls_vs_workerd", serve.MedianRatio(samples[1][1:], samples[0][1:], serve.Sample.PerSecond))
		}
		return nil
	})
}

// cpuPerRequest sends requests one at a time, so that none is counted in part.
func (s server) cpuPerRequest(ctx context.Context, path string, requests int) (time.Duration, error) {
	pids := []int{s.pid}
	before := serve.ThreadTimes(pids)
	for range requests {
		if err := serve.Await(ctx, s.addr, s.host, path); err != nil {
			return 0, err
		}
	}
	return serve.CPUSince(before, pids) / time.Duration(requests), nil
}
