package replica

import (
	"context"
	"flag"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
)

var leaseSeeds = flag.Uint64("seeds", 3, "number of seeded runs of each test of leases")

func TestLeasedReadsAreCurrentUnderRandomFaults(t *testing.T) { runLeaseTrials(t, false, newGuest) }

func TestWritesAndStrictReadsSurviveFrozenClocks(t *testing.T) { runLeaseTrials(t, true, newGuest) }

func newGuest() *scope.Scope { return &scope.Scope{Leases: &scope.Leases{}} }

// leaseTrial raises a counter, and reads it on every node that believes that it leads.
type leaseTrial struct {
	*trial
	*leaseCounts
	freezes      bool
	guests       func() *scope.Scope // returns the scope of a new request
	acknowledged atomic.Int64        // the counter's value
}

type leaseCounts struct{ leased, stale atomic.Int64 }

func runLeaseTrials(t *testing.T, freezes bool, guests func() *scope.Scope) {
	var counts leaseCounts
	seeds(t, *leaseSeeds, func(t *testing.T, seed uint64) {
		simulateLease(t, func(c *cluster) {
			tr := &leaseTrial{trial: &trial{cluster: c, rand: rand.New(rand.NewPCG(seed, 0))}, leaseCounts: &counts, freezes: freezes, guests: guests}
			tr.run(seed)
		})
	})
	t.Logf("%d leased reads, %d of them stale", counts.leased.Load(), counts.stale.Load())
	if counts.leased.Load() == 0 {
		t.Error("no read was leased")
	}
}

func (tr *leaseTrial) run(seed uint64) {
	const faults = 8
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	repeat := func(pause time.Duration, f func()) {
		clients.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(pause) {
				if !tr.idle.Load() {
					f()
				}
			}
		})
	}
	for i, name := range strings.Split(allNodes, "") {
		tr.drift(name)
		r := rand.New(rand.NewPCG(seed, uint64(i+1)))
		repeat(tickInterval/2, func() { tr.raise(name, r) })
		repeat(tickInterval, func() { tr.readLeased(name, &clients) })
		repeat(pingInterval, func() { tr.readStrictly(name) })
	}
	for range faults {
		time.Sleep(time.Second + randomDuration(tr.rand, 3*time.Second))
		tr.injectLeaseFault()
	}
	time.Sleep(3 * time.Second)
	tr.repair()
	cancel()
	clients.Wait()
	tr.awaitSettled()
	tr.await("a final read succeeds", func() bool { return tr.readStrictly(tr.leader()) })
	tr.promoteAfterLostMajority()
}

func (tr *leaseTrial) drift(name string) {
	tr.clockOf(name).set(drifting(0.95 + 0.05*float64(tr.rand.IntN(3))))
}

// injectLeaseFault adds to the faults of injectFault those that put a lease to the test.
func (tr *leaseTrial) injectLeaseFault() {
	if tr.rand.IntN(3) == 0 {
		tr.injectFault()
		return
	}
	tr.repair()
	time.Sleep(time.Second)
	leader := tr.leader()
	others, cut := without(allNodes, leader), link{stalled: true}
	fault := tr.rand.IntN(9)
	tr.logf("lease fault %d (%s)", fault, leader)
	switch fault {
	case 0:
		tr.setLinks(others, leader, cut)
	case 1:
		tr.setLinks(leader, others, cut)
		tr.setLinks(others, leader, link{onlyPings: true, delay: randomDuration(tr.rand, time.Second)})
	case 2:
		tr.setLinks(others, leader, link{onlyPings: true})
	case 3:
		tr.isolate(leader, cut)
		tr.stop(others)
		tr.start(others)
	case 4: // a transfer, which may outlast the leader's patience
		tr.setLinks(leader, others, link{delay: randomDuration(tr.rand, 3*time.Second)})
		tr.group(leader).Resign(context.Background())
		return
	case 5: // an upgrade
		node := tr.randomNodes(1)
		tr.host(nodes(node)[0]).EndLeases(context.Background())
		tr.stop(node)
		tr.start(node)
	case 6:
		tr.changeTarget()
		time.Sleep(randomDuration(tr.rand, time.Second))
		tr.isolate(leader, cut)
	default:
		tr.suspend(leader)
		return
	}
	time.Sleep(randomDuration(tr.rand, time.Second))
	if voter := tr.otherVoter(leader); voter != "" {
		tr.offerLeadership(voter)
	}
}

