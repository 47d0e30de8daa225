package replica

import (
	"fmt"
	"testing"
	"time"
)

// occupyTurns makes it seem that some nodes have an endless line of idle groups, until release is called.
func (c *cluster) occupyTurns(names string) (release func()) {
	holders := map[*Group]*Host{}
	for _, node := range nodes(names) {
		for range maxTurns {
			g, h := &Group{}, c.host(node)
			h.turns.take(g)
			holders[g] = h
		}
	}

	return func() {
		for g, h := range holders {
			h.turns.leave(g)
		}
	}
}

func TestIdleGroupWaitsForItsTurnWithoutSeemingUnavailable(t *testing.T) {
	for name, restarts := range map[string]bool{"leader fails": false, "leader restarts": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(voters("abc"))
				time.Sleep(inUseFor)
				release := c.occupyTurns("bc")
				c.stop("a")
				if restarts {
					c.start("a")
					c.occupyTurns("a")
				}

				time.Sleep(20 * time.Second)
				if s := c.status("b"); !s.AwaitsTurn || s.Leader != "" || time.Since(s.Leaderless) > 0 {
					c.t.Fatalf("status without a turn: %+v", s)
				}

				release()
				c.leader()
			})
		})
	}
}

func TestBusyGroupFailsOverWithoutATurn(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		time.Sleep(inUseFor)
		c.occupyTurns("bc")
		c.put("k", "1")
		c.expectIdentical()

		c.stop("a")
		c.leader()
	})
}

func TestCallAtOutdatedReplicaStartsElectionWithoutATurn(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.stop("c")
		c.put("k", "1")
		c.awaitSleep("ab")
		c.stop("ab")
		c.start("bc")
		c.occupyTurns("bc")
		time.Sleep(10 * time.Second)

		c.group("c").Hasten()
		c.leader()
		c.expect("k", "1")
	})
}

func TestAllIdleGroupsRecoverInTurns(t *testing.T) {
	const groups = 2*maxTurns + 1
	for _, members := range []string{"a", "abc"} {
		t.Run(members, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				count := func(names string, matches func(Status) bool) (n int) {
					for _, node := range nodes(names) {
						for _, g := range c.host(node).Groups() {
							if matches(g.Status()) {
								n++
							}
						}
					}
					return n
				}
				allSettled := func() bool { return count(members, func(s Status) bool { return s.Settled }) == groups }

				c.setTarget(voters(members))
				for i := range groups {
					db, err := c.host("a").Stage()
					c.must(err)
					c.must(c.host("a").Found(fmt.Sprint("idle-", i), 1, db))
				}
				c.await("all groups are settled", allSettled)

				// The first node is back long before the others.
				c.stop(members)
				c.start("a")
				time.Sleep(10 * time.Second)
				if awake := count("a", func(s Status) bool { return !s.Asleep }); awake > maxTurns+1 { // one may be passing its turn on
					c.t.Errorf("%d groups campaign at once", awake)
				}

				c.start(members)
				c.await("all groups have recovered", allSettled)
			})
		})
	}
}
