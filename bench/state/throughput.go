//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

const (
	writers         = 32
	throughputKeys  = 100_000 // each put goes to a random one of these keys
	throughputTurns = 5
	turnDuration    = 4 * time.Second
)

// measureThroughput alternates between three nodes and three etcd members. Both receive puts at their leader.
func (b *bench) measureThroughput(ctx context.Context, dir string) error {
	etcd, err := startEtcd(ctx, dir, b.host)
	if err != nil {
		return err
	}
	defer etcd.stop()
	return b.withReplicatedState(ctx, dir, manifest, func(_ *survive.Cluster, client client) error {
		var ours, theirs, ratios []float64
		for range b.scaled(throughputTurns) {
			our, errOur := putRate(writers, func(key string) error { return client.put(ctx, function, key) })
			their, errTheir := putRate(writers, func(key string) error { return etcd.put(ctx, key) })
			if err := errors.Join(errOur, errTheir); err != nil {
				return err
			}
			ours, theirs, ratios = append(ours, our), append(theirs, their), append(ratios, our/their)
		}
		printFigure("state_puts_vs_etcd", stats.Median(ratios))
		printCount("state_puts_per_s", int(stats.Median(ours)))
		printCount("state_etcd_puts_per_s", int(stats.Median(theirs)))
		return nil
	})
}

// withReplicatedState calls use with three nodes that replicate the stores of a manifest, and a client of the primary.
func (b *bench) withReplicatedState(ctx context.Context, dir, manifest string, use func(*survive.Cluster, client) error) error {
	return b.withCluster(dir, 3, func(cfg survive.ClusterConfig) error {
		c, err := cfg.Start(ctx)
		if err != nil {
			return err
		}
		defer c.Kill()
		if err := c.Deploy(ctx, function, manifest); err != nil {
			return err
		}
		primary, err := c.WaitReplicated(ctx, function)
		if err != nil {
			return err
		}
		return use(c, newClient(c.DataDir(primary)))
	})
}

// putRate returns the puts per second of concurrent writers.
func putRate(writers int, put func(key string) error) (float64, error) {
	var all sync.WaitGroup
	var puts atomic.Int64
	errs, began := make([]error, writers), time.Now()
	for i := range writers {
		all.Go(func() {
			for errs[i] == nil && time.Since(began) < turnDuration {
				errs[i] = put(fmt.Sprint("key-", rand.IntN(throughputKeys)))
				puts.Add(1)
			}
		})
	}
	all.Wait()
	return float64(puts.Load()) / time.Since(began).Seconds(), cmp.Or(errs...)
}
