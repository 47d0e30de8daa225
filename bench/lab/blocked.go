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
	blockedUDPRTT         = 40 * time.Millisecond
	blockedUDPLossRate    = 0.01
	blockedUDPRequestRate = 100 // requests per second to each node
	blockedUDPDuration    = 15 * time.Second
)

// measureBlockedUDP compares requests to two equally distant nodes, one of which has UDP blocked. It measures first
// without packet loss and then with 1 % loss.
func measureBlockedUDP(ctx context.Context, b *benchEnv) error {
	c, err := b.startCluster(ctx, lab.Config{Seed: 1}, "fra", "wdc")
	if err != nil {
		return err
	}
	defer c.Lab.Close()
	if _, err := c.Join(ctx, "mad-1", "mad", lab.NodeConfig{NoUDP: true}); err != nil {
		return err
	}
	all := c.Members()
	if err := cluster.WaitInSync(ctx, time.Minute, all...); err != nil {
		return err
	}
	ways := map[string]*cluster.Member{"udp": all[1], "tcp": all[2]}
	for way, m := range ways {
		if err := b.deployWarm(ctx, c, way, wasmtest.Answer(way), fmt.Sprintf("placement.pin = [%q]", m.Region)); err != nil {
			return err
		}
	}
	for _, loss := range []float64{0, blockedUDPLossRate} {
		for _, m := range ways {
			c.Lab.Link(all[0].Node, m.Node, lab.LinkConfig{RTT: blockedUDPRTT, Loss: loss})
		}
		took := map[string][]time.Duration{}
		var mu sync.Mutex // guards the results of both goroutines
		var failed error
		var both sync.WaitGroup
		for way := range ways {
			both.Go(func() {
				for i, r := range generateLoad(ctx, way, all[:1], blockedUDPRequestRate, blockedUDPDuration) {
					mu.Lock()
					if r.err != nil {
						failed = fmt.Errorf("request over %s: %w", way, r.err)
					} else if i >= blockedUDPRequestRate { // skip the requests that establish connections
						took[way] = append(took[way], r.latency)
					}
					mu.Unlock()
				}
			})
		}
		both.Wait()
		if failed != nil {
			return failed
		}
		if err := checkTCPFallback(ctx, all[0], all[2].ID); err != nil {
			return err
		}
		line := "good"
		if loss > 0 {
			line = "lossy"
		}
		for _, way := range []string{"udp", "tcp"} {
			printResult(fmt.Sprintf("lab_%s_%s_p50_ms", line, way), ms(stats.NearestRank(took[way], 0.5)))
			printResult(fmt.Sprintf("lab_%s_%s_p99_ms", line, way), ms(stats.NearestRank(took[way], 0.99)))
		}
	}
	return ctx.Err()
}

// checkTCPFallback verifies that the link actually uses the TCP fallback.
func checkTCPFallback(ctx context.Context, from *cluster.Member, to perigee.NodeID) error {
	nodes, err := from.Client.Nodes(ctx)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		if n.ID == to && n.Over != "tcp" {
			return fmt.Errorf("node %s was reached over %q instead of the TCP fallback", to, n.Over)
		}
	}
	return nil
}
