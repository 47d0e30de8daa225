//go:build linux

package life

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/internet"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	// patience limits every wait that has no target. It is far more than a busy machine needs.
	patience     = 3 * time.Minute
	pollInterval = 500 * time.Millisecond
	timeFormat   = "15:04:05.000"
)

// run is the life of one cluster.
type run struct {
	*fixtures
	t        *testing.T
	ctx      context.Context
	dir      string
	rng      *rand.Rand
	lab      *lab.Lab
	internet *internet.Internet
	fleet    *fleet
	product  *product
	journal  *journal
	users    []*user
	euTenant *euTenant // nil while there is none
	tasks    sync.WaitGroup

	event      string                     // the name of the current event
	judged     time.Time                  // the requests that began earlier have been judged
	ledger     ledger                     // the writes among them
	unresolved map[admin.ProblemKind]bool // problems that have failed the test, and are not awaited again

	beforeRetirement time.Time // when the last retire-cells began
}

func newRun(t *testing.T, shared *fixtures, seed uint64) *run {
	// An interrupted test must clean up, because upgraded nodes would outlive it.
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	r := &run{
		fixtures:   shared,
		t:          t,
		ctx:        ctx,
		rng:        rand.New(rand.NewPCG(seed, 1)),
		journal:    &journal{replaced: map[string]time.Time{}, charged: map[string]bool{}},
		event:      "begin",
		ledger:     ledger{},
		unresolved: map[admin.ProblemKind]bool{},
	}
	cache, err := os.UserCacheDir()
	r.must(err)
	cache = cmp.Or(*cacheDir, cache)
	r.dir, err = os.MkdirTemp("", "plife-")
	r.must(err)
	r.lab, err = lab.New(lab.Config{Binary: r.program, Dir: r.dir, Seed: seed, Env: []string{"XDG_CACHE_HOME=" + cache, "NO_PROXY=*"}})
	r.must(err)
	t.Cleanup(func() {
		defer stop()
		r.tasks.Wait()
		r.must(r.lab.Close())
		if !t.Failed() {
			r.must(os.RemoveAll(r.dir))
			return
		}
		r.must(os.WriteFile(filepath.Join(r.dir, "requests.log"), []byte(strings.Join(describe(r.journal.since(time.Time{})), "\n")), 0o600))
		r.logf("the logs of the nodes and the requests are in %s", r.dir)
	})
	r.internet, err = internet.Start(ctx, r.lab, userRegions...)
	r.must(err)
	t.Cleanup(r.internet.Close)
	r.fleet = newFleet(r, filepath.Join(cache, "perigee", "code"))
	return r
}

// begin deploys the product on one node, adds the other nodes, and starts the users.
func (r *run) begin(nodes int) {
	r.product = newProduct(r)
	r.fleet.found(userRegions[0], "cluster", "init", "--domain", domain[1:])
	r.product.install()
	r.fleet.growTo(nodes)
	r.settle()
	for i, visitor := range r.internet.Visitors {
		u := newUser(visitor, r.journal)
		r.users = append(r.users, u)
		r.await("a new tenant", func() error {
			_, err := u.fetch(r.ctx, club, inRegion("/new-branch/branch-REGION", u.Region), "new")
			return err
		})
		r.tasks.Go(func() { u.browse(r.ctx, r.ctx, requestInterval, actions, i*len(actions)/len(userRegions)) })
	}
	r.tasks.Go(r.monitor)
	r.awaitService()
	r.judged = time.Now()
}

// perform runs an event, waits for the cluster to recover, and checks the targets.
func (r *run) perform(e event) {
	for len(r.fleet.members()) < e.minNodes {
		r.perform(grow)
	}
	r.event = e.name
	planned := !e.disrupts
	requests := r.observe(e)
	// A starved machine can fail any request. A fault in the product fails some on each attempt.
	for attempt := 1; testing.Short() && planned && attempt < 3 && len(failures(requests)) > 0; attempt++ {
		r.logf("repeating the event after these failures:%s", excerpt(describe(failures(requests))))
		requests = r.observe(e)
	}
	if planned {
		r.check("planned_errors", len(requests), describe(failures(requests)))
		r.checkPayments(requests)
	} else if failed := failures(requests); len(failed) > 0 {
		r.logf("the last failure was %s", failed[len(failed)-1])
	}
}

