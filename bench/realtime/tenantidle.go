//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// measureIdleTenants compares two nodes that differ only in their number of databases, and then migrates those.
func (b *bench) measureIdleTenants(ctx context.Context, dir string) error {
	count := b.scaled(10_000)
	return b.withTenantNode(ctx, filepath.Join(dir, "empty"), func(empty *tenantNode) error {
		return b.withTenantNode(ctx, filepath.Join(dir, "full"), func(full *tenantNode) error {
			before := serve.ThreadTimes([]int{full.pid})
			if err := full.createTenants(ctx, count); err != nil {
				return err
			}
			printMillis("tenant_create_cpu", serve.CPUSince(before, []int{full.pid})/time.Duration(count))

			// Otherwise this node would have been idle for longer, and have returned more memory.
			_, err := empty.call(ctx, plainDatabase, "insert")
			if err := errors.Join(err, compareIdleTenants(ctx, empty, full)); err != nil {
				return err
			}
			if err := compareDeploys(ctx, [2]*tenantNode{empty, full}); err != nil {
				return err
			}
			return b.migrateTenants(ctx, full, count)
		})
	})
}

func compareIdleTenants(ctx context.Context, empty, full *tenantNode) error {
	without, with := []int{empty.pid}, []int{full.pid}
	errSettle := sleep(ctx, burstSettling)
	beforeWithout, beforeWith := serve.ThreadTimes(without), serve.ThreadTimes(with)
	if err := errors.Join(errSettle, sleep(ctx, idleWindow)); err != nil {
		return err
	}

	used := serve.CPUSince(beforeWith, with).Seconds()
	printFigure("tenant_idle_cpu_vs_none", used/serve.CPUSince(beforeWithout, without).Seconds())
	printFigure("tenant_idle_cpu_pct", 100*used/idleWindow.Seconds())
	printFigure("tenant_idle_extra_mib", serve.MemoryMiB(with)-serve.MemoryMiB(without))
	return nil
}

// compareDeploys changes only the code. The CPU time includes the second after each deploy, for any work that this has started.
func compareDeploys(ctx context.Context, nodes [2]*tenantNode) error {
	program, err := os.ReadFile(filepath.Join(tenantsDir, "worker.js"))
	if err != nil {
		return err
	}

	var times, cpu []float64
	for turn := range 15 {
		var took, used [2]time.Duration
		for _, i := range []int{turn % 2, 1 - turn%2} {
			n := nodes[i]
			errWrite := os.WriteFile(filepath.Join(n.app, "worker.js"), fmt.Appendf(nil, "%s\nglobalThis.version = %d;", program, turn), 0o600)
			began, before := time.Now(), serve.ThreadTimes([]int{n.pid})
			errDeploy := n.deploy(ctx)
			took[i] = time.Since(began)
			if err := errors.Join(errWrite, errDeploy, sleep(ctx, time.Second)); err != nil {
				return err
			}
			used[i] = serve.CPUSince(before, []int{n.pid})
		}
		times, cpu = append(times, took[1].Seconds()/took[0].Seconds()), append(cpu, used[1].Seconds()/used[0].Seconds())
	}
	printFigure("tenant_deploy_vs_none", stats.Median(times))
	printFigure("tenant_deploy_cpu_vs_none", stats.Median(cpu))
	return nil
}

// migrateTenants deploys a migration while a client reads and writes random databases.
func (b *bench) migrateTenants(ctx context.Context, n *tenantNode, count int) error {
	const migration = "ALTER TABLE notes ADD COLUMN tag TEXT; CREATE INDEX notes_by_tag ON notes (tag);"
	if err := os.WriteFile(filepath.Join(n.app, "migrations", "0002_tags.sql"), []byte(migration), 0o600); err != nil {
		return err
	}

	var times []time.Duration
	var failures []error
	var client sync.WaitGroup
	running, stop := context.WithCancel(ctx)
	client.Go(func() {
		for rng := rand.New(rand.NewPCG(b.seed, 0)); sleep(running, 5*callPause) == nil; {
			began := time.Now()
			if _, err := n.call(ctx, tenantName(rng.IntN(count)), []string{"query", "insert"}[len(times)%2]); err != nil {
				failures = append(failures, err)
			}
			times = append(times, time.Since(began))
		}
	})

	began, before := time.Now(), serve.ThreadTimes([]int{n.pid})
	err := n.deploy(ctx)
	if err == nil {
		err = n.awaitMigrations(ctx, count)
	}
	stop()
	client.Wait()
	if err != nil {
		return err
	}

	printFigure("tenant_migration_s", time.Since(began).Seconds())
	printFigure("tenant_migration_cpu_s", serve.CPUSince(before, []int{n.pid}).Seconds())
	printQuantiles("tenant_migration_request", times)
	printCount("tenant_migration_failed", len(failures), len(times))
	return errors.Join(failures[:min(len(failures), 5)]...)
}

// awaitMigrations waits until the node has checked all databases, and none is behind.
func (n *tenantNode) awaitMigrations(ctx context.Context, count int) error {
	for began := time.Now(); ; time.Sleep(2 * time.Second) {
		var cells []sqlapi.CellMigrations
		out, err := n.Command(ctx, "--json", "sql", "migrations", "ls", tenantsFunction, "tenants").Output()
		if err := errors.Join(err, json.Unmarshal(out, &cells)); err != nil {
			return fmt.Errorf("list the migrations: %w", err)
		}

		current := 0
		for _, c := range cells {
			current += c.Databases - c.Unchecked - c.Behind
		}
		if current == count {
			return nil
		}
		if time.Since(began) > 30*time.Minute {
			return fmt.Errorf("only %d of %d databases are migrated: %s", current, count, out)
		}
	}
}
