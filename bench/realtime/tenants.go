//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

const (
	tenantsFunction = "tenants"
	tenantsDir      = "bench/realtime/testdata/tenants"
	plainDatabase   = "_" // the name under which that program has an ordinary database
)

// tenantNode is a single node that runs a copy of the program in tenantsDir.
type tenantNode struct {
	*survive.Cluster
	server
	app string
}

func (b *bench) withTenantNode(ctx context.Context, dir string, use func(*tenantNode) error) error {
	return b.withEmptyCluster(ctx, dir, 1, func(c *survive.Cluster) error {
		url, host := c.Gateway(0, tenantsFunction)
		n := &tenantNode{c, server{addr: strings.TrimPrefix(url, "http://"), host: host, pid: c.PID(0)}, filepath.Join(dir, "app")}
		if err := os.CopyFS(n.app, os.DirFS(tenantsDir)); err != nil {
			return err
		}
		if err := n.deploy(ctx); err != nil {
			return err
		}
		if _, err := n.awaitCall(ctx, plainDatabase, "query"); err != nil {
			return err
		}
		return use(n)
	})
}

func (n *tenantNode) deploy(ctx context.Context) error {
	return serve.Run(n.Command(ctx, "deploy", n.app, "--rollout", "all", "--timeout", "10m"))
}

func tenantName(i int) string { return fmt.Sprint("customer-", i) }

func (s server) createTenants(ctx context.Context, count int) error {
	creating, ctx := errgroup.WithContext(ctx)
	creating.SetLimit(4)
	for i := range count {
		creating.Go(func() error {
			_, err := s.call(ctx, tenantName(i), "create")
			return err
		})
	}
	return creating.Wait()
}

// measureTenantCPU compares statements for tenants with those for an ordinary database of the same function. A series in each
// request leaves out the cost of HTTP. Single statements go to many tenants in turn, so few find their database open.
func (b *bench) measureTenantCPU(ctx context.Context, dir string) error {
	const statements, manyTenants = 200, 1000
	return b.withTenantNode(ctx, dir, func(n *tenantNode) error {
		if err := n.createTenants(ctx, manyTenants); err != nil {
			return err
		}

		for _, load := range []struct {
			name, method    string
			series, tenants int
		}{{"query", "query", 20, 1}, {"insert", "insert", 20, 1}, {"spread_query", "query", 1, manyTenants}, {"spread_insert", "insert", 1, manyTenants}} {
			next := 0
			names := [2]func() string{
				func() string { return plainDatabase },
				func() string { next++; return tenantName(next % load.tenants) },
			}

			var times []time.Duration
			var ratios []float64
			for turn := range b.scaled(21) {
				var used [2]time.Duration
				for _, i := range []int{turn % 2, 1 - turn%2} {
					before := serve.ThreadTimes([]int{n.pid})
					for range statements / load.series {
						if _, err := n.call(ctx, names[i](), fmt.Sprint(load.method, "?count=", load.series)); err != nil {
							return err
						}
					}
					used[i] = serve.CPUSince(before, []int{n.pid})
				}
				times, ratios = append(times, used[1]/statements), append(ratios, used[1].Seconds()/used[0].Seconds())
			}
			printMillis("tenant_"+load.name+"_cpu", stats.Median(times))
			printFigure("tenant_"+load.name+"_cpu_vs_plain", stats.Median(ratios))
		}
		return nil
	})
}

// deployTenants deploys the program in tenantsDir, with the catalog on the first node.
func (w *world) deployTenants(ctx context.Context) error {
	app, err := filepath.Abs(tenantsDir)
	for _, command := range [][]string{
		{"deploy", app, "--timeout", "10m"},
		{"state", "move", tenantsFunction, string(w.first.ID)},
		{"state", "move", tenantsFunction, "--auto"}, // a primary that an operator has chosen keeps the databases
	} {
		if err == nil {
			_, err = w.first.Exec(ctx, command...)
		}
	}
	return err
}

// measureTenantTrips times requests in units of the round trip between Sydney and Frankfurt. "first" is a gateway's first request for
// a tenant that was created through another one.
func (b *bench) measureTenantTrips(ctx context.Context, dir string) error {
	const page = "query?count=5"
	return b.withWorld(ctx, dir, twoContinents, func(w *world) error {
		if err := w.deployTenants(ctx); err != nil {
			return err
		}
		long := w.Lab.RTT(w.nodes["syd-1"].Node, w.first.Node)

		for _, visit := range []struct {
			name, prefix, method string
			creator, visitor     perigee.NodeID
		}{
			{"page_in_eu", "eu-", page, "fra-1", "syd-1"},
			{"page_in_sydney", "sydney-", page, "syd-1", "ams-1"},
			{"nearby_write", "nearby-", "insert", "syd-1", "syd-2"},
		} {
			creator, visitor := w.gateway(visit.creator, tenantsFunction), w.gateway(visit.visitor, tenantsFunction)
			var first, later []time.Duration
			for i := range 1 + b.scaled(5) {
				name := fmt.Sprint(visit.prefix, i)
				_, err := creator.awaitCall(ctx, name, "create")
				if i == 0 { // this creates the cells, loads the function and connects the nodes
					_, errVisit := visitor.awaitCall(ctx, name, visit.method)
					err = errors.Join(err, errVisit, sleep(ctx, 15*time.Second))
				}

				var times []time.Duration
				for err == nil && len(times) < 6 {
					began := time.Now()
					_, err = visitor.call(ctx, name, visit.method)
					times = append(times, time.Since(began))
				}
				if err != nil {
					return err
				}
				if i > 0 {
					first, later = append(first, times[0]), append(later, times[1:]...)
				}
			}
			printFigure("tenant_"+visit.name+"_trips", stats.Median(later).Seconds()/long.Seconds())
			printFigure("tenant_first_"+visit.name+"_trips", stats.Median(first).Seconds()/long.Seconds())
		}
		return nil
	})
}
