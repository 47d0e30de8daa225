package replica

import (
	"context"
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

func TestReplacedLeaderTurnsRequestsAwayUntilItsDiskReturns(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.put("other", "value")
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
		defer cancel()
		hung := c.leader()
		g, vote := c.group(hung), c.group(without("abc", hung)[:1]).Vote(ctx)
		if vote.For != g.Leadership() {
			c.t.Fatalf("the follower's vote is %+v", vote)
		}
		c.pause(hung, 20*time.Second)

		if _, err := g.Prove(ctx, Proof{Vote: vote}); !errors.Is(err, ErrNotLeader) {
			c.t.Errorf("a read with a vote: %v", err)
		}
		if _, err := g.Propose(ctx, command(addOp("n", 1))); !errors.Is(err, ErrNotProposed) {
			c.t.Errorf("a later write: %v", err)
		}

		time.Sleep(30 * time.Second)
		if g.isReplaced() {
			c.t.Error("the replica still turns requests away")
		}
	})
}
