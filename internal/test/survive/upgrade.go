package survive

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// UpgradeConfig configures an upgrade test.
type UpgradeConfig struct {
	// Programs lists the binaries in upgrade order. Further upgrades reuse the last one. The first may be an old
	// release that loses writes and aborts forwarded requests during a handover, so the test does not write
	// through it then and tolerates those aborts.
	Programs []string
	Dir      string // parent of the node directories
	Host     string // see ClusterConfig
	Seed     uint64
	Nodes    int // 1 to 3
	Upgrades int
	Log      io.Writer // receives node logs and unexpected client errors

	// StateOnly limits the clients to those of Writes. It requires a single program.
	StateOnly bool
	Writes    []WriteKind // see ClusterConfig
}

// UpgradeResult is the result of an upgrade test.
type UpgradeResult struct {
	Upgrades    int
	Kills       int // upgrades followed by SIGKILL
	Acked       int // acknowledged writes
	Refused     int // writes that the node explicitly rejected
	Lost        int // acknowledged writes that were lost, plus rejected writes that took effect
	Completed   int // requests that got a response
	Truncated   int // requests without a complete response
	Unavailable int // requests rejected with 503
	Failures    []string

	State StateCounts // puts, queue messages and webhooks, which the other fields do not count
}

// Add adds the results of another run.
func (u *UpgradeResult) Add(o UpgradeResult) {
	u.Upgrades, u.Kills, u.Acked, u.Refused, u.Lost = u.Upgrades+o.Upgrades, u.Kills+o.Kills, u.Acked+o.Acked, u.Refused+o.Refused, u.Lost+o.Lost
	u.Completed, u.Truncated, u.Unavailable, u.Failures = u.Completed+o.Completed, u.Truncated+o.Truncated, u.Unavailable+o.Unavailable, append(u.Failures, o.Failures...)
	u.State.Add(o.State)
}

// maxWriteDuration is the maximum time that clients write before and after an upgrade.
const maxWriteDuration = 300 * time.Millisecond

// Upgrade upgrades the nodes of a real cluster in turn while clients write every kind of persistent data and
// send local and forwarded requests. Every second upgrade of a node is followed by SIGKILL. All acknowledged
// writes must survive.
func (c UpgradeConfig) Upgrade(ctx context.Context) (UpgradeResult, error) {
	u := &upgradeTest{
		UpgradeConfig:  c,
		writeLedger:    newWriteLedger(),
		rng:            rand.New(rand.NewPCG(c.Seed, 1)),
		certExpiryBase: time.Now().Truncate(time.Second).Add(24 * time.Hour),
	}
	defer func() {
		for _, m := range u.machines {
			m.kill()
		}
	}()
	if err := u.startCluster(ctx); err != nil {
		return u.result, err
	}
	stop := func() {}
	if !c.StateOnly {
		stop = u.run(ctx)
	}
	var err error
	for i := 0; i < c.Upgrades && err == nil; i++ {
		turn := i / c.Nodes
		if err = u.round(ctx, i%c.Nodes, c.Programs[min(turn+1, len(c.Programs)-1)], turn%2 == 1); err != nil {
			err = fmt.Errorf("upgrade %d: %w", i+1, err)
		}
	}
	stop()
	if err == nil && u.usesBucket() {
		err = u.stateLedger.verifyAll(ctx, u.writeNode)
	}
	u.result.State = u.stateLedger.counts
	u.result.Acked, u.result.Refused = u.count()
	u.result.Completed, u.result.Truncated, u.result.Unavailable, u.result.Failures = int(u.completed.Load()), int(u.truncated.Load()), int(u.unavailable.Load()), append(u.result.Failures, u.failures...)
	return u.result, err
}

type upgradeTest struct {
	UpgradeConfig
	clients
	*writeLedger
	cluster        *Cluster
	stateLedger    stateLedger
	result         UpgradeResult
	rng            *rand.Rand
	writeNode      *nodeProcess // the node that receives all writes
	invocations    uint64       // number of function invocations
	bucketCounter  uint64       // lower bound of the counter in the bucket
	certExpiryBase time.Time    // the certificate of write n expires n minutes after this time
}

