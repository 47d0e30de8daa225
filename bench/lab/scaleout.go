//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// All nodes share this machine's CPUs, so capacity is modeled with a sleeping function and a concurrency limit.
// Five times the base load exceeds the capacity of two replicas.
const (
	scaleOutServiceTime = 100 * time.Millisecond // how long a request takes
	scaleOutConcurrency = 8                      // concurrency per node, which allows 80 requests per second

	baseRequestsPerSecond  = 40 // requests per second
	surgeRequestsPerSecond = 5 * baseRequestsPerSecond
	baseLoadDuration       = 40 * time.Second
	surgeDuration          = 30 * time.Second

	p99Window                 = 500 * time.Millisecond // window for computing p99 latency
	requiredStableP99Duration = 5 * time.Second        // how long p99 latency must stay within the limit
)

// measureScaleOut raises the load on one region fivefold and measures the time until p99 latency stays within twice
// the baseline for five seconds. Failed requests count as infinitely slow.
func measureScaleOut(ctx context.Context, b *benchEnv) error {
	c, err := b.startCluster(ctx, lab.Config{}, "fra", "fra", "fra", "fra", "wdc", "syd")
	if err != nil {
		return err
	}
	defer c.Lab.Close()
	if err := b.deployWarm(ctx, c, "elastic", wasmtest.SleepingHandler(scaleOutServiceTime, "done").Bytes(), fmt.Sprintf("[limits]\nconcurrency = %d", scaleOutConcurrency)); err != nil {
		return err
	}
	callers := slices.DeleteFunc(c.Members(), func(m *cluster.Member) bool { return m.Region != "fra" })

	began := time.Now()
	surge := began.Add(baseLoadDuration)
	watching, enough := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() { logReplicaChanges(watching, callers[0], "elastic", surge) })
	calm := generateLoad(ctx, "elastic", callers, baseRequestsPerSecond, baseLoadDuration)
	surged := generateLoad(ctx, "elastic", callers, surgeRequestsPerSecond, surgeDuration)
	enough()
	watch.Wait()

	steady := slices.DeleteFunc(calm, func(r response) bool { return r.began.Before(surge.Add(-10 * time.Second)) })
	before := stats.NearestRank(latencies(steady), 0.99)
	failed := slices.DeleteFunc(slices.Clone(surged), func(r response) bool { return r.err == nil })
	for _, r := range failed[:min(len(failed), 3)] {
		logf("scaleout: a request that began %v into the surge failed after %v: %v", r.began.Sub(surge).Round(time.Millisecond), r.latency.Round(time.Millisecond), r.err)
	}
	logf("scaleout: latency was p50 %v and p99 %v before the surge, and p99 %v in its last 10 s", stats.NearestRank(latencies(steady), 0.5).Round(time.Millisecond), before.Round(time.Millisecond),
		stats.NearestRank(latencies(slices.DeleteFunc(slices.Clone(surged), func(r response) bool { return r.began.Before(surge.Add(surgeDuration - 10*time.Second)) })), 0.99).Round(time.Millisecond))
	printResult("scaleout_s", recoveryTime(surged, surge, 2*before).Seconds())
	printCount("scaleout_failed", len(failed), len(surged))
	return ctx.Err()
}

// latencies returns the latencies, treating failed requests as infinitely slow.
func latencies(all []response) []time.Duration {
	took := make([]time.Duration, len(all))
	for i, r := range all {
		took[i] = r.latency
		if r.err != nil {
			took[i] = time.Hour
		}
	}
	return took
}

// recoveryTime returns the time after since at which p99 latency settles within limit. If it never does, the
// result is the end of the last window.
func recoveryTime(all []response, since time.Time, limit time.Duration) time.Duration {
	slots := make([][]response, 0, surgeDuration/p99Window)
	for _, r := range all {
		i := int(r.began.Sub(since) / p99Window)
		for len(slots) <= i {
			slots = append(slots, nil)
		}
		slots[i] = append(slots[i], r)
	}
	good := 0
	for i, in := range slots {
		good++
		if len(in) > 0 && stats.NearestRank(latencies(in), 0.99) > limit {
			good = 0
		}
		if good == int(requiredStableP99Duration/p99Window) {
			return time.Duration(i+1-good) * p99Window
		}
	}
	return time.Duration(len(slots)) * p99Window
}

// logReplicaChanges logs each change to a function's replicas, as seen by one node.
func logReplicaChanges(ctx context.Context, m *cluster.Member, name string, zero time.Time) {
	before := ""
	for ctx.Err() == nil {
		s, _, err := m.Client.Function(ctx, name)
		if err == nil {
			var warm, planned []string
			for _, h := range s.Replicas {
				if h.Warmth == perigee.Warm {
					warm = append(warm, string(h.Node))
				}
			}
			for _, id := range s.Plan.Replicas {
				planned = append(planned, string(id))
			}
			slices.Sort(warm)
			slices.Sort(planned)
			if now := fmt.Sprintf("planned %s, warm %s", strings.Join(planned, " "), strings.Join(warm, " ")); now != before {
				logf("scaleout: %+.1f s: %s; %+v", time.Since(zero).Seconds(), now, s.Calls)
				before = now
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
}
