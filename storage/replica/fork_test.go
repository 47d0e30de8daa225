package replica

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// snapshotDisk copies a running node's directory, and returns a function that stops the node and reverts it to the copy.
func (c *cluster) snapshotDisk(name string) (revert func()) {
	dir := filepath.Join(c.dir, name)
	synctest.Wait() // until the Host has written its own files
	inGroup(c.group(name), func() { c.must(os.CopyFS(dir+".backup", os.DirFS(dir))) })
	return func() {
		c.wipe(name)
		c.must(os.Rename(dir+".backup", dir))
	}
}

// startApart starts reverted nodes that reach only each other, and writes there.
func (c *cluster) startApart(names string, writes int) {
	c.t.Helper()
	c.isolate(names, link{broken: true})
	c.start(names)
	c.await("the old copy leads", func() bool { return c.leaderAmong(names) != "" })
	for range writes {
		c.await("the old copy takes a write", func() bool {
			_, err := c.propose(c.leaderAmong(names), 3*time.Second, command(putOp("k", "forked")))
			return err == nil
		})
	}
}

// awaitAside waits until a node has set a replica aside, and returns it.
func (c *cluster) awaitAside(name string) Stored {
	c.t.Helper()
	c.await(name+" has set its replica aside", func() bool { return len(c.files(name, dirAside)) == 1 })
	unused, err := c.host(perigee.NodeID(name)).Unused()
	c.must(err)
	return unused[0]
}

func (c *cluster) expectNothingAside(names string) {
	c.t.Helper()
	for _, name := range nodes(names) {
		if files := c.files(string(name), dirAside); len(files) > 0 {
			c.t.Fatalf("%s has set the current copy aside", name)
		}
	}
}

func withAsyncLearner(voter, learner string) Target {
	return Target{Voters: nodes(voter), Learners: nodes(learner)}
}

// The old copy is ahead in its term, and with 30 writes in its index too. Each direction of the network returns first once.
func TestFormerLeaderRestoredFromOldCopyCannotOverwriteCurrentData(t *testing.T) {
	for _, test := range []struct {
		name          string
		before, after Target
	}{
		{"one voter, moved", voters("a"), voters("b")},
		{"standby", withLearner("a", "b"), withLearner("b", "a")},
		{"async", withAsyncLearner("a", "b"), withAsyncLearner("b", "a")},
		{"two voters", withLearner("a", "b"), voters("bc")},
		{"three voters", withLearner("a", "b"), voters("abc")},
		{"three other voters", voters("a"), voters("bcd")},
	} {
		for _, writes := range []int{0, 30} {
			for _, first := range [][2]string{{"a", "bcde"}, {"bcde", "a"}} {
				t.Run(fmt.Sprintf("%s/%d writes/from %s", test.name, writes, first[0]), func(t *testing.T) {
					simulate(t, func(c *cluster) {
						c.found(test.before)
						revert := c.snapshotDisk("a")
						c.reach(test.after)
						c.put("k", "current")
						c.awaitSettled()
						revert()
						c.startApart("a", writes)
						c.setLinks(first[0], first[1], link{})
						time.Sleep(3 * time.Second)
						c.heal()
						if note := c.awaitAside("a").Note(); note.HasOwnWrites(Origin{}) != (writes > 0) {
							c.t.Errorf("the note is %+v", note)
						}
						c.expectIdentical()
						c.expect("k", "current")
						c.expectNothingAside("bcde")
					})
				})
			}
		}
	}
}

// The change counts for more than who leads, and who was the sole voter before the fork.
func TestOnlySideOfForkThatChangedVotersWins(t *testing.T) {
	const founder, learner = 1, 2
	side := func(id, term uint64, leads bool) *history {
		l := foundingLineage(founder, Origin{})
		l.Terms = append(l.Terms, termBeginning(5, term, markPending))
		return &history{ID: id, Term: term, Applied: 9, Members: []uint64{founder, learner}, Leads: leads, Lineage: l}
	}
	for _, ids := range [][2]uint64{{founder, learner}, {learner, founder}} {
		for _, leads := range []bool{false, true} {
			changed, unchanged := side(ids[0], 2, leads), side(ids[1], 3, !leads)
			l := &changed.Lineage
			l.Configured = l.at(7)
			l.Changes = append(l.Changes, voterChange{position: l.Configured})
			if !unchanged.givesWayTo(changed) || changed.givesWayTo(unchanged) {
				t.Errorf("member %d (leader: %t) has changed the voters, but does not win", changed.ID, leads)
			}
		}
	}
}

