//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

// measureCost compares puts with those of the program in BASELINE. Each runs three nodes, and they take turns.
func (b *bench) measureCost(ctx context.Context, dir string) error {
	baseline := *b
	if baseline.program = os.Getenv("BASELINE"); !filepath.IsAbs(baseline.program) {
		return errors.New("set BASELINE to the absolute path of another perigee binary")
	}
	if err := os.Setenv("XDG_CACHE_HOME", filepath.Join(dir, "cache")); err != nil { // releases evict each other's compiled code
		return err
	}
	return b.withReplicatedState(ctx, filepath.Join(dir, "new"), manifest, func(ours *survive.Cluster, ourClient client) error {
		return baseline.withReplicatedState(ctx, filepath.Join(dir, "baseline"), manifest, func(theirs *survive.Cluster, theirClient client) error {
			for _, n := range []int{1, writers} {
				figures := map[string][]float64{}
				for range b.scaled(throughputTurns) {
					our, errOur := putCost(ctx, ours, ourClient, n)
					their, errTheir := putCost(ctx, theirs, theirClient, n)
					if err := errors.Join(errOur, errTheir); err != nil {
						return err
					}
					for name := range our {
						for suffix, x := range map[string]float64{"": our[name], "_baseline": their[name], "_vs_baseline": our[name] / their[name]} {
							figures[name+suffix] = append(figures[name+suffix], x)
						}
					}
				}
				for _, name := range slices.Sorted(maps.Keys(figures)) {
					printFigure(fmt.Sprintf("state_cost_%d_%s", n, name), stats.Median(figures[name]))
				}
			}
			return nil
		})
	})
}

// putCost runs one turn. The costs are per put, for all three nodes together.
func putCost(ctx context.Context, c *survive.Cluster, client client, writers int) (map[string]float64, error) {
	var puts atomic.Int64
	cpuBefore, writesBefore, errBefore := clusterUsage(c)
	rate, err := putRate(writers, func(key string) error { puts.Add(1); return client.put(ctx, function, key) })
	cpu, writes, errAfter := clusterUsage(c)
	n := float64(puts.Load())
	return map[string]float64{"puts_per_s": rate, "cpu_us": (cpu - cpuBefore) / n, "write_calls": (writes - writesBefore) / n}, errors.Join(errBefore, err, errAfter)
}

// clusterUsage returns the CPU time of three nodes in microseconds, and the number of their write system calls.
func clusterUsage(c *survive.Cluster) (cpu, writes float64, err error) {
	const tickMicroseconds = 10_000
	for i := range 3 {
		stat, errStat := os.ReadFile(fmt.Sprintf("/proc/%d/stat", c.PID(i)))
		io, errIO := os.ReadFile(fmt.Sprintf("/proc/%d/io", c.PID(i)))
		if err := errors.Join(errStat, errIO); err != nil {
			return 0, 0, err
		}
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')'):]))
		_, calls, _ := strings.Cut(string(io), "syscw:")
		user, errUser := strconv.ParseFloat(fields[12], 64)
		system, errSystem := strconv.ParseFloat(fields[13], 64)
		count, errCount := strconv.ParseFloat(strings.Fields(calls)[0], 64)
		cpu, writes, err = cpu+(user+system)*tickMicroseconds, writes+count, errors.Join(err, errUser, errSystem, errCount)
	}
	return cpu, writes, err
}
