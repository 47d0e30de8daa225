package main

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
)

// The least time and the least number of requests in one measurement of CPU time.
const (
	cpuSampleTime     = 150 * time.Millisecond
	cpuSampleRequests = 4
)

// cpuMillisPerRequest sends requests one at a time, so that none is counted in part.
func (s *runningServer) cpuMillisPerRequest(ctx context.Context) (float64, error) {
	before, requests := serve.ThreadTimes(s.pids), 0
	for start := time.Now(); requests < cpuSampleRequests || time.Since(start) < cpuSampleTime; requests++ {
		if err := serve.Await(ctx, s.addr, host, s.target, s.headers...); err != nil {
			return 0, err
		}
	}
	return serve.CPUSince(before, s.pids).Seconds() * 1e3 / float64(requests), nil
}
