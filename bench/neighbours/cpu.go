//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	renderTime = 20 * time.Millisecond // CPU time of a page
	forever    = 1 << 50               // steps
)

// neighbour is a function that asks for more CPU time than the cluster has.
type neighbour struct {
	path     string        // default "/"
	wait     time.Duration // for the origin, before it computes
	loops    int           // requests that never end, at 20 a second; 0 = it renders pages at three times the capacity
	manifest string
}

func cpuRows() []row {
	return []row{
		{name: "alone", measure: measureAlone},
		{name: "none", measure: measureWithoutNeighbour},
		{name: "render", measure: neighbour{}.measure},
		{name: "fetch20-render", measure: neighbour{wait: 20 * time.Millisecond}.measure},
		{name: "fetch200-render", measure: neighbour{wait: 200 * time.Millisecond}.measure},
		{name: "loop", measure: neighbour{loops: math.MaxInt}.measure},
		{name: "fetch-loop", measure: neighbour{wait: time.Second, loops: 40}.measure},
		{name: "cluster-fetch-loop", nodes: 3, measure: neighbour{wait: 3 * time.Second, loops: 100}.measure},
		{
			name:      "background",
			languages: onlyJavaScript,
			measure:   neighbour{path: "/background", wait: time.Second, loops: 40}.measure,
		},
		{name: "hash", languages: onlyJavaScript, measure: neighbour{path: "/hash", wait: time.Second, loops: 40}.measure},
		{
			name:      "sql",
			languages: onlyJavaScript,
			measure:   neighbour{path: "/sql", wait: time.Second, loops: 40, manifest: `sql.main.binding = "DB"`}.measure,
		},
		{
			name:      "objects",
			languages: onlyJavaScript,
			measure: neighbour{
				path:     "/object",
				wait:     time.Second,
				loops:    40,
				manifest: `objects.Busy.bindings = ["BUSY"]`,
			}.measure,
		},
	}
}

func measureWithoutNeighbour(ctx context.Context, s *site) error {
	steps, err := s.deployVictims(ctx)
	if err != nil {
		return err
	}
	return s.measureVictims(ctx, steps)
}

func (n neighbour) measure(ctx context.Context, s *site) error {
	steps, err := s.deployVictims(ctx)
	if err != nil {
		return err
	}
	if err := s.deploy(ctx, "neighbour", n.manifest); err != nil {
		return err
	}
	l, work := load{function: "neighbour", rate: 3 * pagesPerSecond(), count: math.MaxInt}, steps
	if n.loops > 0 {
		l.rate, l.count, work = 20, n.loops, forever
	}
	l.path = fmt.Sprintf("%s?wait=%d&work=%d", cmp.Or(n.path, "/"), n.wait.Milliseconds(), work)
	var overload sync.WaitGroup
	defer overload.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	overload.Go(func() { s.offer(ctx, l) })
	time.Sleep(n.wait + time.Second)
	if err := s.measureVictims(ctx, steps); err != nil {
		return err
	}
	return s.checkStatus(ctx, admin.ProblemCPUSaturated, "neighbour")
}

// checkStatus prints 1 if `perigee status` names a function in a kind of problem, and otherwise 0.
func (s *site) checkStatus(ctx context.Context, kind admin.ProblemKind, function string) error {
	var status admin.Status
	out, err := s.cluster.Command(ctx, "status", "--json").Output()
	if err := errors.Join(err, json.Unmarshal(out, &status)); err != nil {
		return fmt.Errorf("read the status: %w", err)
	}
	named := 0.0
	if slices.ContainsFunc(status.Problems, func(p admin.Problem) bool { return p.Kind == kind && slices.Contains(p.Functions, function) }) {
		named = 1
	}
	s.print("named_by_status", named)
	return nil
}

// pagesPerSecond returns the capacity of the machine.
func pagesPerSecond() float64 { return float64(runtime.GOMAXPROCS(0)) / renderTime.Seconds() }

// deployVictims deploys the functions hello and quarter, and returns the number of steps that take renderTime.
func (s *site) deployVictims(ctx context.Context) (steps int, _ error) {
	for _, function := range []string{"hello", "quarter"} {
		if err := s.deploy(ctx, function, ""); err != nil {
			return 0, err
		}
	}
	for steps = 10_000; ; steps *= 2 {
		fastest := time.Hour
		for range 5 {
			took, err := s.get(ctx, 0, "quarter", fmt.Sprintf("/?work=%d", steps))
			if err != nil {
				return 0, err
			}
			fastest = min(fastest, took)
		}
		if fastest >= renderTime {
			return int(float64(steps) * renderTime.Seconds() / fastest.Seconds()), nil
		}
	}
}

// measureVictims sends 10 requests a second to hello, while quarter renders pages with a quarter of the machine's CPU time.
func (s *site) measureVictims(ctx context.Context, steps int) error {
	var hello, quarter outcome
	var loads sync.WaitGroup
	seconds, rate := s.duration.Seconds(), pagesPerSecond()/4
	before, began := serve.ThreadTimes(s.pids()), time.Now()
	loads.Go(func() { hello = s.offer(ctx, load{"hello", "/", 10, int(10 * seconds)}) })
	loads.Go(func() {
		quarter = s.offer(ctx, load{"quarter", fmt.Sprintf("/?work=%d", steps), rate, int(rate * seconds)})
	})
	loads.Wait()
	s.print("busy_cores", serve.CPUSince(before, s.pids()).Seconds()/time.Since(began).Seconds()) // shows that the neighbour was at work
	s.printVictim("hello", hello)
	s.printVictim("quarter", quarter)
	return ctx.Err()
}

func (s *site) printVictim(function string, o outcome) {
	s.printErrors(function+"_errors", o)
	if len(o.times) > 0 {
		s.print(function+"_p99_ms", stats.NearestRank(o.times, 0.99).Seconds()*1000)
	}
}
