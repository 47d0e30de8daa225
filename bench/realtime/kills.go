//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/internal/test/stats"
	"github.com/perigee-edge/perigee/internal/test/survive"
)

const (
	voters          = 3
	killsPerCluster = 20
	callPause       = 20 * time.Millisecond // leaves CPU time for the elections of the other clusters
	alarmTimeout    = 30 * time.Second
)

// killResults is shared by the clusters.
type killResults struct {
	mu                                    sync.Mutex
	failovers                             []time.Duration
	writes, reads                         int
	lost, duplicates, stale, missedAlarms int
	reordered, orderedCalls               int
}

// measureKills kills the node of an object and deletes its disk.
func (b *bench) measureKills(ctx context.Context, dir string) error {
	var r killResults
	err := b.runKills(ctx, dir, &r, (*killRun).run)
	printFigure("failover_p50_s", stats.NearestRank(r.failovers, 0.5).Seconds())
	printFigure("failover_p99_s", stats.NearestRank(r.failovers, 0.99).Seconds())
	printFigure("failover_max_s", stats.NearestRank(r.failovers, 1).Seconds())
	printCount("kill_lost", r.lost, r.writes)
	printCount("kill_duplicates", r.duplicates, r.writes)
	printCount("kill_stale", r.stale, r.reads+r.writes)
	printCount("kill_missed_alarms", r.missedAlarms, len(r.failovers))
	return err
}

// runKills runs several clusters side by side, because a failover is mostly waiting.
func (b *bench) runKills(ctx context.Context, dir string, r *killResults, run func(k *killRun, ctx context.Context, kills int) error) error {
	fmt.Fprintln(os.Stderr, "SEED", b.seed)
	var clusters errgroup.Group
	clusters.SetLimit(5)
	for i, left := 0, b.scaled(100); left > 0; i, left = i+1, left-killsPerCluster {
		ready := make(chan struct{})
		start := sync.OnceFunc(func() { close(ready) })
		clusters.Go(func() error {
			defer start()
			return b.withCluster(ctx, filepath.Join(dir, strconv.Itoa(i)), voters, func(c *survive.Cluster) error {
				start()
				k := &killRun{cluster: c, results: r, rng: rand.New(rand.NewPCG(b.seed, uint64(i))), issued: map[int]bool{}}
				return run(k, ctx, min(left, killsPerCluster))
			})
		})
		<-ready // only the first cluster may have to compile the engine
	}
	err := clusters.Wait()
	if r.lost+r.duplicates+r.stale+r.missedAlarms+r.reordered > 0 {
		err = errors.Join(err, errors.New("an object broke its guarantees"))
	}
	return err
}

// killRun has clients of all nodes take numbers from one counter while its node is killed.
type killRun struct {
	cluster  *survive.Cluster
	gateways [voters]server
	results  *killResults
	rng      *rand.Rand

	// results.mu guards these.
	issued  map[int]bool
	highest int // the highest answer so far
}

func (k *killRun) run(ctx context.Context, kills int) error {
	for i := range k.gateways {
		k.gateways[i] = gateway(k.cluster, i)
	}
	founder, err := k.cluster.WaitReplicated(ctx, function)
	for ; kills > 0 && err == nil; kills-- {
		// Any other primary would hand the leadership back just before the kill.
		err = await(ctx, func() error {
			primary, err := k.cluster.WaitReplicated(ctx, function)
			if err == nil && primary != founder {
				err = errors.New("the first primary has not taken the leadership back")
			}
			return err
		})
		if err == nil {
			err = k.kill(ctx, founder)
		}
	}
	return err
}

func (k *killRun) kill(ctx context.Context, primary int) error {
	survivor := k.gateways[(primary+1+k.rng.IntN(voters-1))%voters]
	if _, err := k.gateways[primary].awaitCall(ctx, "numbers", "read"); err != nil {
		return err
	}
	stop := k.startClients(ctx, "read", "write")
	defer stop()
	if err := k.killAndCheck(ctx, primary, survivor, "clock"); err != nil {
		return err
	}
	stop()
	if err := os.RemoveAll(k.cluster.StateDir(primary)); err != nil {
		return err
	}
	return k.cluster.StartNode(ctx, primary)
}

// killAndCheck kills a node, and checks that the counter and an alarm of the object clock have survived.
func (k *killRun) killAndCheck(ctx context.Context, victim int, survivor server, clock string) error {
	alarms, err := survivor.awaitCall(ctx, clock, "arm") // it is due before, during or after the kill
	if err != nil {
		return err
	}
	time.Sleep(time.Duration(100+k.rng.IntN(1000)) * time.Millisecond)

	killed := time.Now()
	k.cluster.KillNode(victim)
	var floor, value int
	if err := await(ctx, func() (err error) { floor, value, err = k.check(ctx, survivor, "read"); return err }); err != nil {
		return fmt.Errorf("call after the kill: %w", err)
	}
	failover := time.Since(killed)

	missed := 1
	for deadline := time.Now().Add(alarmTimeout); missed > 0 && time.Now().Before(deadline) && sleep(ctx, 100*time.Millisecond) == nil; {
		if n, _ := survivor.call(ctx, clock, "alarms"); n > alarms {
			missed = 0
		}
	}
	r := k.results
	r.mu.Lock()
	r.failovers, r.lost, r.missedAlarms = append(r.failovers, failover), r.lost+max(0, floor-value), r.missedAlarms+missed
	r.mu.Unlock()
	return nil
}

// startClients calls methods through every node. stop waits for the calls that are running.
func (k *killRun) startClients(ctx context.Context, methods ...string) (stop func()) {
	running, cancel := context.WithCancel(ctx)
	var clients sync.WaitGroup
	for _, s := range k.gateways {
		for _, method := range methods {
			clients.Go(func() {
				for sleep(running, callPause) == nil {
					_, _, _ = k.check(ctx, s, method) // calls may fail during a failover
				}
			})
		}
	}
	return func() { cancel(); clients.Wait() }
}

// check makes a call and counts a wrong answer. floor is the highest answer that any client had before the call.
func (k *killRun) check(ctx context.Context, s server, method string) (floor, value int, err error) {
	r := k.results
	r.mu.Lock()
	floor = k.highest
	r.mu.Unlock()
	if value, err = s.call(ctx, "numbers", method); err != nil || method == "burst" { // The object checks a burst itself.
		return floor, 0, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	k.highest = max(k.highest, value)
	if value < floor || (method == "write" && value == floor) {
		r.stale++
	}
	if method == "read" {
		r.reads++
		return floor, value, nil
	}
	r.writes++
	if k.issued[value] {
		r.duplicates++
	}
	k.issued[value] = true
	return floor, value, nil
}
