package replica

import (
	"testing"
	"time"
)

func TestSoleVoterRestarts(t *testing.T) {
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

func TestFailover(t *testing.T) {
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

func TestMembershipChanges(t *testing.T) {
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
