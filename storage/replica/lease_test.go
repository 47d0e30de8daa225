package replica

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
)

// clockRates are the speeds of a machine's clocks, relative to true time.
type clockRates struct{ monotonic, wall, suspended float64 }

func drifting(rate float64) clockRates { return clockRates{monotonic: rate, wall: rate} }

var (
	frozen = clockRates{}
	// A suspension shows in at least one clock.
	suspendedByBootTime = clockRates{suspended: 1}
	suspendedByWallTime = clockRates{wall: 1}
)

// machineClock has the clocks that one node uses for leases.
type machineClock struct {
	mu      sync.Mutex // guards the fields below
	rates   clockRates
	reading clockReading
	readAt  time.Time
}

func (m *machineClock) read() clockReading {
	m.mu.Lock()
	defer m.mu.Unlock()
	elapsed := float64(time.Since(m.readAt))
	m.readAt = time.Now()
	m.reading.monotonic += time.Duration(elapsed * m.rates.monotonic)
	m.reading.wall += time.Duration(elapsed * m.rates.wall)
	m.reading.suspended += time.Duration(elapsed * m.rates.suspended)
	return m.reading
}

func (m *machineClock) set(rates clockRates) {
	m.read()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rates = rates
}

func (c *cluster) clockOf(name string) *machineClock {
	clock, _ := c.clocks.LoadOrStore(name, &machineClock{rates: drifting(1), readAt: time.Now()})
	return clock.(*machineClock)
}

func (c *cluster) hasLease(name string) bool { return c.group(name).CheckLease(context.Background()) }

// offerLeadership acts like the offer of a transfer that arrives late. The election that follows waits for no timeout.
func (c *cluster) offerLeadership(name string) {
	g := c.group(name)
	if g == nil {
		return
	}
	g.enqueue(func() {
		if g.node != nil {
			s := g.node.BasicStatus()
			g.wake()
			_ = g.node.Step(&pb.Message{Type: pb.MsgTimeoutNow.Enum(), From: &s.Lead, To: &g.id, Term: new(s.GetTerm())})
		}
	})
}

// simulateLease runs a test in which a leads b and c, and the group sleeps.
func simulateLease(t *testing.T, test func(*cluster)) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.put("k", "old")
		c.awaitSleep("abc")
		if !c.hasLease("a") {
			c.t.Fatal("the leader has no lease")
		}
		test(c)
	})
}

// expectLeaseEndsBeforeElection elects a successor of a as early as possible.
func (c *cluster) expectLeaseEndsBeforeElection() {
	c.t.Helper()
	c.offerLeadership("b")
	c.await("b or c leads", func() bool { return c.leaderAmong("bc") != "" })
	if c.hasLease("a") {
		c.t.Error("the deposed leader still has a lease")
	}
}

func TestIdleGroupKeepsItsLeaseWithPingsAlone(t *testing.T) {
	simulateLease(t, func(c *cluster) {
		c.setLinks(allNodes, allNodes, link{delay: 125 * time.Millisecond})
		c.host("b").peer("a").endEpoch(c.grantOf("b").Epoch) // as for the election of another group
		c.host("c").peer("a").endEpoch(c.grantOf("c").Epoch)
		time.Sleep(time.Second)
		c.traffic()
		for range 1000 {
			time.Sleep(307 * time.Millisecond)
			if !c.hasLease("a") {
				c.t.Fatal("the lease has lapsed")
			}
		}
		c.host("a").Replan()
		synctest.Wait()
		sent, _ := c.traffic()
		delete(sent, 0) // the ends of streams
		if len(sent) != 1 || sent[kindPing] > 6*(2*307+1) || !c.asleep("abc") {
			c.t.Errorf("an idle group sent %v", sent)
		}
	})
}

func (c *cluster) grantOf(name string) (m leaseMessage) {
	g := c.group(name)
	inGroup(g, func() { m = g.promise.granted })
	return m
}

