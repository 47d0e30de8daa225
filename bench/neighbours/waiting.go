//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

// All requests arrive within arrivalTime, so they wait for the origin together.
const (
	originTime  = 8 * time.Second
	arrivalTime = 4 * time.Second
)

func waitingRows() []row {
	return []row{
		{name: "waiting-200", languages: onlyJavaScript, settings: `memory = "480MiB"`, measure: waiting(200).measure},
		{name: "waiting-2000", languages: onlyJavaScript, settings: `memory = "4GiB"`, measure: waiting(2000).measure},
		{name: "memory", settings: `memory = "480MiB"`, measure: measureBesideWaitingNeighbours},
	}
}

// waiting is a number of requests that wait for the origin.
type waiting int

func (n waiting) load(function string) load {
	return load{function, fmt.Sprintf("/?wait=%d", originTime.Milliseconds()), float64(n) / arrivalTime.Seconds(), int(n)}
}

func (n waiting) measure(ctx context.Context, s *site) error {
	if err := s.deploy(ctx, "proxy", ""); err != nil {
		return err
	}
	ours := n.measureServer(ctx, s, "", s.pids())
	dir := filepath.Join(s.dir, "workerd")
	addr, err := freeport.Addr(s.host)
	if err := errors.Join(err, os.CopyFS(dir, os.DirFS("bench/neighbours/testdata/javascript"))); err != nil {
		return err
	}
	process, err := serve.StartWorkerd(ctx, "bin/realtime", dir, fmt.Sprintf(workerdConfig, "http://"+s.origin, addr))
	if err != nil {
		return err
	}
	defer func() {
		_ = process.Process.Kill()
		_ = process.Wait()
	}()
	if err := serve.Await(ctx, addr, "app.test", "/"); err != nil {
		return fmt.Errorf("start workerd: %w", err)
	}
	s.otherServer = "http://" + addr
	if theirs := n.measureServer(ctx, s, "workerd_", []int{process.Process.Pid}); ours > 0 && theirs > 0 {
		s.print("median_vs_workerd", ours/theirs)
	}
	return ctx.Err()
}

// measureServer returns the median time in seconds, or 0 if all requests failed.
func (n waiting) measureServer(ctx context.Context, s *site, prefix string, pids []int) (median float64) {
	before, during := serve.MemoryMiB(pids), make(chan float64, 1)
	time.AfterFunc(originTime-time.Second, func() { during <- serve.MemoryMiB(pids) })
	cpu := serve.ThreadTimes(pids)
	o := s.offer(ctx, n.load("proxy"))
	s.print(prefix+"cpu_ms_per_request", serve.CPUSince(cpu, pids).Seconds()*1000/float64(n))
	s.printErrors(prefix+"errors", o)
	s.print(prefix+"kib_per_request", (<-during-before)*1024/float64(n))
	if len(o.times) > 0 {
		median = stats.NearestRank(o.times, 0.5).Seconds()
		s.print(prefix+"median_s", median)
	}
	return median
}

const workerdConfig = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "app", worker = (
      modules = [(name = "app", esModule = embed "index.js")], compatibilityDate = "2026-04-01",
      bindings = [(name = "ORIGIN", text = %q)],
    )),
    (name = "internet", network = (allow = ["local"])),
  ],
  sockets = [(name = "http", address = %q, http = (), service = "app")],
);
`

// measureBesideWaitingNeighbours runs two functions whose waiting requests need more memory than the node has.
func measureBesideWaitingNeighbours(ctx context.Context, s *site) error {
	steps, err := s.deployVictims(ctx)
	if err := errors.Join(err, s.deploy(ctx, "one", ""), s.deploy(ctx, "two", "")); err != nil {
		return err
	}
	var neighbours sync.WaitGroup
	defer neighbours.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for _, function := range []string{"one", "two"} {
		l := waiting(200).load(function)
		l.count = int(l.rate * (originTime + s.duration).Seconds())
		neighbours.Go(func() { s.offer(ctx, l) })
	}
	time.Sleep(arrivalTime)
	return s.measureVictims(ctx, steps)
}