// startCluster starts the nodes and deploys the functions.
func (u *upgradeTest) startCluster(ctx context.Context) error {
	var err error
	u.cluster, err = ClusterConfig{
		Program: u.Programs[0],
		Dir:     u.Dir,
		Host:    u.Host,
		Nodes:   u.Nodes,
		Log:     u.Log,
		Writes:  u.Writes,
	}.Start(ctx)
	if err != nil {
		return err
	}
	u.machines, u.writeNode = u.cluster.machines, u.cluster.machines[0]
	if u.usesBucket() {
		if err := u.cluster.deployLedgerFunction(ctx); err != nil || u.StateOnly {
			return err
		}
	}
	if err := u.deployFunctions(ctx); err != nil {
		return err
	}
	return u.waitAllServing(ctx)
}

// round upgrades a node during writes and requests, and then verifies the data.
func (u *upgradeTest) round(ctx context.Context, turn int, program string, kill bool) error {
	m := u.machines[turn]
	u.writeNode = m
	before, old := m.pid, len(u.Programs) > 1 && m.program == u.Programs[0]
	if old {
		u.writeNode = u.machines[(turn+1)%len(u.machines)]
		m.oldHandover.begin()
		defer m.oldHandover.end()
	}
	stop := u.writeAll(ctx)
	defer func() { stop() }()
	u.randomPause()
	alone := old && u.writeNode == m
	if alone {
		stop()
	}
	if err := m.upgrade(ctx, program); err != nil {
		return err
	}
	u.result.Upgrades++
	if alone {
		stop = u.writeAll(ctx)
	}
	u.randomPause()
	if kill {
		m.downtime.begin()
		defer m.downtime.end()
		m.kill()
		killProcess(before) // the old process may still be draining
		u.result.Kills++
	}
	stop()
	if old {
		for !hasExited(before) {
			time.Sleep(time.Millisecond)
		}
	}
	if kill {
		if err := m.start(ctx); err != nil {
			return err
		}
	}
	if kill && !u.StateOnly {
		if err := u.waitAllServing(ctx); err != nil {
			return err
		}
	}
	if u.usesBucket() {
		if _, err := u.cluster.WaitReplicated(ctx, ledgerFunction); err != nil {
			return err
		}
		if err := u.stateLedger.verify(ctx, m); err != nil {
			return err
		}
	}
	return u.check(ctx, m)
}

// writeAll runs all writers until stop is called. stop waits for them to finish.
func (u *upgradeTest) writeAll(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, w := range u.writers() {
		wg.Go(func() { u.write(ctx, w) })
	}
	if u.usesBucket() {
		nodes := []*nodeProcess{u.writeNode}
		wg.Go(func() { u.stateLedger.writeUntil(ctx, nodes, u.cluster.writes, 10*time.Millisecond) })
	}
	return func() {
		cancel()
		wg.Wait()
	}
}

func (u *upgradeTest) randomPause() { time.Sleep(time.Duration(u.rng.Int64N(int64(maxWriteDuration)))) }

// check verifies the last acknowledged write of each kind, allowing time for replication.
func (u *upgradeTest) check(ctx context.Context, m *nodeProcess) error {
	if err := u.cluster.waitConverged(ctx); err != nil || u.StateOnly {
		return err
	}
	var there map[string]uint64
	var why []string
	for until := time.Now().Add(5 * time.Second); ; backoff.Sleep(ctx, 50*time.Millisecond) {
		var err error
		if there, err = u.readStoredSequences(ctx, m.operator); err != nil {
			return err
		}
		if why = u.findContradictions(there); len(why) == 0 || time.Now().After(until) {
			break
		}
	}
	if len(why) > 0 {
		u.resetTo(there)
		u.invocations, u.bucketCounter = there["usage"], there["state"]
	}
	for _, why := range why {
		u.result.Lost++
		u.result.Failures = append(u.result.Failures, fmt.Sprintf("after upgrade %d, of %s: %s", u.result.Upgrades, m.region, why))
	}
	return nil
}
