package replica

import (
	"strings"
	"testing"
	"time"
)

// oldCopies are the ways in which an image of b can be older than c's last contact with b.
var oldCopies = map[string]func(*cluster) (revert func()){
	"stopped for the image": func(c *cluster) func() {
		defer time.Sleep(4 * pingInterval)
		return c.backUp("b")
	},
	"running": func(c *cluster) func() {
		defer time.Sleep(markInterval + 4*pingInterval)
		return c.snapshotDisk("b")
	},
}

func (c *cluster) expectNoReads(names string, d time.Duration) {
	c.t.Helper()
	for began := time.Now(); time.Since(began) < d; time.Sleep(tickInterval) {
		for _, name := range strings.Split(names, "") {
			if e, err := c.read(name, "k", tickInterval); err == nil {
				c.t.Fatalf("%s answered %q", name, e.Value)
			}
		}
	}
}

func TestRevertedVoterAndLaggingVoterElectNoLeader(t *testing.T) {
	for name, takeImage := range oldCopies {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(Target{Leader: "a", Voters: nodes("abc")})
				revert := takeImage(c)
				c.stop("c")
				c.put("k", "acknowledged")
				c.stop("a")
				revert()
				for range 2 { // a restart must not erase the knowledge
					c.start("bc")
					if c.expectNoReads("bc", 2*markInterval); !c.status("b").Abstains {
						c.t.Error("the status does not say why there is no leader")
					}
					c.stop("bc")
				}
				c.start("abc")
				c.expectIdentical()
				c.expect("k", "acknowledged")
				c.stop("a")
				c.expect("k", "acknowledged")
			})
		})
	}
}

// c leads and sleeps through its replacement. It would need no election to continue with the old copy.
func TestRevertedVoterDoesNotKeepDeposedLeaderInOffice(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(Target{Leader: "c", Voters: nodes("abc")})
		revert := oldCopies["running"](c)
		c.setTarget(voters("abc"))
		c.awaitSleep("abc")
		c.pause("c", 20*time.Second)
		c.isolate("c", link{broken: true})
		c.await("another node takes a write", func() bool {
			_, err := c.propose(c.leaderAmong("ab"), time.Second, command(putOp("k", "acknowledged")))
			return err == nil
		})
		c.stop("a")
		revert()
		c.heal()
		c.start("b")
		c.expectNoReads("bc", 30*time.Second)
	})
}

func TestRevertedVoterVotesAgainOnceItHasCaughtUp(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(Target{Leader: "a", Voters: nodes("abc")})
		id := c.group("b").id
		oldCopies["running"](c)()
		c.put("k", "1")
		c.start("b")
		c.expectIdentical()
		c.await("b votes again", func() bool { return !c.status("b").Abstains })
		if !c.logged("does not vote until") || c.group("b").id != id {
			c.t.Error("b did not abstain, or was copied again although it had forgotten no entry")
		}
		c.stop("abc")
		c.start("bc")
		c.expect("k", "1")
	})
}

// c has been away for more restarts of b than b remembers.
func TestRestartedVotersElectLeaderWithoutThird(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.put("k", "1")
		time.Sleep(markInterval)
		c.stop("c")
		for range maxRuns + 1 {
			c.stop("b")
			c.start("b")
			time.Sleep(2 * pingInterval)
		}
		c.snapshotDisk("b")() // a crash
		c.stop("a")
		c.start("bc")
		if c.expect("k", "1"); c.logged("does not vote until") {
			c.t.Error("a restart was taken for an old copy")
		}
	})
}
