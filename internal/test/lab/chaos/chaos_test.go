//go:build linux

package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/lab"
	"github.com/perigee-edge/perigee/internal/test/lab/cluster"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const (
	// The functions. The first has three voters, and the second a primary and a standby.
	trio, pair = "trio", "pair"

	// reportTime is how long a fault may last without appearing in the status. It is the only time that the test asserts.
	reportTime = time.Minute
	// patience limits every other wait. It is far more than a busy machine needs.
	patience     = 3 * time.Minute
	pollInterval = 250 * time.Millisecond
)

// TestStateStaysLinearizableUnderEachFault injects each kind of fault once, at the primary.
func TestStateStaysLinearizableUnderEachFault(t *testing.T) {
	r := begin(t, 1, "fra", "ams", "lon")
	for _, f := range faults {
		r.inject(f, 0)
	}
	r.finish()
}

// TestMeasuresHowOftenRandomFaultsLoseWritesOrBreakLinearizability injects faults in random order, at random replicas. Its fourth node starts without a replica.
func TestMeasuresHowOftenRandomFaultsLoseWritesOrBreakLinearizability(t *testing.T) {
	need.Benchmark(t)
	seed := numberFromEnv(t, "SEED", rand.Uint64())
	fmt.Printf("FIGURE state_chaos_seed %d\n", seed)
	r, rounds := begin(t, seed, "fra", "ams", "lon", "mad"), int(numberFromEnv(t, "ROUNDS", 8))
	chosen := slices.DeleteFunc(slices.Concat(faults, moreFaults), func(f fault) bool { return !strings.Contains(f.name, os.Getenv("FAULT")) })
	if len(chosen) == 0 {
		t.Fatal("FAULT matches the name of no fault")
	}
	for range rounds {
		for _, i := range r.rng.Perm(len(chosen)) {
			r.inject(chosen[i], max(0, r.rng.IntN(4)-1))
		}
	}
	res := r.finish()
	fmt.Printf("FIGURE state_chaos_nonlinearizable %d\nFIGURE state_chaos_nonlinearizable_trials %d\n", res.nonlinearizable, res.registers)
	fmt.Printf("FIGURE state_chaos_lost %d\nFIGURE state_chaos_lost_trials %d\n", res.lost, res.acknowledged)
	fmt.Printf("FIGURE state_chaos_report_max_s %.1f\nFIGURE state_chaos_faults %d\n", r.slowestReport.Seconds(), r.injected)
}

func numberFromEnv(t *testing.T, name string, fallback uint64) uint64 {
	if os.Getenv(name) == "" {
		return fallback
	}
	n, err := strconv.ParseUint(os.Getenv(name), 10, 64)
	if err != nil {
		t.Fatalf("%s must be a number: %v", name, err)
	}
	return n
}

// run is a cluster with its clients. Only the test's goroutine uses it.
type run struct {
	*testing.T
	*cluster.Cluster
	program     string
	rng         *rand.Rand
	workloads   map[string]*workload // by function
	stopClients func()

	logRead        map[perigee.NodeID]int // bytes of each log that newAlarms has seen
	deployed       time.Time
	injected       int
	scheduleChecks int
	slowestReport  time.Duration
}

