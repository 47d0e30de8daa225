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

func init() { register("detour", measureDetour) }

// measureDetour breaks the path between the gateway and the worker under load. The detour is as long as the direct path,
// so the ratios show what relaying itself costs.
func measureDetour(ctx context.Context, binary string) error {
	const interval, url = 100 * time.Millisecond, "http://small.lab/"
	p, err := paths.Start(ctx, paths.Config{Binary: binary})
	if err != nil {
		return err
	}
	defer p.Close()
	relay, err := p.AddRelay(ctx, "lon", p.RTT)
	if err != nil {
		return err
	}
	if err := errors.Join(
		p.Deploy(ctx, "small", wasmtest.DrainingHandler(0), p.Worker),
		p.WaitRelay(ctx, "small", ""),
	); err != nil {
		return err
	}
	direct, errs := paths.Sample(ctx, p.Direct, "http://direct/", 1000, 20, 2*interval)
	directUpload, err := paths.Send(ctx, p.Forwarded, url, 20e6)
	if err := errors.Join(append(errs, err)...); err != nil {
		return err
	}

	p.Break()
	early := make(chan []error, 1)
	go func() {
		_, errs := paths.Sample(ctx, p.Forwarded, url, 1000, 50, interval)
		early <- errs
	}()
	time.Sleep(5 * time.Second)
	relayed, errs := paths.Sample(ctx, p.Forwarded, url, 1000, 100, interval)
	printCount("paths_detour_failed_first_5s", len(<-early), 50)
	printCount("paths_detour_failed_after_5s", len(errs), 100)
	if err := p.WaitRelay(ctx, "small", relay.Region); err != nil || len(relayed) == 0 {
		return errors.Join(append(errs, err)...)
	}
	printRatio("paths_detour_post_vs_direct", stats.NearestRank(relayed, 0.5), stats.NearestRank(direct, 0.5))
	upload, err := paths.Send(ctx, p.Forwarded, url, 20e6)
	if err != nil {
		return err
	}
	printRatio("paths_detour_upload_vs_unrelayed", upload, directUpload)

	p.Lab.Heal()
	healed := time.Now()
	if err := p.WaitRelay(ctx, "small", ""); err != nil {
		return err
	}
	printResult("paths_detour_return_s", time.Since(healed).Seconds())
	return nil
}