func TestLeaseEndsBeforeAnElection(t *testing.T) {
	cut := link{stalled: true}
	for name, fault := range map[string]func(*cluster){
		"partition":             func(c *cluster) { c.isolate("a", cut) },
		"leader cannot receive": func(c *cluster) { c.setLinks("bc", "a", cut) },
		"leader cannot send":    func(c *cluster) { c.setLinks("a", "bc", cut); c.setLinks("bc", "a", link{onlyPings: true}) },
		"only pings arrive":     func(c *cluster) { c.setLinks("bc", "a", link{onlyPings: true}) },
		"late echoes": func(c *cluster) {
			c.setLinks("bc", "a", link{delay: time.Second})
			time.Sleep(2 * time.Second)
			c.setLinks("a", "bc", cut)
			time.Sleep(promiseTime)
		},
		"restart":   func(c *cluster) { c.isolate("a", cut); c.stop("bc"); c.start("bc"); time.Sleep(2 * reconnectDelay) },
		"boot time": func(c *cluster) { c.isolate("a", cut); c.clockOf("a").set(suspendedByBootTime) },
		"wall time": func(c *cluster) { c.isolate("a", cut); c.clockOf("a").set(suspendedByWallTime) },
		"late release": func(c *cluster) {
			c.isolate("a", cut)
			for _, name := range []string{"b", "c"} {
				g, earlier := c.group(name), c.grantOf(name)
				earlier.Number--
				inGroup(g, func() { g.releasePromise(earlier) })
			}
		},
		"late grant": func(c *cluster) {
			a, earlier := c.group("a"), c.grantOf("b")
			c.twins.Store(true) // so that the next requests get no grant
			inGroup(a, func() { a.dropLease(); a.requestLease() })
			b := c.group("b")
			inGroup(b, func() { b.sendLease(kindLeaseGrant, a.id, earlier) })
			time.Sleep(10 * latency)
			c.isolate("a", cut)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateLease(t, func(c *cluster) {
				fault(c)
				c.expectLeaseEndsBeforeElection()
			})
		})
	}
}

func TestCandidateKeepsItsOwnPromise(t *testing.T) { testLastPromise(t, "c") }

func TestVoterKeepsItsPromise(t *testing.T) { testLastPromise(t, "b") }

// testLastPromise has b campaign while one of the followers has promised nothing.
func testLastPromise(t *testing.T, unbound string) {
	simulateLease(t, func(c *cluster) {
		c.host(nodes(unbound)[0]).EndLeases(context.Background())
		c.isolate("a", link{stalled: true})
		c.expectLeaseEndsBeforeElection()
	})
}

func TestLeaseLapsesWithoutRecentEchoes(t *testing.T) {
	simulateLease(t, func(c *cluster) {
		c.setLinks("a", "bc", link{stalled: true})
		time.Sleep(leaseTime)
		if c.hasLease("a") {
			c.t.Error("the pings of voters that hear nothing have renewed the lease")
		}
	})
}

func driftingLink(rate float64) *leaseLink {
	return newLeaseLink(newLeaseClock((&machineClock{rates: drifting(rate), readAt: time.Now()}).read))
}

func pingOf(l *leaseLink) []byte { return l.appendPing(make([]byte, 2*markBytes)) }

func TestOnlyAnAcknowledgedEpochEndsAPromiseEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, voter := driftingLink(1), driftingLink(1)
		voter.notePing(pingOf(leader))
		late := pingOf(voter)
		leader.notePing(late)
		epoch, generation := leader.peerState()
		voter.end(epoch)
		voter.notePing(pingOf(leader))
		voter.notePing(make([]byte, 2*markBytes)) // from before the leader's upgrade
		if !voter.isBound() {
			t.Error("the promise has ended without the leader's knowledge")
		}
		leader.notePing(pingOf(voter))
		voter.notePing(pingOf(leader))
		leader.notePing(late)
		if voter.isBound() || leader.isRenewed(generation) {
			t.Errorf("after the acknowledgment and a late ping, bound: %t, renewed: %t", voter.isBound(), leader.isRenewed(generation))
		}
	})
}

func TestLeaseToleratesFivePercentOfDriftOnEachSide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, voter := driftingLink(0.95), driftingLink(1.05)
		voter.notePing(pingOf(leader))
		leader.notePing(pingOf(voter))
		epoch, generation := leader.peerState()
		voter.end(epoch)
		if !leader.isRenewed(generation) {
			t.Fatal("the echo has not renewed the lease")
		}
		for voter.isBound() {
			time.Sleep(time.Millisecond)
		}
		if leader.isRenewed(generation) {
			t.Error("the lease has outlasted the promise")
		}
	})
}

func TestSomeReplicasGrantNoLease(t *testing.T) {
	for name, change := range map[string]func(*cluster, string){
		"abstaining": func(c *cluster, name string) { c.group(name).abstention.active.Store(true) },
		"twin":       func(c *cluster, _ string) { c.twins.Store(true) },
		"stopping":   func(c *cluster, name string) { c.host(nodes(name)[0]).EndLeases(context.Background()) },
	} {
		t.Run(name, func(t *testing.T) {
			simulateLease(t, func(c *cluster) {
				change(c, "b")
				change(c, "c")
				a := c.group("a")
				inGroup(a, func() { a.dropLease(); a.requestLease() })
				time.Sleep(10 * latency)
				if c.hasLease("a") {
					c.t.Error("the leader has a lease")
				}
			})
		})
	}
}

