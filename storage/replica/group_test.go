package replica

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/perigee-edge/perigee/internal/test/mutant"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestSoleVoterRestartsWithoutElectionDelay(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		c.put("k", "1")
		c.stop("a")
		c.start("a")
		if took := c.put("other", "2"); took > 0 {
			c.t.Errorf("the first write took %v, want no wait for an election", took)
		}
		c.expect("k", "1")
	})
}

func TestNewLeaderIsElectedAfterLeaderLoss(t *testing.T) {
	for _, state := range []string{"awake", "asleep"} {
		t.Run(state, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(voters("abc"))
				if c.put("k", "1"); state == "asleep" {
					c.awaitSleep("abc")
				}
				term := c.status("a").Term
				c.wipe("a")
				took := c.put("other", "2")
				// The library's timeouts are random, and each split vote adds one.
				if limit := time.Duration(c.status(c.leader()).Term-term) * 4 * time.Second; took > limit {
					c.t.Errorf("the failover took %v, want at most %v", took, limit)
				}
				c.expect("k", "1")
			})
		})
	}
}

func TestRetriedWriteAppliesOnce(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		cmd := command(addOp("n", 5))
		c.setLinks("bc", "a", link{stalled: true}) // the followers get the entry, but a never learns that
		if _, err := c.propose("a", time.Second, cmd); err == nil {
			c.t.Fatal("a write succeeded without a majority")
		}
		c.stop("a")
		c.expect("n", "5")
		if result, err := c.propose(c.leader(), time.Second, cmd); err != nil || result.Ops[0].Number != 5 {
			c.t.Fatalf("the retry returned %+v, %v; want the sum 5", result, err)
		}
		c.expect("n", "5")
	})
}

func TestIsolatedLeaderServesNoStaleRead(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.put("k", "old")
		c.isolate("a", link{stalled: true})
		c.pause("a", 30*time.Second)
		c.await("b or c leads", func() bool { return c.leaderAmong("bc") != "" })
		c.put("k", "new")
		if !c.status("a").IsLeader {
			c.t.Fatal("a has noticed that it was deposed, so the test proves nothing")
		}
		if e, err := c.read("a", "k", time.Minute); !errors.Is(err, ErrNotLeader) {
			c.t.Errorf("the deposed leader read %q, %v", e.Value, err)
		}
	})
}

// A replica handles all queued messages before Raft reports the new leader. It must not act as the leader meanwhile.
func TestDeposedLeaderStepsDownBeforeItsNextMessage(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(Target{Leader: "a", Voters: nodes("abc")})
		a, b := c.group("a"), c.group("b")
		term := a.Status().Term + 1
		heartbeat, err := proto.Marshal(&pb.Message{Type: new(pb.MsgHeartbeat), From: &b.id, To: &a.id, Term: &term})
		c.must(err)
		inGroup(a, func() {
			a.receive("b", envelope{kind: kindRaft, from: b.id, to: a.id, term: term, payload: heartbeat})
			if a.isLeader() {
				c.t.Error("a still leads after a heartbeat from a later term")
			}
		})
	})
}

func TestPausedLeaderRejoins(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		id := c.group("a").id
		c.pause("a", 20*time.Second)
		c.await("b or c leads", func() bool { return c.leaderAmong("bc") != "" })
		c.put("k", "1")
		c.expectIdentical()
		if c.group("a").id != id {
			c.t.Error("the replica was replaced")
		}
	})
}

func TestEmptyOrOversizedCommandIsRejected(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		for _, op := range []store.Op{{}, putOp("k", strings.Repeat("x", store.MaxCommandBytes))} {
			if _, err := c.propose("a", time.Second, command(op)); !errors.Is(err, ErrInvalidCommand) {
				c.t.Errorf("got %v, want ErrInvalidCommand", err)
			}
		}
		c.put("k", "1")
	})
}

func TestWriteNotifiesWatchersOfItsBucketAndUpdatesKeyCount(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		follower := c.group("b")
		written, other := follower.Written(testBucket), follower.Written("other")
		if s, err := follower.Summary(); err != nil || len(s.Buckets) != 0 {
			c.t.Fatalf("Summary = %+v, %v; want no buckets", s, err)
		}
		c.put("k", "1")
		<-written
		if s, err := follower.Summary(); err != nil || len(s.Buckets) != 1 || s.Buckets[0].Keys != 1 {
			c.t.Errorf("Summary = %+v, %v; want one key", s, err)
		}
		select {
		case <-other:
			c.t.Error("the write woke the watcher of another bucket")
		default:
		}
	})
}

func (c *cluster) persistentState(name string) (state persistentState) {
	g := c.group(name)
	inGroup(g, func() { state = g.state })
	return state
}

