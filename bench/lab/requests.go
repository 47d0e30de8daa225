//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// measureLatencyOverRTT measures the latency of a warm function in another region, minus the network round trip. It reports the
// worst pair of regions.
func measureLatencyOverRTT(ctx context.Context, b *benchEnv) error {
	c, err := b.startCluster(ctx, lab.Config{}, sixRegions...)
	if err != nil {
		return err
	}
	defer c.Lab.Close()
	all := c.Members()
	replica := all[0]
	if err := b.deployWarm(ctx, c, "near", wasmtest.Answer("near"), fmt.Sprintf("placement.pin = [%q]", replica.Region)); err != nil {
		return err
	}
	var worst time.Duration
	for _, from := range all[1:] {
		client := from.Gateway()
		var took []time.Duration
		for i := range 60 {
			r := get(ctx, client, "near")
			if r.err != nil {
				return r.err
			}
			if i >= 10 { // skip the requests that establish connections
				took = append(took, r.latency)
			}
		}
		client.CloseIdleConnections()
		over := stats.NearestRank(took, 0.5) - c.Lab.RTT(from.Node, replica.Node)
		logf("rtt: a request from %s to %s takes %v longer than the network round trip", from.Region, replica.Region, over.Round(10*time.Microsecond))
		worst = max(worst, over)
	}
	printResult("lab_p50_over_rtt_ms", ms(worst))
	return nil
}

func (b *benchEnv) deployWarm(ctx context.Context, c *cluster.Cluster, name string, wasm []byte, manifest string) error {
	f, err := b.packFunction(name, wasm, manifest, nil)
	if err != nil {
		return err
	}
	p, err := c.Operator(ctx, c.Members()[0])
	if err != nil {
		return err
	}
	d, err := f.Deploy(ctx, p)
	if err != nil {
		return err
	}
	return cluster.WaitWarm(ctx, time.Minute, name, d.Revision, c.Members()...)
}

// response records a request's start time and outcome.
type response struct {
	began   time.Time
	latency time.Duration
	receipt string
	err     error
}

// finishedBy reports whether the request had finished by the given time.
func (r response) finishedBy(at time.Time) bool { return !r.began.Add(r.latency).After(at) }

func get(ctx context.Context, client *http.Client, name string) (r response) {
	r.began = time.Now()
	defer func() { r.latency = time.Since(r.began) }()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+name+".lab/", nil)
	if err != nil {
		r.err = err
		return r
	}
	resp, err := client.Do(req)
	if err != nil {
		r.err = err
		return r
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	r.receipt = resp.Header.Get("Perigee-Receipt")
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, b)
	}
	r.err = err
	return r
}

// generateLoad sends requests at a constant rate, round-robin over the gateways, and waits for all responses.
func generateLoad(ctx context.Context, name string, through []*cluster.Member, rate int, span time.Duration) []response {
	var clients []*http.Client
	for _, m := range through {
		client := m.Gateway()
		client.Transport.(*http.Transport).MaxIdleConnsPerHost = 200
		client.Timeout = 20 * time.Second // beyond the wait of a request that a crashed node had accepted
		defer client.CloseIdleConnections()
		clients = append(clients, client)
	}
	responses := make([]response, int(span.Seconds()*float64(rate)))
	var wg sync.WaitGroup
	began := time.Now()
	for i := range responses {
		time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / time.Duration(rate))))
		wg.Go(func() { responses[i] = get(ctx, clients[i%len(clients)], name) })
	}
	wg.Wait()
	return responses
}

const (
	killTestRequestsPerSecond  = 500 // requests per second
	loadDurationBeforeKill     = 10 * time.Second
	loadDurationAfterKill      = 15 * time.Second
	baselineDurationBeforeKill = 5 * time.Second // baseline period before the kill, after warm-up
)

