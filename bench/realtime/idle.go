//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/survive"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

const (
	// idleSettling lets the last instance and the function's group go to sleep.
	idleSettling = 25 * time.Second
	idleWindow   = time.Minute
)

// measureIdle compares two nodes that differ only in their number of stored objects, during the same minute.
func (b *bench) measureIdle(ctx context.Context, dir string) error {
	return b.withCluster(ctx, filepath.Join(dir, "empty"), 1, func(empty *survive.Cluster) error {
		return b.withCluster(ctx, filepath.Join(dir, "full"), 1, func(full *survive.Cluster) error {
			count := b.scaled(1_000_000)
			if err := seed(ctx, full, count); err != nil {
				return fmt.Errorf("seed the objects: %w", err)
			}
			empty.Kill()
			var pids [2][]int
			for i, c := range []*survive.Cluster{empty, full} {
				if err := c.Restart(ctx); err != nil {
					return err
				}
				if _, err := gateway(c, 0).awaitCall(ctx, "first", "write"); err != nil {
					return err
				}
				pids[i] = []int{c.PID(0)}
			}
			s, err := admin.NewSocketClient(full.DataDir(0).Socket()).State(ctx, function)
			if err != nil || len(s.Objects) == 0 || s.Objects[0].Keys < count {
				return errors.Join(err, fmt.Errorf("the node lacks the seeded objects: %+v", s.Objects))
			}
			errSettle := sleep(ctx, idleSettling)
			beforeEmpty, beforeFull := serve.ThreadTimes(pids[0]), serve.ThreadTimes(pids[1])
			if err := errors.Join(errSettle, sleep(ctx, idleWindow)); err != nil {
				return err
			}
			without, with := serve.CPUSince(beforeEmpty, pids[0]).Seconds(), serve.CPUSince(beforeFull, pids[1]).Seconds()
			printFigure("idle_cpu_1m_vs_none", with/without)
			printFigure("idle_cpu_1m_pct", 100*with/idleWindow.Seconds())
			printFigure("idle_cpu_none_pct", 100*without/idleWindow.Seconds())
			printFigure("idle_1m_extra_mib", serve.MemoryMiB(pids[1])-serve.MemoryMiB(pids[0]))
			return nil
		})
	})
}

// seed stops a single node, and adds objects to its state in this process.
func seed(ctx context.Context, c *survive.Cluster, count int) error {
	client := admin.NewSocketClient(c.DataDir(0).Socket())
	fn, _, errFunction := client.Function(ctx, function)
	stored, errState := client.State(ctx, function)
	if err := errors.Join(errFunction, errState); err != nil {
		return err
	}
	c.Kill()
	primary := stored.Primaries[function].Primary
	view := &perigee.View{Observed: &perigee.Observed{}, Desired: &perigee.Desired{
		Functions: map[string]*perigee.Function{function: fn.Function},
		Primaries: map[string][]*perigee.Primary{function: {&primary}},
		Regions:   perigee.BuiltinRegions(),
	}}
	groups := group.New(group.Config{
		Dir:    c.StateDir(0),
		Self:   perigee.NodeClaims{ID: primary.Node},
		View:   func() *perigee.View { return view },
		Logger: slog.New(slog.DiscardHandler),
		Watch:  func(ctx context.Context) <-chan struct{} { return ctx.Done() },
		Full:   func() error { return nil },
		Claim:  func(context.Context, string, uint64, perigee.NodeID) error { return nil },
	})
	defer kv.New(groups, kv.Config{}).Close()
	defer groups.Close()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = groups.Run(ctx) }) // it only ends when it is canceled
	if err := await(ctx, func() error {
		if g := groups.ReplicaOf(view, function); g != nil && g.Status().IsLeader {
			return g.Barrier(ctx)
		}
		return errors.New("the state has no leader")
	}); err != nil {
		return err
	}
	return objectdb.SeedGroup(ctx, groups.ReplicaOf(view, function), "Counter", count)
}