func TestLaggingMemberCatchesUpFromSnapshot(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		id, behind := c.group("c").id, c.status("c").Applied
		c.stop("c")
		time.Sleep(2 * silenceTimeout)
		// Every entry counts as at least entryCost, so many small ones fill the log cheaply.
		g, cmd := c.group("a"), command(addOp("n", 1))
		cmd.Time = time.Now().UnixMilli()
		for range (retainedLog + 2*compactEvery) / entryCost / 1000 {
			inGroup(g, func() {
				g.wake()
				g.proposals = slices.Repeat([]*pb.Entry{{Data: cmd.Encode()}}, 1000)
			})
			c.put("k", "1")
		}
		for _, name := range []string{"a", "b"} {
			if s := c.persistentState(name); s.Compacted <= behind || s.Applied-s.Compacted < retainedLog/entryCost/2 {
				c.t.Fatalf("the log of %s starts after %d and ends at %d", name, s.Compacted, s.Applied)
			}
		}
		c.traffic()
		c.start("c")
		c.expectIdentical()
		if _, calls := c.traffic(); calls[CallSnapshot] != 1 || c.group("c").id != id || len(c.files("c", dirGroups)) != 1 {
			c.t.Errorf("c got %d snapshots and has the files %v; want the same member with one of each", calls[CallSnapshot], c.files("c", dirGroups))
		}
		c.stop("abc")
		c.start("bc")
		c.expect("n", "1")
	})
}

func TestPromotingSurvivingReplicaStartsNewGroupWithAllItsWrites(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abd"))
		c.put("k", "1")
		c.stop("ad") // before b has learned that the write is committed
		if e, _ := readLocal(c.group("b"), "k"); e.Value != nil {
			c.t.Fatal("b has applied the write, so the test proves nothing")
		}
		if _, err := c.host("c").Promote(testName, 2, 7); err == nil {
			c.t.Error("a node without a replica was promoted")
		}
		if _, err := c.host("b").Promote(testName, 1, 7); err == nil {
			c.t.Error("a replica was promoted without a higher group ID")
		}
		c.setTarget(withLearner("b", "a"))
		_, err := c.host("b").Promote(testName, 2, 7)
		c.must(err)
		c.expect("k", "1")
		c.put("k", "2")
		if e, _ := readLocal(c.group("b"), "k"); e.Version.Number != 7 {
			c.t.Errorf("the version after the promotion is %v, want the number 7", e.Version)
		}
		c.start("a")
		c.await("a has joined the new group", func() bool { return c.status("a").Group == 2 })
		c.expectIdentical()
		if unused, err := c.host("a").Unused(); err != nil || len(unused) != 1 || unused[0].Name != testName || unused[0].Damaged {
			c.t.Errorf("Unused = %+v, %v; want the superseded replica", unused, err)
		}
	})
}

func FuzzReadEnvelope(f *testing.F) {
	f.Add((&envelope{kind: kindRaft, name: testName, group: 1, from: 2, to: 3, flags: 4, term: 5, applied: 6, appliedTerm: 7, payload: []byte("x")}).appendTo(nil))
	f.Add([]byte{1, 0, 0})
	f.Fuzz(func(t *testing.T, data []byte) {
		e, err := readEnvelope(bufio.NewReader(bytes.NewReader(data)))
		if (err == io.EOF) != (len(data) == 0) {
			t.Fatalf("got %v for %d bytes", err, len(data))
		}
		if err != nil {
			return
		}
		if again, err := readEnvelope(bufio.NewReader(bytes.NewReader(e.appendTo(nil)))); err != nil || !reflect.DeepEqual(again, e) {
			t.Fatalf("%+v became %+v, %v", e, again, err)
		}
	})
}

func TestSuiteFailsWhenASafetyCheckIsRemovedFromTheCode(t *testing.T) {
	mutant.Run(t, "testdata/mutants.txt")
}

func TestFollowersLearnOfLastCommitWithoutHeartbeat(t *testing.T) {
	for _, test := range []struct {
		name   string
		writes int
		wait   time.Duration
	}{{"single write", 1, latency}, {"burst", 5, latency + batchDelay}} {
		t.Run(test.name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(voters("abc"))
				time.Sleep(time.Second)
				for range test.writes {
					c.put("k", "v")
				}
				time.Sleep(test.wait)
				synctest.Wait()
				for _, name := range []string{"b", "c"} {
					if got, want := c.group(name).applied.Load(), c.group("a").applied.Load(); got != want {
						c.t.Errorf("%s has applied entry %d after %v, want %d", name, got, test.wait, want)
					}
				}
			})
		})
	}
}