// begin starts one node in each region, deploys the functions and starts a client for each node and function.
func begin(t *testing.T, seed uint64, regions ...perigee.Region) *run {
	program := os.Getenv("PERIGEE_LAB")
	if program == "" {
		t.Skip("lab test: run `make lab` as root")
	}
	if err := lab.Supported(); err != nil && os.Getenv("CI") == "true" {
		t.Fatalf("CI must be able to run the lab: %v", err)
	} else if err != nil {
		t.Skip(err)
	}
	t.Logf("SEED=%d", seed)
	r := &run{T: t, program: program, rng: rand.New(rand.NewPCG(seed, 0)), workloads: map[string]*workload{}, logRead: map[perigee.NodeID]int{}}
	dir, err := os.MkdirTemp("", "pchaos-")
	r.must(err)
	l, err := lab.New(lab.Config{Binary: program, Dir: dir, Seed: seed})
	r.must(err)
	t.Cleanup(func() {
		if t.Failed() && r.Cluster != nil {
			for _, m := range r.Members() {
				t.Logf("--- %s\n%s", m.ID, m.LogTail())
			}
		}
		if r.must(l.Close()); t.Failed() {
			t.Logf("FAILED with SEED=%d; the logs and data are in %s", seed, dir)
			return
		}
		r.must(os.RemoveAll(dir))
	})
	r.Cluster, err = cluster.Create(t.Context(), l, perigee.NodeID(regions[0]+"-1"), regions[0])
	r.must(err)
	for _, region := range regions[1:] {
		_, err := r.Join(t.Context(), perigee.NodeID(region+"-1"), region, lab.NodeConfig{})
		r.must(err)
	}
	r.must(cluster.WaitInSync(t.Context(), patience, r.Members()...))
	r.deploy(trio, "")
	r.deploy(pair, fmt.Sprintf("placement.pin = [%q, %q]", regions[0], regions[1]))
	r.deployed = time.Now()
	r.settle()

	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	r.stopClients = func() { cancel(); clients.Wait() }
	t.Cleanup(r.stopClients)
	for _, function := range []string{trio, pair} {
		w := newWorkload(function, filepath.Join(dir, function))
		r.workloads[function] = w
		for _, m := range r.Members() {
			rng := rand.New(rand.NewPCG(seed, r.rng.Uint64()))
			clients.Go(func() { w.runClient(ctx, m, rng) })
		}
	}
	r.awaitAllClients()
	return r
}

func (r *run) deploy(name, manifest string) {
	f, err := cluster.NewFunction(r.TempDir(), name, wasmtest.Relay(), manifest+"\n[state.kv]"+triggers, nil)
	r.must(err)
	operator, err := r.Operator(r.Context(), r.Members()[0])
	r.must(err)
	deployed, err := f.Deploy(r.Context(), operator)
	r.must(err)
	r.must(cluster.WaitWarm(r.Context(), patience, name, deployed.Revision, r.Members()...))
}

// inject runs one fault, and waits until the cluster has recovered. rank selects the victim among the replicas of trio;
// 0 is the primary.
func (r *run) inject(f fault, rank int) {
	began, replicas := time.Now(), r.replicas(trio)
	victim := replicas[rank]
	r.Logf("%s: %s (fault %d)", began.Format(time.TimeOnly), f.name, r.injected+1)
	damaged := f.run(r, victim, slices.Delete(replicas, rank, rank+1))
	r.settle()
	r.awaitAllClients()
	r.awaitSchedules()
	for _, m := range r.Members() {
		if alarms := r.newAlarms(m); m != damaged && len(alarms) > 0 {
			r.Fatalf("after the fault %q, %s gave up a healthy replica:\n%s", f.name, m.ID, strings.Join(alarms, ""))
		}
	}
	r.injected++
	r.Logf("recovered after %v", time.Since(began).Round(time.Second))
}

// newAlarms returns the log lines since the last call in which a node finds a replica damaged or outdated.
func (r *run) newAlarms(m *cluster.Member) (alarms []string) {
	log, err := os.ReadFile(m.LogPath())
	r.must(err)
	for line := range strings.Lines(string(log[r.logRead[m.ID]:])) {
		if strings.Contains(line, "the database is damaged") || strings.Contains(line, "data directory restored") || strings.Contains(line, "replica panicked") {
			alarms = append(alarms, line)
		}
	}
	r.logRead[m.ID] = len(log)
	return alarms
}

// finish makes each replica the primary in turn and reads everything from it. It then checks the histories.
func (r *run) finish() (sum result) {
	r.stopClients()
	for _, function := range []string{trio, pair} {
		w := r.workloads[function]
		r.awaitEmptyQueue(function)
		for _, m := range r.replicas(function) {
			r.movePrimary(function, m)
			r.until(patience, "read all of "+function, func() error { return w.readAll(r.Context(), m) })
		}
		res := w.check(r.T)
		r.Logf("%s: %+v", function, res)
		sum.add(res)
	}
	r.Logf("the schedules were checked %d times", r.scheduleChecks)
	return sum
}

// replicas waits until a function has all its replicas up to date, and returns their nodes. The primary comes first.
func (r *run) replicas(function string) (nodes []*cluster.Member) {
	r.until(patience, "the replicas of "+function+" are current", func() error {
		replication, err := r.Members()[0].Client.StateReplication(r.Context(), function)
		if err != nil {
			return err
		}
		nodes = nil
		for _, replica := range replication.Replicas {
			if replica.Current && (replica.Voter || function == pair) {
				nodes = append(nodes, r.member(replica.Node))
			}
		}
		if replication.Changing || len(nodes) != map[string]int{trio: 3, pair: 2}[function] {
			return fmt.Errorf("%#v", *replication)
		}
		return nil
	})
	return nodes
}

