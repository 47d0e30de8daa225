package replica

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// openFiles counts this process's descriptors in the cluster's directory. It returns 0 on systems without /proc.
func (c *cluster) openFiles() (n int) {
	links, _ := filepath.Glob("/proc/self/fd/*") // the pattern is valid
	for _, link := range links {
		if path, _ := os.Readlink(link); strings.HasPrefix(path, c.dir+"/") {
			n++
		}
	}
	return n
}

func TestIdleGroupStopsHeartbeatsAndClosesFiles(t *testing.T) {
	for name, target := range map[string]Target{"one node": voters("a"), "two nodes": withLearner("a", "b"), "three nodes": voters("abc")} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(target)
				time.Sleep(2 * pingInterval) // the first pings wake the group
				members := allNodes[:len(target.Voters)+len(target.Learners)]
				for i := range 4 { // the last tick before sleep may or may not send a heartbeat
					time.Sleep(time.Duration(i) * tickInterval)
					c.put("k", "1")
					time.Sleep(time.Duration(i) * tickInterval)
					c.expect("k", "1")
					if took := c.await("all sleep", func() bool { return c.asleep(members) }); took > (sleepAfterTicks+2)*tickInterval {
						c.t.Fatalf("falling asleep took %v", took)
					}
					c.traffic()
					time.Sleep(20 * time.Second)
					c.host("a").Replan()
					if sent, _ := c.traffic(); sent[kindRaft]+sent[kindHello]+sent[kindSleep] > 0 || !c.asleep(members) {
						c.t.Fatalf("an idle group sent %v", sent)
					}
					if n := c.openFiles(); n > 0 {
						c.t.Errorf("an idle group has %d open files", n)
					}
				}
				for _, name := range strings.Split(members, "") {
					if s := c.persistentState(name); s.Compacted != s.Applied {
						c.t.Errorf("%s keeps the log from %d to %d", name, s.Compacted, s.Applied)
					}
					if age := time.Since(c.group(name).Confirmed()); age > 2*pingInterval {
						c.t.Errorf("%s was last confirmed %v ago", name, age)
					}
				}
			})
		})
	}
}

func TestGroupStaysIdleWhileOneMemberIsDown(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.stop("c")
		c.put("k", "1")
		c.awaitSleep("ab")
		if time.Sleep(20 * time.Second); !c.asleep("ab") {
			c.t.Error("the group woke up")
		}
		c.start("c")
		c.expectIdentical()
		c.awaitSleep("abc")
	})
}

func TestNodesStopPingingWhenTheyShareNoGroup(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		time.Sleep(time.Second)
		c.reach(voters("a"))
		time.Sleep(5 * time.Second)
		c.traffic()
		time.Sleep(5 * time.Second)
		if sent, _ := c.traffic(); sent[kindPing] > 0 {
			c.t.Errorf("%d pings were sent", sent[kindPing])
		}
	})
}

func TestIdleMemberWakesAfterMissingMessages(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(withLearner("a", "b"))
		c.awaitSleep("ab")
		c.setLinks("a", "b", link{broken: true})
		c.reach(voters("a"))
		time.Sleep(200 * time.Millisecond) // too short for b to notice any silence
		c.heal()
		h := c.host("a")
		for range 10 { // as if the nodes shared another group
			h.peer("b").ping(0)
			time.Sleep(pingInterval)
		}
		if c.group("b") != nil {
			c.t.Error("the removed member still sleeps")
		}
	})
}

func TestIdleMembersElectNewLeaderWhenLeaderFails(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.awaitSleep("abc")
		g := c.group("a") // its node goes on sending pings
		inGroup(g, func() { g.fail(os.ErrInvalid); g.restartAt = time.Now().Add(time.Hour) })
		c.await("b or c leads", func() bool { return c.leaderAmong("bc") != "" })
	})
}

func TestPartitionedReplicaDoesNotReportItselfUpToDate(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.awaitSleep("abc")
		c.isolate("a", link{stalled: true})
		c.isolate("b", link{stalled: true})
		cut := time.Now()
		for range 20 {
			time.Sleep(pingInterval)
			for _, name := range []string{"a", "b"} {
				if at := c.group(name).Confirmed(); at.After(cut) {
					c.t.Fatalf("%s claims to have been current %v into the partition", name, at.Sub(cut))
				}
			}
		}
	})
}

// The leader's messages still arrive, but late, as they do after a pause of the receiving process.
func TestDelayedLeaderMessagesDoNotMarkReplicaUpToDate(t *testing.T) {
	for name, delay := range map[string]func(*cluster){
		"in the network": func(c *cluster) {
			for d := time.Duration(0); d < 6*time.Second; d += 250 * time.Millisecond { // gradually, so that the leader never falls silent
				c.setLinks("a", "c", link{delay: d})
				time.Sleep(pingInterval)
			}
		},
		"in the replica's queue": func(c *cluster) { c.pause("c", 6*time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(Target{Voters: nodes("abc"), Leader: "a"})
				c.awaitSleep("abc")
				delay(c)
				c.put("k", "1")
				written := time.Now()
				time.Sleep(3 * time.Second)
				if e, _ := readLocal(c.group("c"), "k"); e.Value != nil {
					c.t.Fatal("the write was not delayed")
				}
				if at := c.group("c").Confirmed(); at.After(written) {
					c.t.Errorf("the replica claims to have been current %v after a write that it lacks", at.Sub(written))
				}
			})
		})
	}
}

func TestSleepingGroupHasNoGoroutine(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		for _, value := range []string{"1", "2"} {
			c.put("k", value)
			c.expect("k", value)
			time.Sleep(20 * time.Second)
			synctest.Wait()
			for name := range strings.SplitSeq("abc", "") {
				g := c.group(name)
				g.mu.Lock()
				if !g.parked {
					c.t.Errorf("the replica on %s still has a goroutine", name)
				}
				g.mu.Unlock()
			}
		}
	})
}
