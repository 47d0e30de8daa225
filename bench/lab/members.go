//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

// measureJoin measures the time from `node run --join` until the node is ready, with no added latency.
func measureJoin(ctx context.Context, b *benchEnv) error {
	c, err := b.startCluster(ctx, lab.Config{}, "fra", "fra")
	if err != nil {
		return err
	}
	defer c.Lab.Close()
	var all []time.Duration
	for i := range 5 {
		token, err := c.Token(ctx, "fra")
		if err != nil {
			return err
		}
		began := time.Now()
		m, err := c.JoinWithToken(ctx, token, perigee.NodeID(fmt.Sprintf("fra-%d", i+3)), "fra", lab.NodeConfig{})
		if err != nil {
			return err
		}
		if err := waitReady(ctx, m); err != nil {
			return err
		}
		all = append(all, time.Since(began))
	}
	printResult("join_ms", ms(stats.NearestRank(all, 0.5)))
	return nil
}

func waitReady(ctx context.Context, m *cluster.Member) error {
	return cluster.Until(ctx, time.Minute, fmt.Sprintf("%s is ready", m.ID), func() error {
		s, err := m.Client.Status(ctx)
		if err == nil && !s.Ready {
			err = fmt.Errorf("the node is not ready: %s", s.Why)
		}
		return err
	})
}

const (
	largeClusterNodeCount = 100
	concurrentJoins       = 12 // joining nodes share the CPU with the seed, which gives each 5 s to respond
)

// measureHundredNodes joins 99 nodes in ten regions through one seed, twelve at a time, and waits until all nodes see each
// other. It then measures idle traffic and CPU use.
func measureHundredNodes(ctx context.Context, b *benchEnv) error {
	regions := []perigee.Region{"fra", "wdc", "syd", "tok", "sao", "mad", "lon", "osa", "tor", "dal"}
	c, err := b.startCluster(ctx, lab.Config{Env: []string{"GOMAXPROCS=2"}}, regions[0])
	if err != nil {
		return err
	}
	defer c.Lab.Close()
	tokens := make([]string, largeClusterNodeCount)
	for i := 1; i < largeClusterNodeCount; i++ {
		signer := "no" // auto would make every node a signer, because only one exists when the tokens are created
		if i < 3 {
			signer = "yes"
		}
		if tokens[i], err = c.Token(ctx, regions[i%len(regions)], "--signer", signer); err != nil {
			return err
		}
	}
	began := time.Now()
	var wg sync.WaitGroup
	failed := make(chan error, largeClusterNodeCount)
	places := make(chan struct{}, concurrentJoins)
	for i := 1; i < largeClusterNodeCount; i++ {
		r := regions[i%len(regions)]
		places <- struct{}{}
		wg.Go(func() {
			defer func() { <-places }()
			_, err := c.JoinWithToken(ctx, tokens[i], perigee.NodeID(fmt.Sprintf("%s-%d", r, i/len(regions)+2)), r, lab.NodeConfig{})
			failed <- err
		})
	}
	wg.Wait()
	close(failed)
	for err := range failed {
		if err != nil {
			return err
		}
	}
	logf("hundred-node cluster: all nodes joined after %v", time.Since(began).Round(time.Millisecond))
	if err := cluster.Until(ctx, 5*time.Minute, "wait for every node to see all members", func() error {
		for _, m := range c.Members() {
			s, err := m.Client.Status(ctx)
			if err != nil {
				return err
			}
			if s.Alive != largeClusterNodeCount {
				return fmt.Errorf("node %s sees only %d live nodes", m.ID, s.Alive)
			}
		}
		return nil
	}); err != nil {
		return err
	}
	printResult("join100_s", time.Since(began).Seconds())
	return measureIdleCost(ctx, c)
}

const (
	settleTimeAfterJoins = 60 * time.Second // settling time after the joins
	idleSampleDuration   = 60 * time.Second
)

// measureIdleCost prints the median traffic and CPU use of all nodes except the first.
func measureIdleCost(ctx context.Context, c *cluster.Cluster) error {
	time.Sleep(settleTimeAfterJoins)
	members := c.Members()[1:]
	bytes, cpu := make([]int64, len(members)), make([]time.Duration, len(members))
	began := time.Now()
	sample := func(sign int64) error {
		for i, m := range members {
			t := m.Traffic()
			bytes[i] += sign * (t.SentBytes + t.ReceivedBytes)
			used, err := cpuTime(m.PID())
			if err != nil {
				return err
			}
			cpu[i] += time.Duration(sign) * used
		}
		return nil
	}
	if err := sample(-1); err != nil {
		return err
	}
	time.Sleep(idleSampleDuration)
	if err := sample(1); err != nil {
		return err
	}
	span := time.Since(began)
	var rates []time.Duration
	for _, n := range bytes {
		rates = append(rates, time.Duration(n))
	}
	printResult("idle_node_kbps", float64(stats.NearestRank(rates, 0.5))*8/1000/span.Seconds())
	printResult("idle_node_cpu_pct", 100*stats.NearestRank(cpu, 0.5).Seconds()/span.Seconds())
	logf("idle: the busiest nodes use %.1f kbit/s and %.2f %% CPU", float64(stats.NearestRank(rates, 1))*8/1000/span.Seconds(), 100*stats.NearestRank(cpu, 1).Seconds()/span.Seconds())
	return ctx.Err()
}

// cpuTime returns the CPU time that a process has used.
func cpuTime(pid int) (time.Duration, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(b), ") ")
	fields := strings.Fields(rest)
	if len(fields) < 13 {
		return 0, fmt.Errorf("cannot parse /proc/%d/stat: %s", pid, b)
	}
	user, err := strconv.ParseInt(fields[11], 10, 64)
	if err != nil {
		return 0, err
	}
	system, err := strconv.ParseInt(fields[12], 10, 64)
	return time.Duration(user+system) * 10 * time.Millisecond, err
}

const failureDetectionNodeCount = 50

// measureFailureDetection kills one of fifty nodes and measures the time until all others detect the failure.
func measureFailureDetection(ctx context.Context, b *benchEnv) error {
	regions := []perigee.Region{"fra", "wdc", "syd", "tok", "sao"}
	var all []perigee.Region
	for i := range failureDetectionNodeCount {
		all = append(all, regions[i%len(regions)])
	}
	c, err := b.startCluster(ctx, lab.Config{Env: []string{"GOMAXPROCS=2"}}, all...)
	if err != nil {
		return err
	}
	defer c.Lab.Close()
	members := c.Members()
	var took []time.Duration
	for _, victim := range []*cluster.Member{members[failureDetectionNodeCount-1], members[failureDetectionNodeCount-2], members[failureDetectionNodeCount-3]} {
		left := members[:len(members)-1]
		members = left
		victim.Kill()
		began := time.Now()
		if err := cluster.Until(ctx, time.Minute, fmt.Sprintf("wait for all nodes to detect the failure of %s", victim.ID), func() error {
			for _, m := range left {
				s, err := m.Client.Status(ctx)
				if err != nil {
					return err
				}
				if s.Alive > len(left) {
					return fmt.Errorf("node %s still sees %d live nodes", m.ID, s.Alive)
				}
			}
			return nil
		}); err != nil {
			return err
		}
		took = append(took, time.Since(began))
		logf("detect: all nodes detected the failure of %s after %v", victim.ID, time.Since(began).Round(time.Millisecond))
		if err := cluster.WaitInSync(ctx, time.Minute, left...); err != nil {
			return err
		}
	}
	printResult("detect_ms", ms(stats.NearestRank(took, 1)))
	return nil
}
