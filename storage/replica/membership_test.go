package replica

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestMembershipChangesKeepData(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		for _, target := range []Target{withLearner("a", "b"), withLearner("b", "a"), voters("abc"), voters("cde"), voters("a"), voters("be"), voters("c")} {
			c.put("k", string(target.Voters[0]))
			c.reach(target)
			c.expect("k", string(target.Voters[0]))
			c.expectIdentical()
		}
		c.awaitNoFiles("abde")
	})
}

func TestLeadershipTransferFinishesBeforeFailureDetectionTimeout(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(withLearner("a", "b"))
		c.setLinks(allNodes, allNodes, link{bulkDelay: 20 * time.Millisecond}) // control messages overtake entries
		for _, target := range []Target{withLearner("b", "a"), voters("abc"), voters("dac"), voters("e")} {
			start := time.Now()
			if c.reach(target); time.Since(start) > silenceTimeout {
				c.t.Errorf("the handover took %v", time.Since(start))
			}
		}
	})
}

func TestMemberWithLostDiskRejoinsWithNewID(t *testing.T) {
	for name, victim := range map[string]string{"leader": "a", "follower": "b"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(voters("abc"))
				c.put("k", "1")
				id := c.group(victim).id
				c.wipe(victim)
				time.Sleep(5 * time.Second)
				c.awaitSleep(without("abc", victim))
				c.start(victim)
				c.expectIdentical()
				if c.group(victim).id == id {
					c.t.Error("the new replica has the old one's ID, so it could vote twice")
				}
				c.expect("k", "1")
			})
		})
	}
}

func TestNodeThatLostItsDiskRemovesItsOldMemberIDOnceItLeads(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.setLinks(allNodes, allNodes, link{delay: 100 * time.Millisecond})
		// Raft ignores a transfer while b has a configuration change to apply, and a then removes the lost replica.
		for range 5 {
			c.wipe("b")
			c.start("b")
			c.await("b has a new replica that votes", func() bool {
				return c.group("b") != nil && c.persistentState("b").Config.isVoter(c.group("b").id)
			})
			g, id := c.group("a"), c.group("b").id
			inGroup(g, func() { g.node.TransferLeader(id) })
			c.await("b leads or the lost replica is removed", func() bool { return c.status("b").IsLeader || c.status("a").Settled })
			ledWithLostReplica := c.status("b").IsLeader && len(c.status("b").Members) == 4
			if c.awaitSettled(); ledWithLostReplica {
				return
			}
		}
		c.t.Fatal("b never led while its lost replica was a member, so the test proves nothing")
	})
}

func TestLearnerThatMissedItsRemovalCanBeAddedAgain(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(withLearner("a", "b"))
		c.setLinks("a", "b", link{broken: true})
		c.reach(voters("a"))
		time.Sleep(2 * reconnectDelay) // b misses its removal
		c.heal()
		c.reach(withLearner("a", "b"))
	})
}

func TestRemovedMemberDeletesItsFiles(t *testing.T) {
	for _, absence := range []string{"stopped", "isolated"} {
		t.Run(absence, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(voters("abc"))
				c.awaitSleep("abc")
				if c.isolate("c", link{broken: true}); absence == "stopped" {
					c.stop("c")
				}
				c.reach(voters("abd"))
				c.awaitSleep("abd")
				c.heal()
				c.start("c")
				c.awaitNoFiles("c")
			})
		})
	}
}

func TestRemovedMemberLearnsOfRemovalFromNewMembers(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.stop("c")
		c.reach(voters("de"))
		c.awaitSleep("de")
		c.start("c")
		time.Sleep(10 * time.Second)
		c.group("c").Ask("d")
		c.awaitNoFiles("c")
	})
}

// A new Primary record makes every replica ask, including one that the leader is about to add.
func TestInvitedReplicaIsNotDismissedBeforeItJoins(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		request := `{"group":` + strconv.FormatUint(c.status("a").Group, 10) + `}`
		_, err := c.host("b").Serve(context.Background(), "a", CallJoin, testName, strings.NewReader(request))
		c.must(err)
		c.group("b").Ask("a")
		time.Sleep(joinTimeout / 2)
		if c.group("b") == nil {
			c.t.Error("the replica has deleted itself during its invitation")
		}
	})
}

func TestNewReplicaThatNeverReceivesDataIsDeleted(t *testing.T) {
	simulate(t, func(c *cluster) {
		_, err := c.host("b").Serve(context.Background(), "a", CallJoin, testName, strings.NewReader(`{"group":1}`))
		c.must(err)
		c.awaitNoFiles("b")
	})
}

