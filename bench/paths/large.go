//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func init() { register("large", measureLargeBodies) }

// largeChunks is the size of a large body in chunks of 64 KiB, which makes 20 MB.
const largeChunks = 305

// measureLargeBodies compares a forwarded download with one over a new TCP connection, on a clean link and after a period
// of packet loss. It also measures small requests during such downloads.
func measureLargeBodies(ctx context.Context, binary string) error {
	p, err := paths.Start(ctx, paths.Config{Binary: binary})
	if err != nil {
		return err
	}
	defer p.Close()
	if err := errors.Join(
		p.Deploy(ctx, "small", wasmtest.DrainingHandler(0), p.Worker),
		p.Deploy(ctx, "large", wasmtest.ChunkedHandler(largeChunks, 0), p.Worker),
	); err != nil {
		return err
	}
	download := func(limit time.Duration) (time.Duration, error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return paths.Send(ctx, p.Forwarded, "http://large.lab/", 0)
	}
	sampleSmall := func() ([]time.Duration, []error) {
		return paths.Sample(ctx, p.Forwarded, "http://small.lab/", 0, 100, 20*time.Millisecond)
	}
	if _, err := paths.Send(ctx, p.Forwarded, "http://small.lab/", 0); err != nil { // opens the connection
		return err
	}
	alone, errs := sampleSmall()
	direct, err := paths.Send(ctx, p.Direct, fmt.Sprintf("http://direct/?bytes=%d", largeChunks<<16), 0)
	if err := errors.Join(append(errs, err)...); err != nil {
		return err
	}
	clean, err := download(10 * time.Second)
	if err != nil {
		return err
	}
	printRatio("paths_large_vs_direct", clean, direct)

	p.SetLoss(0.01)
	_, _ = download(5 * time.Second) // too slow to finish
	p.SetLoss(0)
	time.Sleep(time.Second)
	recovered, err := download(30 * time.Second)
	if err != nil {
		return err
	}
	printRatio("paths_large_after_loss_vs_direct", recovered, direct)

	done := make(chan error)
	go func() {
		_, first := download(5 * time.Second)
		_, second := download(5 * time.Second)
		done <- errors.Join(first, second)
	}()
	beside, errs := sampleSmall()
	if err := errors.Join(append(errs, <-done)...); err != nil {
		return err
	}
	printRatio("paths_large_small_p99_vs_alone", stats.NearestRank(beside, 0.99), stats.NearestRank(alone, 0.99))
	return nil
}
