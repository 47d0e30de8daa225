//go:build linux

package main

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab/paths"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func init() { register("post", measurePost) }

// measurePost compares a forwarded POST of 1 KB with one over a direct connection, which takes one round trip.
func measurePost(ctx context.Context, binary string) error {
	p, err := paths.Start(ctx, paths.Config{Binary: binary})
	if err != nil {
		return err
	}
	defer p.Close()
	if err := p.Deploy(ctx, "small", wasmtest.DrainingHandler(0), p.Worker); err != nil {
		return err
	}
	direct, directErrs := paths.Sample(ctx, p.Direct, "http://direct/", 1000, 25, 200*time.Millisecond)
	forwarded, errs := paths.Sample(ctx, p.Forwarded, "http://small.lab/", 1000, 25, 200*time.Millisecond)
	if err := errors.Join(append(errs, directErrs...)...); err != nil {
		return err
	}
	printRatio("paths_post_vs_direct", stats.NearestRank(forwarded, 0.5), stats.NearestRank(direct, 0.5))
	return nil
}