func (r *run) member(id perigee.NodeID) *cluster.Member {
	members := r.Members()
	return members[slices.IndexFunc(members, func(m *cluster.Member) bool { return m.ID == id })]
}

func (r *run) movePrimary(function string, to *cluster.Member) {
	r.until(patience, fmt.Sprintf("%s is the primary of %s", to.ID, function), func() error {
		if err := to.Client.MoveState(r.Context(), function, to.ID); err != nil {
			return err
		}
		if primary := r.replicas(function)[0]; primary != to {
			return fmt.Errorf("it is %s", primary.ID)
		}
		return nil
	})
}

// problems returns what makes a node's status unhealthy. It omits error rates, ejections and the TCP fallback, which outlast their
// cause and which a busy machine can trigger too. It omits repairs unless they are among the wanted kinds.
func (r *run) problems(via *cluster.Member, wanted ...admin.ProblemKind) ([]admin.Problem, error) {
	health, err := via.Client.Health(r.Context())
	pastRequests := []admin.ProblemKind{admin.ProblemFunctionErrors, admin.ProblemRouteErrors, admin.ProblemResponsesBroken, admin.ProblemRequestsAbandoned}
	return slices.DeleteFunc(health.Problems, func(p admin.Problem) bool {
		return p.Severity == admin.SeverityInfo || slices.Contains(pastRequests, p.Kind) || p.Kind == admin.ProblemReplicaEjected || p.Kind == admin.ProblemTransport ||
			(p.Kind == admin.ProblemStateRepaired && !slices.Contains(wanted, p.Kind))
	}), err
}

// settle waits until no node reports a problem, so that the next report is due to the next fault.
func (r *run) settle() {
	r.until(patience, "the status is healthy", func() error {
		for _, m := range r.Members() {
			if problems, err := r.problems(m); err != nil {
				return err
			} else if len(problems) > 0 {
				return fmt.Errorf("%s reports: %s", m.ID, problems[0].Message)
			}
		}
		return nil
	})
	r.replicas(trio)
	r.replicas(pair)
}

// awaitReport fails the test unless a node's status reports a problem in time. Without kinds, any problem counts.
func (r *run) awaitReport(via *cluster.Member, kinds ...admin.ProblemKind) admin.Problem {
	return r.awaitMatchingReport(via, func(admin.Problem) bool { return true }, kinds...)
}

func (r *run) awaitMatchingReport(via *cluster.Member, matches func(admin.Problem) bool, kinds ...admin.ProblemKind) (found admin.Problem) {
	began := time.Now()
	r.until(reportTime, fmt.Sprintf("the status of %s reports the fault", via.ID), func() error {
		problems, err := r.problems(via, kinds...)
		for _, found = range problems {
			if (len(kinds) == 0 || slices.Contains(kinds, found.Kind)) && matches(found) {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("it reports %v", problems))
	})
	r.slowestReport = max(r.slowestReport, time.Since(began))
	r.Logf("reported after %v: %s", time.Since(began).Round(100*time.Millisecond), found.Message)
	return found
}

// awaitWrites waits until a function has acknowledged a few writes that begin from now on, through any of the nodes.
func (r *run) awaitWrites(function string, via ...*cluster.Member) {
	const writes = 3
	since := time.Now()
	r.until(patience, function+" acknowledges writes", func() error { return r.workloads[function].hasWrites(writes, since, via) })
}

func (r *run) awaitAllClients() {
	since := time.Now()
	for function, w := range r.workloads {
		for _, m := range r.Members() {
			r.until(patience, fmt.Sprintf("%s acknowledges a write through %s", function, m.ID), func() error {
				return w.hasWrites(1, since, []*cluster.Member{m})
			})
		}
	}
}

// until polls slowly, because a status involves every node.
func (r *run) until(within time.Duration, what string, f func() error) {
	r.Helper()
	r.must(cluster.Until(r.Context(), within, what, func() error {
		err := f()
		if err != nil {
			time.Sleep(pollInterval)
		}
		return err
	}))
}

func (r *run) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}