// Without a later change of the voters, the learner has the current copy.
func TestLearnerWithCurrentDataReplacesVoterRestoredFromOldCopy(t *testing.T) {
	for name, before := range map[string]Target{"added later": voters("a"), "standby": withLearner("a", "b"), "async": withAsyncLearner("a", "b")} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(before)
				restore := c.backUp("a") // both sides of the fork then begin with a restart
				c.reach(withAsyncLearner("a", "b"))
				c.put("k", "current")
				c.awaitSettled()
				restore()
				c.startApart("a", 30)
				inGroup(c.group("a"), func() { c.group("a").sleep(c.status("a").Applied, true) }) // compacts the log
				c.heal()
				c.awaitAside("a")
				c.await("b knows that it must take over", func() bool { return c.status("b").Orphaned })
				_, err := c.host("b").Promote(testName, 2, 0)
				c.must(err)
				c.expect("k", "current")
			})
		})
	}
}

func TestRestoredVoterServesNoReadsUntilLearnerConfirmsItsDataOrTimesOut(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(withLearner("a", "b"))
		revert := c.snapshotDisk("a")
		c.put("k", "current")
		revert()
		c.startApart("a", 1)
		c.up.Store(true) // gossip is back before the replicas' messages are
		if e, err := c.read("a", "k", time.Second); err == nil {
			c.t.Errorf("the old copy answered %q", e.Value)
		}
		time.Sleep(verifyTimeout)
		c.expect("k", "forked") // only this one link may be broken
	})
}

// A reverted majority elects a leader, perhaps for a term that the current copy has too.
func TestMajorityWithRevertedDisksDoesNotOverwriteCurrentCopy(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		revertA, revertB := c.snapshotDisk("a"), c.snapshotDisk("b")
		c.reach(Target{Leader: "c", Voters: nodes("abc")})
		c.put("k", "current")
		c.awaitSleep("abc")
		revertA()
		revertB()
		c.startApart("ab", 30)
		c.heal()
		c.awaitAside("a")
		c.awaitAside("b")
		_, err := c.host("c").Promote(testName, 2, 0)
		c.must(err)
		c.expect("k", "current")
	})
}

func TestRestoringOneOfTwoVotersFromOldCopyLosesNoWrites(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("ab"))
		revert := c.snapshotDisk("a")
		c.put("k", "current")
		c.awaitSettled()
		revert()
		c.start("a")
		c.expectIdentical()
		c.expect("k", "current")
	})
}

func TestRestoredOldCopyIsQuarantinedEvenIfItHasGainedNewMembers(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		revert := c.snapshotDisk("a")
		c.reach(withLearner("b", "c"))
		c.put("k", "current")
		revert()
		c.stop("bc")
		c.setTarget(voters("ade"))
		c.startApart("ade", 1)
		c.awaitSettled()
		c.setTarget(Target{})
		c.start("bc")
		c.heal()
		c.must(c.group("b").Compare(c.t.Context(), "a"))
		for _, name := range []string{"a", "d", "e"} {
			c.awaitAside(name)
		}
		c.put("other", "1")
		c.expect("k", "current")
	})
}