func TestWritesWaitForSynchronousLearnerUntilTimeoutDropsIt(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(withLearner("a", "b"))
		c.setLinks("a", "b", link{delay: 300 * time.Millisecond})
		if took := c.put("k", "1"); took < 300*time.Millisecond || c.status("a").LearnerDropped {
			c.t.Errorf("a write took %v, want a round trip to the learner", took)
		}
		c.heal()

		// The ticks are random, and decide whether the group is about to sleep when the learner catches up.
		for _, last := range []string{"3", "4", "5", "6", "7", "8"} {
			c.pause("b", 10*time.Second) // its node still answers pings
			if took := c.put("k", "2"); took < learnerTimeout || !c.status("a").LearnerDropped {
				c.t.Errorf("a write took %v, want it to drop the learner after %v", took, learnerTimeout)
			}
			for range 5 {
				if took := c.put("k", last); took > 0 {
					c.t.Errorf("a write waited %v for the dropped learner", took)
				}
				time.Sleep(time.Second)
			}
			c.await("writes wait for the learner again", func() bool { return !c.status("a").LearnerDropped })
			if e, err := readLocal(c.group("b"), "k"); string(e.Value) != last {
				c.t.Errorf("the readmitted learner has %q, %v", e.Value, err)
			}
		}

		c.stop("b")
		time.Sleep(2 * silenceTimeout)
		if took := c.put("k", "9"); took > tickInterval || !c.status("a").LearnerDropped {
			c.t.Errorf("a write waited %v for a learner that is down", took)
		}
	})
}

func TestWritesDoNotWaitForAsynchronousLearner(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(Target{Voters: nodes("a"), Learners: nodes("b")})
		c.setLinks("a", "b", link{delay: time.Second})
		if took := c.put("k", "1"); took > 0 {
			c.t.Errorf("a write took %v", took)
		}
		c.expectIdentical()
	})
}

func TestMemberForbiddenByPlacementReceivesNoNewWrites(t *testing.T) {
	for name, target := range map[string]Target{
		"follower":            {Voters: nodes("abd"), Forbidden: nodes("c")},
		"leader":              {Voters: nodes("bcd"), Forbidden: nodes("a")},
		"majority":            {Voters: nodes("ade"), Forbidden: nodes("bc")},
		"all":                 {Voters: nodes("d"), Forbidden: nodes("abc")},
		"without replacement": {Forbidden: nodes("c")},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(voters("abc"))
				c.setLinks(allNodes, allNodes, link{delay: 100 * time.Millisecond})
				c.forbid(target.Forbidden, "secret value")
				c.setTarget(target)
				c.put("k", "secret value")
				c.expectIdentical()
				for _, node := range target.Forbidden {
					c.awaitNoFiles(string(node))
				}
				if c.leaked.Load() {
					c.t.Error("the value was sent to a forbidden node")
				}
			})
		})
	}
}

func TestMemberWithFullDiskGetsNoEntries(t *testing.T) {
	simulate(t, func(c *cluster) {
		full := Target{Voters: nodes("abc"), Full: nodes("c")}
		has := func(value string) func() bool {
			return func() bool { e, _ := readLocal(c.group("c"), "k"); return string(e.Value) == value }
		}
		c.found(voters("abc"))
		c.setTarget(full)
		c.put("k", "1")
		written := time.Now()
		c.awaitSleep("abc")
		if time.Sleep(10 * time.Second); !has("")() || !c.asleep("abc") {
			c.t.Error("the full member got the write, or woke the group")
		}
		if at := c.group("c").Confirmed(); at.After(written) {
			c.t.Errorf("the full member claims to have been current %v after the write", at.Sub(written))
		}
		c.setTarget(voters("abc"))
		c.await("c has caught up", has("1"))

		c.setTarget(full)
		c.stop("b")
		c.put("k", "2") // needs c after all
		c.await("c has the write", has("2"))
	})
}

func TestLaggingLearnerIsNotPromoted(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(withLearner("a", "b"))
		c.pause("b", 30*time.Second)
		c.put("k", "1")
		time.Sleep(3 * time.Second)
		c.setTarget(withLearner("b", "a"))
		if took := c.put("k", "2"); took > 0 {
			c.t.Errorf("a write waited %v for a learner that cannot take over", took)
		}
		c.expectIdentical()
	})
}

