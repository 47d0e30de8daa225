// Command breadth measures the CPU time of each kind of store, call and body in each language, relative to Miniflare or
// the native program. Run it with `make bench-breadth`; bench/breadth/README.md explains the output.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/stats"
)

var (
	only     = flag.String("only", "", "comma-separated parts of the names to measure, such as kv_get,small_go; default all")
	rounds   = flag.Int("rounds", 5, "number of turns per server")
	baseline = flag.String("baseline", "", "another perigee binary, to compare with instead of the usual peers")
	profile  = flag.String("profile", "", "write each row's CPU profile of the node to this directory, as NAME.zip")
)

const (
	turnTime    = 100 * time.Millisecond // the least length of a turn
	settleTime  = 20 * time.Millisecond  // for the work that follows a response
	warmUpCalls = 1000                   // V8 optimizes only code that has run often
	warmUpTime  = time.Second            // ends the warm-up early
)

// result compares one row in one language with its peer. Its times and fuel are for one call.
type result struct {
	name, peer        string
	ratio, ms, peerMS float64
	fuel              float64 // 0 if it is unknown
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	results, err := run(ctx)
	slices.SortFunc(results, func(a, b result) int { return cmp.Compare(b.ratio, a.ratio) })
	for _, r := range results {
		fmt.Printf("%s_vs_%s %.2f\n", r.name, r.peer, r.ratio)
	}
	for _, r := range results {
		fmt.Printf("%s_cpu_ms %.3f\n%s_%s_cpu_ms %.3f\n", r.name, r.ms, r.name, r.peer, r.peerMS)
		if r.fuel > 0 {
			fmt.Printf("%s_fuel %.0f\n", r.name, r.fuel)
		}
	}
	if err != nil {
		log.Fatal(err)
	}
}

// run returns the results of the rows that succeeded, even with an error.
func run(ctx context.Context) (results []result, err error) {
	origin := httptest.NewServer(http.HandlerFunc(serveOrigin))
	defer origin.Close()

	f, err := newFleet(origin.Listener.Addr().String())
	if err != nil {
		return nil, err
	}
	defer f.stop()

	var failures []error
	for _, r := range allRows() {
		pairs, err := f.pairsFor(ctx, r)
		if err := cmp.Or(ctx.Err(), err); err != nil {
			return results, errors.Join(append(failures, err)...)
		}

		measured, err := r.compare(ctx, pairs)
		results = append(results, measured...)
		failures = append(failures, err)
	}
	if err := errors.Join(failures...); err != nil || len(results) > 0 {
		return results, err
	}
	return nil, fmt.Errorf("no row matches %q", *only)
}

func selected(name string) bool {
	return slices.ContainsFunc(strings.Split(*only, ","), func(part string) bool { return strings.Contains(name, part) })
}

// compare measures the servers in turns. A peer that several pairs share takes one turn in each round.
func (r row) compare(ctx context.Context, pairs []pair) (results []result, err error) {
	var turns []*server
	for _, p := range pairs {
		turns = append(turns, p.ours)
		if !slices.Contains(turns, p.peer) {
			turns = append(turns, p.peer)
		}
	}
	for _, s := range turns {
		if err := s.warmUp(ctx, r); err != nil {
			return nil, err
		}
	}

	times := map[*server][]float64{}
	for range *rounds {
		for _, s := range turns {
			ms, err := s.takeTurn(ctx, r)
			if err != nil {
				return nil, err
			}
			times[s] = append(times[s], ms)
		}
		slices.Reverse(turns) // No server always follows the same one.
	}

	for _, p := range pairs {
		ours, theirs := times[p.ours], times[p.peer]
		ratios := make([]float64, len(ours))
		for round := range ratios {
			ratios[round] = ours[round] / theirs[round]
		}

		name := r.label + "_" + p.ours.name
		fuel, err := p.ours.fuelPerCall(ctx, r)
		if err == nil && *profile != "" {
			err = p.ours.writeProfile(ctx, r, filepath.Join(*profile, name+".zip"))
		}
		if err != nil {
			return nil, err
		}
		results = append(results, result{name, p.peerName, stats.Median(ratios), stats.Median(ours), stats.Median(theirs), fuel})
	}
	return results, nil
}

// warmUp also stores what the row reads, and reads back what it writes.
func (s *server) warmUp(ctx context.Context, r row) error {
	if writer, found := r.related(func(op operation) bool { return op.name == r.writer }); found {
		if err := s.ask(ctx, writer); err != nil {
			return err
		}
	}

	for calls, start := 0, time.Now(); calls < warmUpCalls && time.Since(start) < warmUpTime; calls += r.calls {
		if err := s.ask(ctx, r); err != nil {
			return err
		}
		if r.size >= 100*kB && calls > 0 { // The time of a large call is not spent in JavaScript.
			break
		}
	}

	if reader, found := r.related(func(op operation) bool { return op.writer == r.name }); found {
		return s.ask(ctx, reader)
	}
	return nil
}

// takeTurn returns the milliseconds of CPU time for one call.
func (s *server) takeTurn(ctx context.Context, r row) (float64, error) {
	pids := s.processes()
	before, calls := serve.ThreadTimes(pids), 0
	for start := time.Now(); time.Since(start) < turnTime; calls += r.calls {
		if err := s.ask(ctx, r); err != nil {
			return 0, err
		}
	}

	time.Sleep(settleTime)
	return serve.CPUSince(before, pids).Seconds() * 1e3 / float64(calls), nil
}

var fuelMetric = regexp.MustCompile(`(?m)^perigee_usage_fuel_total (\S+)$`)

// fuelPerCall includes the fuel of a function that the program calls. The node counts an object's fuel at intervals, so
// the rows with objects have no figure, and the others take the lesser of two requests.
func (s *server) fuelPerCall(ctx context.Context, r row) (float64, error) {
	callsObject := strings.HasPrefix(r.name, "object_") || r.sends == socketHandshake
	if s.name == "v8" || callsObject {
		return 0, nil
	}

	var totals [3]float64
	for i := range totals {
		err := s.ask(ctx, r)
		if err == nil {
			totals[i], err = s.node.fuelSoFar(ctx)
		}
		if err != nil {
			return 0, err
		}
	}
	return min(totals[1]-totals[0], totals[2]-totals[1]) / float64(r.calls), nil
}

func (n *node) fuelSoFar(ctx context.Context) (float64, error) {
	time.Sleep(2 * settleTime) // A request is counted after its response.
	metrics, err := serve.AwaitBody(ctx, n.admin, n.admin, "/metrics")
	if err != nil {
		return 0, err
	}
	match := fuelMetric.FindStringSubmatch(metrics)
	if match == nil {
		return 0, errors.New("the node's metrics have no fuel")
	}
	return strconv.ParseFloat(match[1], 64)
}

// writeProfile repeats the row's request while `perigee debug` runs.
func (s *server) writeProfile(ctx context.Context, r row, file string) error {
	done := make(chan error, 1)
	go func() { done <- s.node.Run(ctx, "debug", file, "--cpu", "4s") }()

	for len(done) == 0 {
		if err := s.ask(ctx, r); err != nil {
			return err
		}
	}
	return <-done
}
