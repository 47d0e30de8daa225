//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	manyFunctions  = 300
	idleCostWindow = 4 * time.Minute // two of the garbage collections that Go forces
)

// measureGroups compares puts that are spread over 300 functions with the baseline's.
func (b *bench) measureGroups(ctx context.Context, dir string) error {
	putToAny := func(c client, ctx context.Context, key string) error {
		return c.put(ctx, fmt.Sprint("f", rand.IntN(b.scaled(manyFunctions))), key)
	}
	return b.withManyFunctions(ctx, dir, func(both comparison) error {
		return both.measure(
			row{"groups_put", 3, writeCost(ctx, putToAny, writers, b.scaled(2000))},
			row{"groups_lossy_neighbour", b.scaled(3), timeBesideUpload(ctx, putToAny, 5)},
		)
	})
}

// measureIdleCost compares all that three nodes with 300 idle functions use with the baseline's, in the same period.
func (b *bench) measureIdleCost(ctx context.Context, dir string) error {
	return b.withManyFunctions(ctx, dir, func(both comparison) error {
		if err := sleep(ctx, time.Duration(b.scale*float64(idleSettling))); err != nil {
			return err
		}

		var results [2]figures
		var measuring errgroup.Group
		for side, c := range both {
			measuring.Go(func() (err error) {
				results[side], err = c.idleCost(ctx, time.Duration(b.scale*float64(idleCostWindow)))
				return err
			})
		}
		if err := measuring.Wait(); err != nil {
			return err
		}

		printComparison("idle_node", results)
		return nil
	})
}

// idleCost returns the averages for one node.
func (c *labCluster) idleCost(ctx context.Context, window time.Duration) (figures, error) {
	used, err := c.consumption(func() error { return sleep(ctx, window) })

	var connections float64
	for _, m := range c.Members() {
		open, errMetric := metric(ctx, m, "perigee_peerlink_connections")
		connections, err = connections+open, errors.Join(err, errMetric)
	}

	nodeSeconds := idleNodes * window.Seconds()
	return figures{
		"cpu_pct":     100 * used.cpuSeconds / nodeSeconds,
		"bytes_per_s": used.sentBytes / nodeSeconds,
		"connections": connections / idleNodes,
	}, err
}

// withManyFunctions compares clusters in which each of 300 functions has written a key. One more has a blob store.
func (b *bench) withManyFunctions(ctx context.Context, dir string, use func(comparison) error) error {
	functions := map[string]string{photosFunction: manifest + photosManifest}
	for i := range b.scaled(manyFunctions) {
		functions[fmt.Sprint("f", i)] = manifest
	}

	return b.withComparison(ctx, dir, functions, func(both comparison) error {
		for name := range functions {
			for _, c := range both {
				if err := c.primary.put(ctx, name, "key"); err != nil {
					return err
				}
			}
		}
		return use(both)
	})
}
