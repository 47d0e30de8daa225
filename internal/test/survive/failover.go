package survive

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// StateResult is the result of KillPrimaries or CutPower.
type StateResult struct {
	StateCounts
	Faults int // kills or power cuts

	// Failovers holds the time from each kill until a write that began after it was acknowledged.
	Failovers []time.Duration
	// SleepingFailovers is the part of Failovers in which the group was asleep.
	SleepingFailovers []time.Duration
}

// Add adds the result of another run.
func (r *StateResult) Add(o StateResult) {
	r.StateCounts.Add(o.StateCounts)
	r.Faults += o.Faults
	r.Failovers, r.SleepingFailovers = append(r.Failovers, o.Failovers...), append(r.SleepingFailovers, o.SleepingFailovers...)
}

const (
	// A fault follows minBurst to maxBurst writes at full speed.
	minBurst, maxBurst = 12, 60
	// sleepDelay exceeds the three seconds after which an idle group goes to sleep.
	sleepDelay    = 4500 * time.Millisecond
	sleepingEvery = 5 // every fifth kill hits a sleeping group
)

// stateTest injects faults into a cluster that runs ledgerFunction.
type stateTest struct {
	*Cluster
	rng    *rand.Rand
	ledger stateLedger
	result StateResult

	founder *nodeProcess // the primary before the first kill
}

// KillPrimaries starts a cluster of three nodes. It then kills the primary of a function's state n times during puts,
// queue messages and webhooks through all nodes. Each time it deletes that node's state directory, verifies the
// acknowledged writes on the remaining nodes, and lets the node rejoin.
func (cfg ClusterConfig) KillPrimaries(ctx context.Context, seed uint64, n int) (StateResult, error) {
	cfg.Nodes = 3
	c, err := cfg.Start(ctx)
	if err != nil {
		return StateResult{}, err
	}
	defer c.Kill()
	t := &stateTest{Cluster: c, rng: rand.New(rand.NewPCG(seed, 0))}
	return t.run(ctx, n, t.killPrimary)
}

// run deploys the function and injects n faults.
func (t *stateTest) run(ctx context.Context, n int, inject func(context.Context) error) (StateResult, error) {
	err := t.deployLedgerFunction(ctx)
	for err == nil && t.result.Faults < n {
		t.result.Faults++
		if err = inject(ctx); err != nil {
			err = fmt.Errorf("fault %d: %w", t.result.Faults, err)
		}
	}
	if err == nil {
		err = t.ledger.verifyAll(ctx, t.machines[0])
	}
	t.result.StateCounts = t.ledger.counts
	return t.result, err
}

// startBurst starts writers on all nodes, and returns after a random number of writes. stop keeps them
// from starting more writes, and done is closed when the last write has ended.
func (t *stateTest) startBurst(ctx context.Context) (stop func(), done <-chan struct{}) {
	writing, stop := context.WithCancel(ctx)
	ended, last := make(chan struct{}), t.ledger.lastNumber.Load()+minBurst+t.rng.Uint64N(maxBurst-minBurst)
	go func() {
		defer close(ended)
		t.ledger.writeUntil(writing, t.machines, t.writes, 0)
	}()
	for ctx.Err() == nil && t.ledger.lastNumber.Load() < last {
		time.Sleep(time.Millisecond)
	}
	return stop, ended
}

func (t *stateTest) killPrimary(ctx context.Context) error {
	i, err := t.waitForFounder(ctx)
	if err != nil {
		return err
	}
	primary, survivor := t.machines[i], t.machines[(i+1+t.rng.IntN(2))%len(t.machines)]
	stop, done := t.startBurst(ctx)
	sleeping := t.result.Faults%sleepingEvery == 0
	if sleeping {
		stop()
		<-done
		backoff.Sleep(ctx, sleepDelay)
	}
	primary.downtime.begin()
	defer primary.downtime.end()
	killed := time.Now()
	primary.kill()
	stop()
	err = retry(ctx, func() error { return t.ledger.write(ctx, survivor, t.writes[0]) })
	failover := time.Since(killed)
	<-done
	if err != nil {
		return fmt.Errorf("write after the kill: %w", err)
	}
	t.result.Failovers = append(t.result.Failovers, failover)
	if sleeping {
		t.result.SleepingFailovers = append(t.result.SleepingFailovers, failover)
	}
	if err := os.RemoveAll(primary.stateDir()); err != nil {
		return err
	}
	if err := t.ledger.verify(ctx, survivor); err != nil {
		return err
	}
	return primary.start(ctx)
}

// waitForFounder waits until the first primary leads three voters again. Any other node would hand the leadership back
// before the kill, and killing a follower by mistake could lead to the loss of two replicas at once.
func (t *stateTest) waitForFounder(ctx context.Context) (i int, err error) {
	err = retry(ctx, func() error {
		if i, err = t.WaitReplicated(ctx, ledgerFunction); err != nil {
			return err
		}
		if t.founder = cmp.Or(t.founder, t.machines[i]); t.founder != t.machines[i] {
			return fmt.Errorf("%s has not taken the leadership back", t.founder.id)
		}
		return nil
	})
	return i, err
}