func TestResigningLeaderHandsOverToVoterThatIsNotLeaving(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(Target{Leader: "a", Voters: nodes("abc")})
		c.awaitSleep("abc")
		c.setLeaving("b")
		time.Sleep(time.Second)
		c.setLeaving("ab")
		start := time.Now()
		c.group("a").Resign(context.Background())
		if c.put("k", "1"); time.Since(start) > tickInterval {
			c.t.Errorf("the handover took %v", time.Since(start))
		}
		term := c.status("c").Term
		if time.Sleep(5 * time.Second); c.leader() != "c" || c.status("c").Term != term {
			c.t.Errorf("%s leads in term %d, want c to keep term %d", c.leader(), c.status("c").Term, term)
		}
		c.setLeaving("")
		c.await("a leads again", func() bool { return c.leaderAmong(allNodes) == "a" })

		c.reach(withLearner("a", "b"))
		c.group("a").Resign(context.Background())
		c.expect("k", "1")
	})
}

func TestWritesResumeAfterFailedLeadershipTransfer(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.pause("b", time.Minute)
		c.setTarget(Target{Leader: "b", Voters: nodes("abc")})
		if _, err := c.propose("a", time.Second, command()); !errors.Is(err, ErrNotLeader) {
			c.t.Fatalf("got %v during the transfer, want ErrNotLeader", err)
		}
		c.group("a").Resign(context.Background()) // must return although the transfer fails
		if took := c.put("k", "1"); took > 2*time.Second {
			c.t.Errorf("a write took %v", took)
		}
	})
}

// A follower leaves the joint configuration only when it learns that the change was committed. Until then, it needs the
// vote of the founder, so the leader must not report the group as settled.
func TestLeaderLossRightAfterMembershipChangeElectsNewLeader(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		c.setLinks(allNodes, allNodes, link{delay: 80 * time.Millisecond})
		c.setTarget(voters("abc"))
		c.await("the leader reports a settled group", func() bool { s := c.status("a"); return s.Settled && s.Voters() == 3 })
		c.isolate("a", link{broken: true})
		c.await("another voter leads", func() bool { return c.leaderAmong("bc") != "" })
	})
}

func TestForbiddenVotersAreRemovedOnlyAfterReplacementsCatchUp(t *testing.T) {
	for name, slow := range map[string]bool{"quick copy": false, "slow copy": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(Target{Voters: nodes("abc"), Leader: "a"})
				delay := 100 * time.Millisecond
				if slow {
					delay = time.Second
				}
				c.setLinks("a", "de", link{delay: delay})
				c.forbid(nodes("bc"), "secret value")
				c.setTarget(Target{Voters: nodes("ade"), Leader: "a", Forbidden: nodes("bc"), Overlap: true})
				fewest, reported, start := 3, false, time.Now()
				var written time.Duration
				c.await("the replicas are exchanged", func() bool {
					if written == 0 {
						if _, err := c.propose("a", time.Second, command(putOp("k", "secret value"))); err == nil {
							written = time.Since(start)
						}
					}
					s := c.status("a")
					fewest, reported = min(fewest, s.Voters()), reported || s.Reduced
					return s.Settled && written > 0
				})
				if (fewest < 3) != slow || reported != slow || c.status("a").Reduced {
					c.t.Errorf("the group had as few as %d voters; reported: %v, at the end: %v", fewest, reported, c.status("a").Reduced)
				}
				if written > maxOverlap+time.Second || c.leaked.Load() {
					c.t.Errorf("a write waited %v; it reached a forbidden node: %v", written, c.leaked.Load())
				}
			})
		})
	}
}

func TestReadWaitsUntilSynchronousLearnerHasStoredTheValue(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(withLearner("a", "b"))
		c.setLinks("a", "b", link{delay: 300 * time.Millisecond})
		go c.propose("a", time.Second, command(putOp("k", "1")))
		c.await("the leader has applied the write", func() bool { e, _ := readLocal(c.group("a"), "k"); return e.Value != nil })
		start := time.Now()
		c.must(c.group("a").AwaitLearner(c.t.Context(), testBucket, "other"))
		if time.Since(start) > 0 {
			c.t.Error("the read of another key waited")
		}
		c.must(c.group("a").AwaitLearner(c.t.Context(), testBucket, "k"))
		if e, err := readLocal(c.group("b"), "k"); string(e.Value) != "1" {
			c.t.Errorf("the read returned while the learner has %q, %v", e.Value, err)
		}
	})
}
