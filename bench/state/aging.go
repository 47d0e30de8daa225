//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	concurrentDeploys = 32
	// gatewayFile has the address of a cluster's gateway, and is written when the cluster is prepared.
	gatewayFile = "gateway"
)

const nodeConfig = `id = %q
data_dir = "."
http = %q
https = ""
admin_http = ""
listen = %[3]q
advertise = %[3]q
`

// agingCluster is three nodes in this process, with a production function.
type agingCluster struct {
	*devcluster.Cluster
	project string // the directory from which every function is deployed
	client  client
}

// prepareCluster leaves the data directories of a crashed cluster in dir, unless an earlier run has done so.
func (b *bench) prepareCluster(ctx context.Context, dir string, age func(*agingCluster) error) error {
	done := filepath.Join(dir, gatewayFile)
	if _, err := os.Stat(done); err == nil {
		return nil
	}

	meshAddrs := map[node.Dir]net.Addr{}
	nodes, err := devcluster.Start(ctx, devcluster.Config{
		Dir:       dir,
		Regions:   []perigee.Region{"fra", "ams", "lon"},
		Admit:     []string{b.program, "admit"},
		Logger:    slog.New(slog.DiscardHandler),
		NoLatency: true,
		Configure: func(cfg *node.Config) {
			cfg.CodeDir = cfg.Dir.Path("code")
			meshAddrs[cfg.Dir] = cfg.Socket.LocalAddr()
		},
	})
	if err != nil {
		return err
	}
	defer nodes.Close()

	gateway, err := freeport.Addr(b.host)
	if err != nil {
		return err
	}
	for i, listener := range []string{gateway, "", ""} {
		m := nodes.Members()[i]
		config := fmt.Appendf(nil, nodeConfig, m.ID(), listener, meshAddrs[m.Dir])
		if err := os.WriteFile(m.Dir.Path("node.toml"), config, 0o600); err != nil {
			return err
		}
	}

	c := &agingCluster{nodes, filepath.Join(dir, "project"), newClient(nodes.Members()[0].Dir)}
	if err := c.writeProject(); err != nil {
		return err
	}
	if err := c.deployWithData(ctx, function, perigee.Environment{}); err != nil {
		return err
	}
	if err := age(c); err != nil {
		return err
	}
	return errors.Join(c.kill(), os.WriteFile(done, []byte(gateway), 0o600))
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
		if r, err := c.client.StateReplication(ctx, name); r == nil || r.Changing || r.Guarantee != perigee.GuaranteeMajority {
			return errors.Join(err, fmt.Errorf("%s does not have three voters: %v", name, r))
		}
		return c.client.put(ctx, name, "key")
	})
}

func (c *agingCluster) kill() error {
	running := slices.DeleteFunc(c.Members(), func(m *devcluster.Member) bool { return !m.Running() })
	return concurrently(len(running), func(i int) error { return running[i].Kill() })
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
