//go:build linux

package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	convergenceDeployCount = 60
	pollInterval           = 5 * time.Millisecond // interval between status queries
)

// measureConvergence measures from a deploy's acknowledgement until every node shows the new revision.
func measureConvergence(ctx context.Context, b *benchEnv) error {
	c, err := b.startCluster(ctx, lab.Config{}, sixRegions...)
	if err != nil {
		return err
	}
	defer c.Lab.Close()
	f, err := b.packFunction("converge", wasmtest.Answer("hi"), "", nil)
	if err != nil {
		return err
	}
	var all []time.Duration
	for i := range convergenceDeployCount {
		f.Manifest.Env = map[string]string{"N": fmt.Sprint(i)}
		via := c.Members()[i%len(sixRegions)]
		p, err := c.Operator(ctx, via)
		if err != nil {
			return err
		}
		d, err := f.Deploy(ctx, p)
		if err != nil {
			return err
		}
		acked := time.Now()
		all = append(all, waitLive(ctx, c.Members(), f.Manifest.Name, d.Revision).Sub(acked))
	}
	printResult("lab_converge_p50_ms", ms(stats.NearestRank(all, 0.5)))
	printResult("lab_converge_p99_ms", ms(stats.NearestRank(all, 0.99)))
	return nil
}

// waitLive returns the time at which the last node reported the revision as live.
func waitLive(ctx context.Context, members []*cluster.Member, name string, rev perigee.RevisionID) time.Time {
	var wg sync.WaitGroup
	for _, m := range members {
		wg.Go(func() {
			for ctx.Err() == nil {
				s, _, err := m.Client.Function(ctx, name)
				if err == nil && s.Live.ID == rev {
					return
				}
				time.Sleep(pollInterval)
			}
		})
	}
	wg.Wait()
	return time.Now()
}

// measurePartitionRecovery deploys on both sides of a partition and measures the time from healing until all metadata digests
// match. It reports the worst of three kinds of partition.
func measurePartitionRecovery(ctx context.Context, b *benchEnv) error {
	c, err := b.startCluster(ctx, lab.Config{}, sixRegions...)
	if err != nil {
		return err
	}
	defer c.Lab.Close()
	all := c.Members()
	west := []*cluster.Member{all[0], all[1], all[5]}
	east := all[2:5]
	var worst time.Duration
	for _, kind := range []struct {
		name  string
		split func(a, b []*lab.Node)
	}{
		{"two_way", c.Lab.Partition},
		{"one_way", c.Lab.PartitionOneWay},
		{"flapping", func(a, b []*lab.Node) { c.Lab.Flap(a, b, 3*time.Second) }},
	} {
		kind.split(labNodes(west), labNodes(east))
		until := time.Now().Add(b.partitionDuration)
		deployed := 0
		for i := 0; time.Now().Before(until); i++ {
			for side, members := range [][]*cluster.Member{west, east} {
				via := members[i%len(members)]
				if err := b.deployOn(ctx, c, via, fmt.Sprintf("side%d", side), i); err != nil {
					logf("partition %s: a deploy through %s failed: %v", kind.name, via.ID, err)
					continue
				}
				deployed++
			}
			time.Sleep(2 * time.Second)
		}
		c.Lab.Heal()
		began := time.Now()
		if err := cluster.WaitSameMetadata(ctx, time.Minute, all...); err != nil {
			return fmt.Errorf("%s: %w", kind.name, err)
		}
		took := time.Since(began)
		logf("partition %s: metadata converged %v after healing, with %d deploys during the partition", kind.name, took.Round(time.Millisecond), deployed)
		printResult("lab_heal_"+kind.name+"_ms", ms(took))
		worst = max(worst, took)
		if err := cluster.WaitInSync(ctx, time.Minute, all...); err != nil {
			return err
		}
		logf("partition %s: membership recovered %v after healing", kind.name, time.Since(began).Round(time.Millisecond))
	}
	printResult("lab_heal_ms", ms(worst))
	return nil
}

func (b *benchEnv) deployOn(ctx context.Context, c *cluster.Cluster, via *cluster.Member, name string, i int) error {
	f, err := b.packFunction(name, wasmtest.Answer(fmt.Sprintf("%s %d", via.ID, i)), "", nil)
	if err != nil {
		return err
	}
	p, err := c.Operator(ctx, via)
	if err != nil {
		return err
	}
	_, err = f.Deploy(ctx, p)
	return err
}

func labNodes(members []*cluster.Member) (all []*lab.Node) {
	for _, m := range members {
		all = append(all, m.Node)
	}
	return all
}