// measureReplicaKill sends 500 requests per second through five nodes and kills a sixth that is a replica. It reports the
// failed requests and the time until p99 latency recovers.
func measureReplicaKill(ctx context.Context, b *benchEnv) error {
	c, err := b.startCluster(ctx, lab.Config{}, sixRegions...)
	if err != nil {
		return err
	}
	defer c.Lab.Close()
	all := c.Members()
	victim := all[1]
	if err := b.deployWarm(ctx, c, "steady", wasmtest.Answer("steady"), fmt.Sprintf("[placement]\npin = [%q, %q]\nwarm = { %s = 1, %s = 1 }", victim.Region, all[5].Region, victim.Region, all[5].Region)); err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(all), func(m *cluster.Member) bool { return m == victim })
	var killed time.Time
	dead := make(chan struct{})
	go func() {
		defer close(dead)
		time.Sleep(loadDurationBeforeKill)
		killed = time.Now()
		victim.Kill()
	}()
	responses := generateLoad(ctx, "steady", others, killTestRequestsPerSecond, loadDurationBeforeKill+loadDurationAfterKill)
	<-dead
	total := len(responses)
	failed, onVictim := 0, 0
	for _, r := range responses { // log the first few failures
		if r.err != nil {
			failed++
			if failed > 5 {
				continue
			}
			logf("kill: a request that began %v after the kill failed after %v: %v", r.began.Sub(killed).Round(time.Millisecond), r.latency.Round(time.Millisecond), r.err)
		}
		if strings.Contains(r.receipt, "region="+string(victim.Region)) {
			onVictim++
		}
	}
	logf("kill: %d of %d requests were served by %s before the kill", onVictim, total, victim.ID)
	for i, m := range others {
		var before, after []time.Duration
		for j := i; j < total; j += len(others) {
			if r := responses[j]; r.finishedBy(killed) {
				before = append(before, r.latency)
			} else {
				after = append(after, r.latency)
			}
		}
		logf("kill: gateway %s (round trips to the replicas: %v and %v): latency before the kill p50 %v, p99 %v; after it p50 %v, p99 %v", m.ID, c.Lab.RTT(m.Node, victim.Node), c.Lab.RTT(m.Node, all[5].Node), stats.NearestRank(before, 0.5).Round(time.Millisecond), stats.NearestRank(before, 0.99).Round(time.Millisecond),
			stats.NearestRank(after, 0.5).Round(time.Millisecond), stats.NearestRank(after, 0.99).Round(time.Millisecond))
	}
	printCount("lab_kill_failed", failed, total)
	printResult("lab_kill_slowest_ms", ms(maxLatencyAfter(responses, killed)))
	printResult("lab_kill_p99_back_ms", ms(killRecoveryTime(responses, killed)))
	return ctx.Err()
}

// killRecoveryTime returns the time from the kill to the end of the last 250 ms window whose p99 latency exceeds twice the
// baseline. Requests in flight during the kill count toward the first window.
func killRecoveryTime(responses []response, killed time.Time) time.Duration {
	const slot = 250 * time.Millisecond
	var before []time.Duration
	after := map[int][]time.Duration{}
	for _, r := range responses {
		switch since := max(0, r.began.Sub(killed)); {
		case r.began.Before(killed.Add(-baselineDurationBeforeKill)): // warming up
		case r.finishedBy(killed):
			before = append(before, r.latency)
		default:
			after[int(since/slot)] = append(after[int(since/slot)], r.latency)
		}
	}
	limit := 2 * stats.NearestRank(before, 0.99)
	last := time.Duration(0)
	for i, took := range after {
		if p99 := stats.NearestRank(took, 0.99); p99 > limit {
			last = max(last, time.Duration(i+1)*slot)
		}
	}
	logf("kill: p99 latency before the kill was %v", stats.NearestRank(before, 0.99).Round(time.Millisecond))
	return last
}

func maxLatencyAfter(responses []response, after time.Time) (worst time.Duration) {
	for _, r := range responses {
		if !r.finishedBy(after) {
			worst = max(worst, r.latency)
		}
	}
	return worst
}
