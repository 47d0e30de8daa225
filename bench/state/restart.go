//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/node"
)

const restarts = 7

// measureRestartBesideIdle compares the restart of a new cluster with one that has 500 idle functions with data.
func (b *bench) measureRestartBesideIdle(ctx context.Context, dir string) error {
	return b.compareRestarts(ctx, dir, "state_restart_idle", func(c *agingCluster) error {
		return concurrently(b.scaled(500), func(i int) error { return c.deployWithData(ctx, fmt.Sprint("f", i), perigee.Environment{}) })
	})
}

// compareRestarts alternates between the restarts of a new cluster and of one that age has prepared.
func (b *bench) compareRestarts(ctx context.Context, dir, name string, age func(*agingCluster) error) error {
	dir = cmp.Or(os.Getenv("KEEP"), dir)
	fresh, aged := filepath.Join(dir, "new"), filepath.Join(dir, fmt.Sprint(name, "-", b.scale))
	if err := b.prepareCluster(ctx, aged, age); err != nil {
		return err
	}
	if err := b.prepareCluster(ctx, fresh, func(*agingCluster) error { return nil }); err != nil {
		return err
	}
	prepared()

	took := map[string][]time.Duration{}
	for range restarts {
		for _, cluster := range []string{fresh, aged} {
			d, err := b.timeRestart(ctx, cluster)
			if err != nil {
				return err
			}
			took[cluster] = append(took[cluster], d)
		}
	}

	printFigure(name+"_s", stats.Median(took[aged]).Seconds())
	printFigure(name+"_vs_new", stats.Median(took[aged]).Seconds()/stats.Median(took[fresh]).Seconds())
	return nil
}

// timeRestart starts a process for each node, and returns the time until production has answered a request at a gateway and then
// accepted a write. It kills the nodes afterwards.
func (b *bench) timeRestart(ctx context.Context, dir string) (time.Duration, error) {
	gateway, err := os.ReadFile(filepath.Join(dir, gatewayFile))
	if err != nil {
		return 0, err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return 0, err
	}
	defer log.Close()

	began := time.Now()
	for i := range 3 {
		n := launch.Node{Program: b.program, Dir: filepath.Join(dir, fmt.Sprint("node", i+1)), Log: log}
		p, err := launch.Start(n.Server(ctx))
		if err != nil {
			return 0, err
		}
		defer p.Kill()
	}

	if err := await(ctx, func() error { return requestProduction(ctx, string(gateway)) }); err != nil {
		return 0, err
	}
	answered := time.Since(began)

	admin := newClient(node.Dir(filepath.Join(dir, "node1")))
	err = await(ctx, func() error { return admin.put(ctx, function, "key") })
	written := time.Since(began)

	fmt.Fprintf(os.Stderr, "%s: response after %.2f s, write after %.2f s\n", filepath.Base(dir), answered.Seconds(), written.Seconds())
	return written, err
}

func requestProduction(ctx context.Context, gateway string) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+gateway, nil)
	if err != nil {
		return err
	}
	r.Host, r.Close = function+".localhost", true

	resp, err := new(http.Transport).RoundTrip(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("the gateway answered %s", resp.Status)
	}
	return nil
}