func TestLeaseEndsBeforeAPromotionOrADowngrade(t *testing.T) {
	for name, event := range map[string]func(*cluster, *Host){
		"promotion": func(c *cluster, h *Host) {
			_, err := h.Promote(testName, 2, 2)
			c.must(err)
		},
		"restore": func(c *cluster, h *Host) {
			db, err := h.Stage()
			c.must(err)
			c.must(h.Found(testName, 2, db))
		},
		"downgrade": func(_ *cluster, h *Host) { h.EndLeases(context.Background()) },
	} {
		t.Run(name, func(t *testing.T) {
			simulateLease(t, func(c *cluster) {
				c.isolate("a", link{stalled: true})
				event(c, c.host("b"))
				if c.hasLease("a") {
					c.t.Error("the leader still has a lease")
				}
			})
		})
	}
}

func TestLeaseIsSuspendedDuringAChangeOfMembers(t *testing.T) {
	simulateLease(t, func(c *cluster) {
		c.setLinks("a", allNodes, link{bulkDelay: 500 * time.Millisecond})
		c.setTarget(voters("ab"))
		if c.hasLease("a") {
			c.t.Error("the leader has a lease while the voters change")
		}
		c.awaitSettled()
		c.await("the lease is back", func() bool { return c.hasLease("a") })
	})
}

// leasedRead returns the context of a guest that has read under a node's lease.
func (c *cluster) leasedRead(name string) context.Context {
	c.t.Helper()
	guest, began := &scope.Scope{Leases: &scope.Leases{}}, time.Now()
	ctx := scope.With(context.Background(), guest)
	got, err := c.group(name).Prove(ctx, Proof{Leases: guest.Leases})
	if err != nil || !got.Leased || got.Waited || time.Since(began) > 0 {
		c.t.Fatalf("the read took %v: %+v, %v", time.Since(began), got, err)
	}
	return ctx
}

func TestHandoverWaitsForProofsButNotForTheLease(t *testing.T) {
	simulateLease(t, func(c *cluster) {
		const oneWay = 50 * time.Millisecond
		c.setLinks(allNodes, allNodes, link{delay: oneWay})
		epoch, ctx, began := c.grantOf("b").Epoch, c.leasedRead("a"), time.Now()
		if c.group("a").holds.drain(true) {
			c.t.Error("a handover may start before the proof")
		}
		c.setTarget(Target{Leader: "b", Voters: nodes("abc")})
		c.await("b leads", func() bool { return c.status("b").IsLeader })
		if took := time.Since(began); took > 8*oneWay+2*tickInterval {
			c.t.Errorf("the handover took %v", took)
		}
		if !c.host("b").peer("a").lease.isCurrent(epoch) {
			c.t.Error("the handover has ended the leases of other groups")
		}
		_, err := FenceWrite(ctx, c.group("b"))
		c.must(err)
	})
}

func TestRestartedVoterTakesOverWithoutWaitingForItsEarlierPromises(t *testing.T) {
	simulateLease(t, func(c *cluster) {
		c.stop("bc")
		c.start("b")
		c.await("b follows", func() bool { return c.status("b").Leader == "a" })
		c.setTarget(Target{Leader: "b", Voters: nodes("abc")})
		if took := c.await("b leads", func() bool { return c.status("b").IsLeader }); took > pingInterval {
			c.t.Errorf("the handover took %v", took)
		}
	})
}

func TestLeaderWithStalledDiskDelaysNoElection(t *testing.T) {
	simulateLease(t, func(c *cluster) {
		c.pause("a", time.Minute)
		c.offerLeadership("b")
		if took := c.await("b leads", func() bool { return c.status("b").IsLeader }); took > 3*tickInterval {
			c.t.Errorf("the election took %v", took)
		}
	})
}

func TestNoWriteFollowsAStaleReadAfterFrozenClocks(t *testing.T) {
	simulateLease(t, func(c *cluster) {
		c.isolate("a", link{stalled: true})
		c.clockOf("a").set(frozen)
		c.offerLeadership("b")
		c.await("b or c leads", func() bool { return c.leaderAmong("bc") != "" })
		c.put("k", "new")
		ctx := c.leasedRead("a")
		term, err := FenceWrite(ctx, c.group("a"))
		c.must(err)
		for _, g := range []*Group{c.group(c.leader()), nil} {
			if _, err := FenceWrite(ctx, g); err == nil {
				c.t.Error("the guest may write elsewhere")
			}
		}
		c.heal()
		c.reach(Target{Leader: "a", Voters: nodes("abc")})
		cmd := command(putOp("k", "stale"))
		cmd.Term = term
		if _, err := c.propose("a", time.Second, cmd); !errors.Is(err, ErrNotProposed) {
			c.t.Errorf("the write in a later term: %v", err)
		}
	})
}

func TestLeaseIsNotCachedAsAProof(t *testing.T) {
	var p ProofCache
	leader := Leadership{1, 1}
	p.End(p.Begin("f", 0), Confirmation{Leader: leader, Proved: true, Leased: true})
	if got := p.Begin("f", 0).Proof; got != (Proof{Leased: leader}) {
		t.Errorf("the next call offers %+v", got)
	}
}
