//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/test/survive"
	"github.com/perigee-edge/perigee/storage/store"
)

// faultRun injects a number of faults into a new cluster.
type faultRun func(cfg survive.ClusterConfig, ctx context.Context, seed uint64, faults int) (survive.StateResult, error)

// measureKills runs many clusters side by side, because a failover is mostly waiting.
func (b *bench) measureKills(ctx context.Context, dir string) error {
	r, err := b.injectFaults(ctx, dir, survive.ClusterConfig.KillPrimaries, faultPlan{faults: 300, perCluster: 30, parallel: 10, nodes: 3})
	printFigure("state_failover_p50_s", stats.NearestRank(r.Failovers, 0.5).Seconds())
	printFigure("state_failover_p99_s", stats.NearestRank(r.Failovers, 0.99).Seconds())
	printFigure("state_failover_max_s", stats.NearestRank(r.Failovers, 1).Seconds())
	printFigure("state_failover_asleep_p50_s", stats.NearestRank(r.SleepingFailovers, 0.5).Seconds())
	printCount("state_failover_asleep_trials", len(r.SleepingFailovers))
	return errors.Join(err, b.printLosses("state_kill", r))
}

// measurePowerCuts uses many short-lived clusters, because the first cut of each one tests a newly created database.
func (b *bench) measurePowerCuts(ctx context.Context, dir string) error {
	single, errSingle := b.injectFaults(ctx, filepath.Join(dir, "1"), survive.ClusterConfig.CutPower, faultPlan{faults: 150, perCluster: 15, parallel: 2, nodes: 1})
	errSingle = errors.Join(errSingle, b.printLosses("state_power", single))
	three, err := b.injectFaults(ctx, filepath.Join(dir, "3"), survive.ClusterConfig.CutPower, faultPlan{faults: 60, perCluster: 15, parallel: 4, nodes: 3})
	return errors.Join(errSingle, err, b.printLosses("state_power_three", three), printFalseDamage("state_power", dir, single.Faults+3*three.Faults))
}

// printFalseDamage counts the log lines that declare a replica damaged or outdated. A power cut justifies neither.
func printFalseDamage(prefix, dir string, restarts int) error {
	logs, err := filepath.Glob(filepath.Join(dir, "*/*/log"))
	n := 0
	for _, path := range logs {
		text, errRead := os.ReadFile(path)
		n += bytes.Count(text, []byte(store.ErrDamaged.Error())) + bytes.Count(text, []byte("data directory restored"))
		err = errors.Join(err, errRead)
	}
	printCount(prefix+"_false_damage", n)
	printCount(prefix+"_false_damage_trials", restarts)
	if n > 0 {
		return errors.Join(err, errors.New("a replica was declared damaged after a power cut"))
	}
	return err
}

// measureUpgrades upgrades three voters in turn for two thirds of the trials, and a single node for the rest.
func (b *bench) measureUpgrades(ctx context.Context, dir string) error {
	r, errThree := b.injectFaults(ctx, filepath.Join(dir, "3"), upgrade, faultPlan{faults: 200, perCluster: 50, parallel: 4, nodes: 3})
	single, err := b.injectFaults(ctx, filepath.Join(dir, "1"), upgrade, faultPlan{faults: 100, perCluster: 50, parallel: 2, nodes: 1})
	r.Add(single)
	return errors.Join(errThree, err, b.printLosses("state_upgrade", r))
}

// upgrade is a faultRun.
func upgrade(cfg survive.ClusterConfig, ctx context.Context, seed uint64, n int) (survive.StateResult, error) {
	u, err := survive.UpgradeConfig{
		Programs:  []string{cfg.Program},
		Dir:       cfg.Dir,
		Host:      cfg.Host,
		Nodes:     cfg.Nodes,
		Log:       cfg.Log,
		Seed:      seed,
		Upgrades:  n,
		StateOnly: true,
		Writes:    cfg.Writes,
	}.Upgrade(ctx)
	return survive.StateResult{StateCounts: u.State, Faults: u.Upgrades}, err
}

// faultPlan spreads faults over clusters.
type faultPlan struct {
	faults     int // in total, before scaling
	perCluster int
	parallel   int // clusters that run at the same time
	nodes      int // per cluster
}

func (b *bench) injectFaults(ctx context.Context, dir string, inject faultRun, plan faultPlan) (sum survive.StateResult, failure error) {
	var mu sync.Mutex // guards sum and failure
	var clusters sync.WaitGroup
	slots := make(chan struct{}, plan.parallel)
	for i, left := 0, b.scaled(plan.faults); left > 0 && ctx.Err() == nil; i, left = i+1, left-plan.perCluster {
		slots <- struct{}{}
		clusters.Go(func() {
			defer func() { <-slots }()
			var r survive.StateResult
			err := b.withCluster(filepath.Join(dir, strconv.Itoa(i)), plan.nodes, func(cfg survive.ClusterConfig) (err error) {
				r, err = inject(cfg, ctx, b.seed+uint64(i), min(left, plan.perCluster))
				return err
			})
			mu.Lock()
			defer mu.Unlock()
			sum.Add(r)
			for _, text := range r.Failures {
				fmt.Fprintf(os.Stderr, "cluster %d: %s\n", i, text)
			}
			if err != nil {
				failure = errors.Join(failure, fmt.Errorf("cluster %d: %w", i, err))
			}
		})
		time.Sleep(time.Second) // keeps the clusters out of step
	}
	clusters.Wait()
	return sum, failure
}

// printLosses returns an error if any write was lost, so that the logs are kept.
func (b *bench) printLosses(prefix string, r survive.StateResult) error {
	printCount(prefix+"_lost", r.Lost.Total())
	printCount(prefix+"_lost_trials", r.Faults)
	for _, kind := range b.writes {
		printCount(fmt.Sprintf("%s_lost_%ss", prefix, kind), r.Lost[kind])
		printCount(fmt.Sprintf("%s_lost_%ss_trials", prefix, kind), r.Acked[kind])
	}
	printCount(prefix+"_refused", r.Refused)
	printCount(prefix+"_refused_trials", r.Refused+r.Acked.Total())
	if r.Lost.Total() > 0 {
		return errors.New("acknowledged writes were lost")
	}
	return nil
}