func (tr *leaseTrial) otherVoter(leader string) string {
	for _, m := range tr.status(leader).Members {
		if m.Voter && string(m.Node) != leader {
			return string(m.Node)
		}
	}
	return ""
}

// suspend stops a machine for long enough to be replaced. Its network does not return with it.
func (tr *leaseTrial) suspend(name string) {
	const length = 4 * time.Second
	rates := []clockRates{drifting(1), suspendedByBootTime, suspendedByWallTime}[tr.rand.IntN(3)]
	if tr.freezes {
		rates = frozen
	}
	tr.isolate(name, link{stalled: true})
	tr.clockOf(name).set(rates)
	tr.pause(name, length)
	time.Sleep(length)
	tr.drift(name)
}

func (tr *leaseTrial) promoteAfterLostMajority() {
	time.Sleep(2 * time.Second)
	leader := tr.leader()
	survivor := tr.otherVoter(leader)
	if survivor == "" {
		return
	}
	tr.isolate(leader, link{stalled: true})
	tr.stop(without(allNodes, leader+survivor))
	_, err := tr.host(nodes(survivor)[0]).Promote(testName, 2, 2)
	tr.must(err)
	if tr.hasLease(leader) {
		tr.t.Error("the leader has a lease after the promotion")
	}
}

// raise writes as soon as a node leads, and then now and again.
func (tr *leaseTrial) raise(name string, r *rand.Rand) {
	if !tr.status(name).IsLeader {
		return
	}
	result, err := tr.propose(name, time.Second, command(addOp("n", 1)))
	if err != nil {
		return
	}
	tr.historyMu.Lock()
	tr.acknowledged.Store(max(tr.acknowledged.Load(), result.Ops[0].Number))
	tr.historyMu.Unlock()
	time.Sleep(randomDuration(r, 4*time.Second))
}

// readCounter reports whether a read has missed a write that was acknowledged before it.
func (tr *leaseTrial) readCounter(name string, p Proof) (c Confirmation, stale, ok bool) {
	g, least := tr.group(name), tr.acknowledged.Load()
	if g == nil || !g.Reads() {
		return c, false, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), pingInterval)
	defer cancel()
	c, err := g.Prove(ctx, p)
	if err != nil {
		return c, false, false
	}
	e, err := readLocal(g, "n")
	value, _ := strconv.ParseInt(string(e.Value), 10, 64) // 0 if there is no value
	ok = err == nil && g.Leadership() == c.Leader
	return c, ok && value < least, ok
}

func (tr *leaseTrial) readStrictly(name string) bool {
	_, stale, ok := tr.readCounter(name, Proof{})
	if stale {
		tr.t.Errorf("a strict read on %s has missed a write", name)
	}
	return ok
}

func (tr *leaseTrial) readLeased(name string, clients *sync.WaitGroup) {
	if g := tr.group(name); g == nil || !g.Reads() {
		return
	}

	guest := tr.guests()
	c, stale, _ := tr.readCounter(name, Proof{Leases: guest.Leases})
	if c.Leased {
		tr.leased.Add(1)
	}
	if !stale {
		return
	}
	tr.stale.Add(1)
	if !tr.freezes {
		tr.t.Errorf("a leased read on %s has missed a write at %s", name, time.Now().UTC().Format("04:05.000"))
	}
	for _, node := range strings.Split(allNodes, "") {
		clients.Go(func() { tr.expectWriteFails(guest, node) })
	}
}

func (tr *leaseTrial) expectWriteFails(guest *scope.Scope, name string) {
	term, err := FenceWrite(scope.With(context.Background(), guest), tr.group(name))
	if err != nil {
		return
	}
	cmd := command(putOp("n", "0")) // later reads notice if it is applied without an answer
	cmd.Term = term
	if _, err := tr.propose(name, 5*time.Second, cmd); err == nil {
		tr.t.Errorf("%s has committed a write after a stale read", name)
	}
}
