//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"regexp"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	nodeBitsPerSecond = 100_000_000 // each node's bandwidth in bit/s
	bundleBytes       = 10 << 20
)

// measureBundleDistribution measures the time from a deploy's acknowledgement until five other regions have stored and
// verified its 10 MiB bundle. It divides that by the ideal time, which is the longest one-way latency plus the
// transmission time. A second result includes compiling and loading.
func measureBundleDistribution(ctx context.Context, b *benchEnv) error {
	c, err := b.startCluster(ctx, lab.Config{}, sixRegions...)
	if err != nil {
		return err
	}
	defer c.Lab.Close()
	all := c.Members()
	var far time.Duration
	for _, m := range all {
		m.SetBandwidth(nodeBitsPerSecond)
		far = max(far, c.Lab.RTT(all[0].Node, m.Node)/2)
	}
	best := far + time.Duration(float64(bundleBytes*8)/nodeBitsPerSecond*float64(time.Second))
	var fetched, warm []time.Duration
	for i := range 3 {
		blob := make([]byte, bundleBytes)
		if _, err := rand.Read(blob); err != nil {
			return err
		}
		manifest := "files = \"public/\"\n[placement.warm]\n"
		for _, r := range sixRegions {
			manifest += fmt.Sprintf("%s = 1\n", r)
		}
		f, err := b.packFunction(fmt.Sprintf("big%d", i), wasmtest.Answer("hi"), manifest, map[string][]byte{"blob": blob})
		if err != nil {
			return err
		}
		p, err := c.Operator(ctx, all[0])
		if err != nil {
			return err
		}
		began := time.Now()
		d, err := f.Deploy(ctx, p)
		if err != nil {
			return err
		}
		acked := time.Now()
		if err := waitWarmOnAllNodes(ctx, f.Manifest.Name, d.Revision, all); err != nil {
			return err
		}
		warm = append(warm, time.Since(acked))
		last, err := lastBundleFetchTime(all[1:], f.Manifest.Name)
		if err != nil {
			return err
		}
		fetched = append(fetched, last.Sub(acked))
		logf("bundle: the deploy was acknowledged after %v, replicated after %v and loaded after %v; the network allows replication in %v", acked.Sub(began).Round(time.Millisecond), fetched[i].Round(time.Millisecond), warm[i].Round(time.Millisecond), best.Round(time.Millisecond))
	}
	printResult("lab_bundle_ratio", float64(stats.NearestRank(fetched, 0.5))/float64(best))
	printResult("lab_bundle_warm_ratio", float64(stats.NearestRank(warm, 0.5))/float64(best))
	return nil
}

// lastBundleFetchTime returns the time at which the last node logged that it had fetched the function's bundle.
func lastBundleFetchTime(nodes []*cluster.Member, function string) (last time.Time, err error) {
	for _, m := range nodes {
		log, err := os.ReadFile(m.LogPath())
		if err != nil {
			return last, err
		}
		line := regexp.MustCompile(`time=(\S+) .*msg="bundle fetched" .*function=` + function + ` `).FindSubmatch(log)
		if line == nil {
			return last, fmt.Errorf("node %s did not log a bundle fetch for function %s", m.ID, function)
		}
		at, err := time.Parse(time.RFC3339Nano, string(line[1]))
		if err != nil {
			return last, err
		}
		if at.After(last) {
			last = at
		}
	}
	return last, nil
}

// waitWarmOnAllNodes waits until each node reports the revision as warm.
func waitWarmOnAllNodes(ctx context.Context, name string, rev perigee.RevisionID, all []*cluster.Member) error {
	return cluster.Until(ctx, 2*time.Minute, "wait for all nodes to load the revision", func() error {
		for _, m := range all {
			s, _, err := m.Client.Function(ctx, name)
			if err != nil {
				return err
			}
			has := false
			for _, h := range s.Replicas {
				has = has || (h.Node == m.ID && h.Warmth == perigee.Warm)
			}
			if !has {
				return fmt.Errorf("node %s is not a warm replica; replicas: %v", m.ID, s.Replicas)
			}
		}
		return nil
	})
}
