//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func init() {
	register("slow", func(ctx context.Context, binary string) error {
		return measureSlowClients(ctx, "paths_slow", paths.Config{Binary: binary})
	})
	register("slow-tcp", func(ctx context.Context, binary string) error {
		return measureSlowClients(ctx, "paths_slow_tcp", paths.Config{Binary: binary, NoUDP: true})
	})
}

// measureSlowClients compares small requests beside 200 slow transfers with small requests alone. Half of the
// transfers are downloads by slow clients, and half are uploads to a function that reads slowly.
func measureSlowClients(ctx context.Context, name string, cfg paths.Config) error {
	const transfers = 200
	p, err := paths.Start(ctx, cfg)
	if err != nil {
		return err
	}
	defer p.Close()
	if err := errors.Join(
		p.Deploy(ctx, "small", wasmtest.DrainingHandler(0), p.Worker),
		p.Deploy(ctx, "source", wasmtest.ChunkedHandler(1000, 0), p.Worker),
		p.Deploy(ctx, "sink", wasmtest.DrainingHandler(300*time.Millisecond), p.Worker),
	); err != nil {
		return err
	}
	if _, errs := sampleBothPaths(ctx, p, smallRequests/4); len(errs) > 0 { // opens the connections
		return errs[0]
	}
	alone, errs := sampleBothPaths(ctx, p, smallRequests)
	before, err := p.PeakMemory()
	if err := errors.Join(append(errs, err)...); err != nil {
		return err
	}
	stopUploads, err := p.EndlessUploads(ctx, "sink", transfers/2)
	if err != nil {
		return err
	}
	defer stopUploads()
	stopDownloads, err := p.SlowDownloads(ctx, "source", transfers/2)
	if err != nil {
		return err
	}
	defer stopDownloads()
	time.Sleep(5 * time.Second) // until the buffers are full, the transfers are not slow
	traffic, began := p.Gateway.Traffic(), time.Now()
	beside, errs := sampleBothPaths(ctx, p, smallRequests)
	logTraffic(name, traffic, p.Gateway.Traffic(), time.Since(began))
	printCount(name+"_failed", len(errs), smallRequests)
	after, err := p.PeakMemory()
	if err != nil || len(beside.forwarded) == 0 || len(beside.direct) == 0 {
		return errors.Join(err, errors.Join(errs[:min(1, len(errs))]...))
	}
	printRatio(name+"_p50_vs_alone", stats.NearestRank(beside.forwarded, 0.5), stats.NearestRank(alone.forwarded, 0.5))
	printRatio(name+"_p99_vs_alone", stats.NearestRank(beside.forwarded, 0.99), stats.NearestRank(alone.forwarded, 0.99))
	printRatio(name+"_direct_p99_vs_alone", stats.NearestRank(beside.direct, 0.99), stats.NearestRank(alone.direct, 0.99))
	printResult(name+"_memory_mib", float64(after-before)/(1<<20))
	return nil
}

const smallRequests, smallRequestInterval = 300, 25 * time.Millisecond

// pathTimes holds the times of requests that were sent during the same period.
type pathTimes struct{ forwarded, direct []time.Duration }

// sampleBothPaths sends n small requests through Perigee, and n directly. The direct ones show how much of a delay comes
// from the link's queue or from a busy machine. It returns the errors of the forwarded requests.
func sampleBothPaths(ctx context.Context, p *paths.Path, n int) (t pathTimes, errs []error) {
	var wg sync.WaitGroup
	wg.Go(func() { t.direct, _ = paths.Sample(ctx, p.Direct, "http://direct/", 0, n, smallRequestInterval) })
	t.forwarded, errs = paths.Sample(ctx, p.Forwarded, "http://small.lab/", 0, n, smallRequestInterval)
	wg.Wait()
	return t, errs
}

// logTraffic logs the use of a node's link, which shows whether the transfers were slow and still moving.
func logTraffic(name string, before, after lab.Traffic, elapsed time.Duration) {
	mbits := func(bytes int64) float64 { return float64(bytes) * 8 / 1e6 / elapsed.Seconds() }
	fmt.Fprintf(os.Stderr, "%s: the gateway sent %.0f Mbit/s and received %.0f Mbit/s; %d packets were dropped\n", name,
		mbits(after.SentBytes-before.SentBytes), mbits(after.ReceivedBytes-before.ReceivedBytes), after.Dropped-before.Dropped)
}
