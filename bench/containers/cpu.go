package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/launch"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

const (
	host, path  = "app.test", "/items"
	connections = 8
	turnSeconds = 2
	// A JIT compiler needs both. With a time alone, the side that got more of a busy machine would be better optimized.
	warmUpSeconds, warmUpRequests = 3, 1500
	stopLimit                     = 5 * time.Second
)

// side is an app together with its proxy.
type side struct {
	addr         string
	pids         []int
	cpuMS, rates []float64 // each has one value per round
}

// compareWithCaddy loads the app in a container and behind Caddy in turns, and counts the CPU time of all processes.
func (a *app) compareWithCaddy(ctx context.Context, m *machine) error {
	if err := a.build(ctx); err != nil {
		return err
	}
	if err := m.deploy(ctx, a, "app"); err != nil {
		return err
	}
	front, err1 := freeport.Addr("127.0.0.1")
	back, err2 := freeport.Addr("127.0.0.1")
	config := filepath.Join(m.Dir, "caddy.json")
	if err := errors.Join(err1, err2, os.WriteFile(config, fmt.Appendf(nil, serve.CaddyProxyConfig, front, back), 0o600)); err != nil {
		return err
	}
	bare, err := a.startBare(ctx, back)
	if err != nil {
		return err
	}
	defer bare.Stop(stopLimit)
	command := exec.CommandContext(ctx, *caddy, "run", "--config", config)
	command.Env = []string{"HOME=" + m.Dir}
	proxy, err := launch.Start(command)
	if err != nil {
		return err
	}
	defer proxy.Stop(stopLimit)

	if err := warmUp(ctx, m.addr, front); err != nil {
		return err
	}
	ours := &side{addr: m.addr, pids: m.processes()}
	theirs := &side{addr: front, pids: append(serve.ProcessTree(bare.PID()), proxy.PID())}
	turns := []*side{ours, theirs}
	for range *rounds {
		if err := errors.Join(turns[0].load(ctx), turns[1].load(ctx)); err != nil {
			return err
		}
		slices.Reverse(turns)
	}
	fmt.Printf("container_%s_cpu_vs_caddy %.2f\n", a.name, medianRatio(ours.cpuMS, theirs.cpuMS))
	fmt.Printf("container_%s_vs_caddy %.2f\n", a.name, medianRatio(ours.rates, theirs.rates))
	fmt.Printf("container_%s_cpu_ms %.3f\n", a.name, stats.Median(ours.cpuMS))
	fmt.Printf("container_%s_per_s %.0f\n", a.name, stats.Median(ours.rates))
	return nil
}

// warmUp also checks that both sides send the same page.
func warmUp(ctx context.Context, addrs ...string) error {
	var bodies []string
	for _, addr := range addrs {
		body, err := serve.AwaitBody(ctx, addr, host, path)
		if err != nil {
			return err
		}
		bodies = append(bodies, body)
		for total := 0; total < warmUpRequests; {
			_, requests, err := serve.CountLoad(ctx, warmUpSeconds, addr, host, path, connections)
			if err != nil {
				return err
			}
			total += requests
		}
	}
	if len(bodies[0]) != len(bodies[1]) {
		return fmt.Errorf("the responses differ: %.500q", bodies)
	}
	return nil
}

func (s *side) load(ctx context.Context) error {
	before := serve.ThreadTimes(s.pids)
	sample, requests, err := serve.CountLoad(ctx, turnSeconds, s.addr, host, path, connections)
	if err == nil {
		err = serve.Await(ctx, s.addr, host, path) // meanwhile the server finishes the requests that wrk has abandoned
	}
	s.cpuMS = append(s.cpuMS, serve.CPUSince(before, s.pids).Seconds()*1e3/float64(requests+connections+1))
	s.rates = append(s.rates, sample.PerSecond())
	return err
}

func medianRatio(a, b []float64) float64 {
	ratios := make([]float64, len(a))
	for i := range a {
		ratios[i] = a[i] / b[i]
	}
	return stats.Median(ratios)
}
