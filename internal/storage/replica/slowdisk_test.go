package replica

import (
	"errors"
	"testing"
	"time"
)

func TestLeaderWithHungDiskSendsItsRequestsToItsSuccessor(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.put("other", "value")
		hung, write := c.leader(), command(addOp("n", 1))
		c.pause(hung, 20*time.Second)

		if _, err := c.propose(hung, 7*time.Second, write); !errors.Is(err, ErrNotLeader) {
			c.t.Fatalf("a write at the hung leader: %v", err)
		}
		successor := c.leaderAmong(without("abc", hung))
		if s := c.status(hung); s.IsLeader || string(s.Leader) != successor {
			c.t.Errorf("%s leads, but the hung replica reports %+v", successor, s)
		}
		_, err := c.propose(successor, time.Second, write)
		c.must(err)

		time.Sleep(30 * time.Second)
		c.expect("n", "1")
		c.expectIdentical()
	})
}