// The old copy has replaced a learner that was down. That change stands, but the learner's writes must survive.
func TestLearnerRemovedByOutdatedVoterKeepsItsNewerWrites(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(withLearner("a", "b"))
		revert := c.snapshotDisk("a")
		c.put("k", "forgotten")
		c.awaitSettled()
		c.stop("b")
		revert()
		c.start("a")
		c.reach(withLearner("a", "c"))
		c.put("k", "later")

		// The notice of the removal arrives before any message from b can reveal the fork.
		c.setLinks("b", allNodes, link{broken: true})
		c.start("b")
		a, b := c.group("a"), c.group("b")
		inGroup(a, func() { a.dismissRemoved(configuration{Nodes: map[uint64]perigee.NodeID{b.id: "b"}}) })
		time.Sleep(time.Second)
		if len(c.files("b", dirGroups)) == 0 {
			c.t.Fatal("b gave up its replica without comparing the copies")
		}
		c.heal()
		aside := c.awaitAside("b")
		if c.expect("k", "later"); !aside.Note().HasOwnWrites(Origin{}) {
			c.t.Errorf("the note is %+v", aside.Note())
		}
		c.setTarget(withLearner("b", "a"))
		_, err := c.host("b").Reinstate(aside, 2, 0, ReinstateOptions{})
		c.must(err)
		c.awaitAside("a")
		c.expect("k", "forgotten")
		c.expectNothingAside("b")
	})
}

// forgetLineage rewrites a stopped node's state as an earlier release would.
func (c *cluster) forgetLineage(name string) {
	db := store.Open(c.files(name, dirGroups)[0])
	defer db.Close()
	state, err := readState(db)
	state.HasLineage, state.LastWrite = false, 0
	c.must(err)
	c.must(db.Update(store.Sync, func(tx *store.Tx) error { tx.SetMeta(stateRecord, state); return nil }))
}

func TestRestoredOldCopyFromEarlierReleaseCannotOverwriteCurrentData(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(withLearner("a", "b"))
		c.stop("ab")
		c.forgetLineage("a")
		c.forgetLineage("b")
		c.start("b")
		restore := c.backUp("a")
		c.reach(withLearner("b", "a"))
		c.put("k", "current")
		restore()
		c.startApart("a", 30)
		c.heal()
		c.awaitAside("a")
		c.expectIdentical()
		c.expect("k", "current")
	})
}

// crashWithDamagedLog stops a node as a crash would, and flips a bit in the first frame of its write-ahead log.
func (c *cluster) crashWithDamagedLog(name string) {
	c.snapshotDisk(name)()
	path := filepath.Join(c.files(name, dirGroups)[0], "state.db-wal")
	wal, err := os.ReadFile(path)
	c.must(err)
	wal[100] ^= 1
	c.must(os.WriteFile(path, wal, 0o600))
}

func TestReplicaWithDamagedLogRejoinsAsNewMember(t *testing.T) {
	for _, victim := range []string{"a", "b"} {
		t.Run(victim, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(voters("abc"))
				id := c.group(victim).id
				c.put("k", "1")
				c.awaitSettled()
				c.crashWithDamagedLog(victim)
				if c.start(victim); c.group(victim) != nil && c.group(victim).id == id {
					c.t.Fatal("the damaged replica runs under its old member ID")
				}
				c.expectIdentical()
				c.expect("k", "1")
				c.expectNothingAside(allNodes)
			})
		})
	}
}

func TestDivergenceOfLogsIsDetectedEvenIfRaftTermsAreEqual(t *testing.T) {
	// apply takes the term and the data of each entry after the first.
	apply := func(entries ...string) *history {
		h, config := &history{Applied: 1, Lineage: foundingLineage(1, Origin{})}, &configuration{}
		for _, e := range entries {
			h.Applied++
			h.Lineage.add(&pb.Entry{Index: &h.Applied, Term: new(uint64(e[0] - '0')), Data: []byte(e[1:])}, config, config)
		}
		return h
	}
	long := apply("2", "3", "3a", "3b", "3c")
	for name, test := range map[string]struct {
		other *history
		same  bool
	}{
		"behind":              {apply("2", "3", "3a"), true},
		"before first write":  {apply("2", "3"), true},
		"term began later":    {apply("2", "2x", "3"), false},
		"another first write": {apply("2", "3", "3x"), false},
	} {
		var e envelope
		if e.setPosition(test.other.tip()); long.has(e.position()) != test.same {
			t.Errorf("%s: has = %v", name, !test.same)
		}
	}
}
