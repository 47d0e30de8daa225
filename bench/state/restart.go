//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/devcluster"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/wasm/wasmbin/wasmtest"
	"github.com/perigee-edge/perigee/state"
)

const (
	restarts          = 5
	concurrentDeploys = 16
)

// agingCluster is three nodes in this process, with a production function.
type agingCluster struct {
	*devcluster.Cluster
	project string // the directory from which every function is deployed
	client  client
}

// measureRestartBesideIdle compares the restart of a new cluster with one that has 500 idle functions with data.
func (b *bench) measureRestartBesideIdle(ctx context.Context, dir string) error {
	return b.compareRestarts(ctx, dir, "state_restart_idle", func(c *agingCluster) error {
		return concurrently(b.scaled(500), func(i int) error { return c.deployWithData(ctx, fmt.Sprint("f", i), perigee.Environment{}) })
	})
}

// compareRestarts measures the restart of a cluster before and after a call of age.
func (b *bench) compareRestarts(ctx context.Context, dir, name string, age func(*agingCluster) error) error {
	nodes, err := devcluster.Start(ctx, devcluster.Config{
		Dir:       filepath.Join(dir, "nodes"),
		Regions:   []perigee.Region{"fra", "ams", "lon"},
		Admit:     []string{b.program, "admit"},
		Logger:    slog.New(slog.DiscardHandler),
		NoLatency: true,
	})
	if err != nil {
		return err
	}
	defer nodes.Close()

	c := &agingCluster{nodes, filepath.Join(dir, "project"), newClient(nodes.Members()[0].Dir)}
	if err := c.writeProject(); err != nil {
		return err
	}
	if err := c.deployWithData(ctx, function, perigee.Environment{}); err != nil {
		return err
	}
	fresh, err := c.medianRestart(ctx)
	if err != nil {
		return err
	}

	if err := age(c); err != nil {
		return err
	}
	prepared()
	aged, err := c.medianRestart(ctx)
	if err != nil {
		return err
	}

	printFigure(name+"_s", aged.Seconds())
	printFigure(name+"_vs_new", aged.Seconds()/fresh.Seconds())
	return nil
}

func (c *agingCluster) writeProject() error {
	return errors.Join(
		os.Mkdir(c.project, 0o700),
		os.WriteFile(filepath.Join(c.project, "f.wasm"), wasmtest.Answer("ok"), 0o600),
		os.WriteFile(filepath.Join(c.project, bundle.ManifestName), fmt.Appendf(nil, "name = %q\nwasm = 'f.wasm'\n%s", function, manifest), 0o600),
	)
}

// deployWithData returns once the function has a key on three voters.
func (c *agingCluster) deployWithData(ctx context.Context, name string, e perigee.Environment) error {
	m, err := bundle.LoadManifest(c.project)
	if err != nil {
		return err
	}
	m.Name, m.Environment = name, e

	archive, err := bundle.Pack(c.project, m)
	if err != nil {
		return err
	}
	body := archive.Open()
	defer body.Close()
	if _, err := c.Operator().Deploy(ctx, m, archive.Digest, perigee.Bytes(archive.Size), body, nil); err != nil {
		return err
	}

	return await(ctx, func() error {
		time.Sleep(200 * time.Millisecond) // faster polling would take most of the CPU time
		if r, err := c.client.StateReplication(ctx, name); r == nil || r.Changing || r.Guarantee != state.GuaranteeMajority {
			return errors.Join(err, fmt.Errorf("%s does not have three voters: %v", name, r))
		}
		return c.client.put(ctx, name, "key")
	})
}

// medianRestart kills all nodes, and returns the time from their start until production has accepted a write.
func (c *agingCluster) medianRestart(ctx context.Context) (time.Duration, error) {
	var took []time.Duration
	members := c.Members()
	for range restarts {
		if err := concurrently(len(members), func(i int) error { return members[i].Kill() }); err != nil {
			return 0, err
		}

		began := time.Now()
		if err := concurrently(len(members), func(i int) error { return c.Restart(ctx, members[i]) }); err != nil {
			return 0, err
		}
		if err := await(ctx, func() error { return c.client.put(ctx, function, "key") }); err != nil {
			return 0, err
		}
		took = append(took, time.Since(began))
	}

	fmt.Fprintln(os.Stderr, "restarts took", took)
	return stats.Median(took), c.WaitInSync(ctx)
}

// concurrently calls f with each number below n, until one call fails.
func concurrently(n int, f func(i int) error) error {
	all, ctx := errgroup.WithContext(context.Background())
	all.SetLimit(concurrentDeploys)
	for i := 0; i < n && ctx.Err() == nil; i++ {
		all.Go(func() error { return f(i) })
	}
	return all.Wait()
}
