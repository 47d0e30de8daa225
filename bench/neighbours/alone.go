//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

// baselineRelease is the commit of release 0.4, the last without fair shares.
const baselineRelease = "ddfab048"

// measureAlone compares the request rate of a hello function with that on baselineRelease.
func measureAlone(ctx context.Context, s *site) error {
	build := exec.CommandContext(ctx, "internal/test/compat/build-release.sh", baselineRelease)
	build.Stderr = os.Stderr
	program, err := build.Output()
	if err != nil {
		return fmt.Errorf("build the baseline: %w", err)
	}
	baseline := &site{bench: s.bench, language: s.language, dir: filepath.Join(s.dir, "baseline")}
	baseline.program, baseline.measure = strings.TrimSpace(string(program)), s.compareRates
	baseline.codeDir = filepath.Join(filepath.Dir(baseline.program), "code") // releases evict each other's code
	if err := os.Mkdir(baseline.dir, 0o700); err != nil {
		return err
	}
	return baseline.run(ctx)
}

// compareRates compares the requests that two sites serve per second of CPU time. It loads both at once, because the
// machine's speed varies by more from one second to the next than the difference to be measured.
func (s *site) compareRates(ctx context.Context, baseline *site) error {
	sites := [2]*site{s, baseline}
	for _, each := range sites {
		if err := each.deploy(ctx, "hello", ""); err != nil {
			return err
		}
	}
	var ratios []float64
	for range max(1, int(s.duration.Seconds())) {
		var loads errgroup.Group
		var costs [2]float64
		for i, each := range sites {
			loads.Go(func() (err error) {
				costs[i], err = each.helloCost(ctx)
				return err
			})
		}
		if err := loads.Wait(); err != nil {
			return err
		}
		ratios = append(ratios, costs[1]/costs[0])
	}
	s.print("rate_vs_release", stats.Median(ratios))
	return nil
}

// helloCost returns the node's CPU seconds per request, during one second with 8 connections.
func (s *site) helloCost(ctx context.Context) (float64, error) {
	var clients errgroup.Group
	var requests atomic.Int64
	before, began := serve.ThreadTimes(s.pids()), time.Now()
	for range 8 {
		clients.Go(func() (err error) {
			for ; err == nil && time.Since(began) < time.Second; requests.Add(1) {
				_, err = s.get(ctx, 0, "hello", "/")
			}
			return err
		})
	}
	err := clients.Wait()
	return serve.CPUSince(before, s.pids()).Seconds() / float64(requests.Load()), err
}