// observe checks the targets that apply to all events, and returns the requests that began during this one.
func (r *run) observe(e event) []request {
	r.openEUTenant()
	var before latencies
	if e.recovery != nil && !testing.Short() {
		r.await("a steady latency", func() (err error) {
			before, err = recentLatencies(r.journal.since(r.judged), latencySamples)
			return err
		})
	}
	r.logf("starting with %s", r.layout())
	e.do(r)
	if before != nil {
		r.checkRecovery(before, e.recovery)
	}
	r.settle()
	r.awaitService()

	from, until := r.judged, time.Now()
	r.judged = until
	requests := r.awaitResponses(r.journal, from, until)
	r.logf("%d of %d requests failed", len(failures(requests)), len(requests))
	r.check("replaced_revision_answers", len(requests), describe(filter(requests, func(q request) bool { return q.outdated })))
	r.check("unreported_failures", 1, unreportedFailures(requests, r.journal.alarmTimes()))
	r.checkWrites(slices.Concat(requests, r.checkEUTenant()))
	return requests
}

// awaitResponses returns the requests that began in a period, once they have ended.
func (r *run) awaitResponses(j *journal, from, until time.Time) (requests []request) {
	r.await("the last responses", func() error {
		requests = filter(j.since(from), func(q request) bool { return q.began.Before(until) })
		return errorIf(slices.ContainsFunc(requests, request.pending), "a request is running")
	})
	return requests
}

// awaitService waits until a new request of each kind has succeeded in each region.
func (r *run) awaitService() {
	from := time.Now()
	r.await("the product to work", func() error {
		_, err := recentLatencies(r.journal.since(from), 1)
		return err
	})
}

// crowd adds frequent requests of one kind, and calls to objects, while f runs, in order to find failures that last only a moment.
func (r *run) crowd(a action, f func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	for _, u := range r.users {
		r.tasks.Go(func() { u.browse(ctx, r.ctx, requestInterval/3, []action{a, a, callRoom}, 0) })
	}
	f()
}

// check records a measure whose target is zero, with one line for each violation.
func (r *run) check(name string, trials int, violations []string) {
	r.results.count(name, len(violations), trials)
	if len(violations) > 0 {
		r.t.Fail()
		r.logf("MISSED %s: %d of %d%s", name, len(violations), trials, excerpt(violations))
	}
}

// checkOnce is like check for a single trial.
func (r *run) checkOnce(name string, err error) {
	if err != nil {
		r.check(name, 1, []string{err.Error()})
	} else {
		r.check(name, 1, nil)
	}
}

// retry calls f until it succeeds or the time is up, and returns its last error.
func (r *run) retry(limit time.Duration, f func() error) error {
	for began := time.Now(); ; r.sleep(pollInterval + time.Since(began)/50) {
		if err := f(); err == nil || time.Since(began) > limit {
			return err
		}
	}
}

func (r *run) await(what string, f func() error) {
	r.t.Helper()
	if err := r.retry(patience, f); err != nil {
		r.must(fmt.Errorf("wait for %s: %w", what, err))
	}
}

func (r *run) sleep(d time.Duration) {
	backoff.Sleep(r.ctx, d)
	r.must(r.ctx.Err())
}

func (r *run) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatalf("%s: %v", r.event, err)
	}
}

func (r *run) logf(format string, args ...any) {
	fmt.Printf("%s seed %s, %s: %s\n", time.Now().Format(timeFormat), path.Base(r.t.Name()), r.event, fmt.Sprintf(format, args...))
}

// allowing returns the time for something that takes at most d, unless the machine is starved as it may be in CI.
func allowing(d time.Duration) time.Duration {
	if testing.Short() {
		return 10 * d
	}
	return d
}

func excerpt(lines []string) string {
	return "\n    " + strings.Join(lines[:min(len(lines), 8)], "\n    ")
}

func errorIf(condition bool, format string, args ...any) error {
	if condition {
		return fmt.Errorf(format, args...)
	}
	return nil
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}
