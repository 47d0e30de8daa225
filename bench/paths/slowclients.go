//go:build linux

package main

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/wasm/wasmbin/wasmtest"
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
	const transfers, requests, interval = 200, 300, 25 * time.Millisecond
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
	if _, err := paths.Send(ctx, p.Forwarded, "http://small.lab/", 0); err != nil { // opens the connection
		return err
	}
	alone, errs := paths.Sample(ctx, p.Forwarded, "http://small.lab/", 0, requests, interval)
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
	beside, errs := paths.Sample(ctx, p.Forwarded, "http://small.lab/", 0, requests, interval)
	printCount(name+"_failed", len(errs), requests)
	after, err := p.PeakMemory()
	if err != nil || len(beside) == 0 {
		return errors.Join(err, errors.Join(errs[:min(1, len(errs))]...))
	}
	printRatio(name+"_p99_vs_alone", stats.NearestRank(beside, 0.99), stats.NearestRank(alone, 0.99))
	printResult(name+"_memory_mib", float64(after-before)/(1<<20))
	return nil
}
