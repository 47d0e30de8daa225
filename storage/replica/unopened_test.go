package replica

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// crowd gives stopped nodes so many databases that their next start opens none. These lack their files, which makes them cheap.
func (c *cluster) crowd(names string) {
	for _, node := range nodes(names) {
		for i := range concurrentOpens {
			c.must(os.MkdirAll(filepath.Join(c.dir, string(node), dirGroups, fmt.Sprintf("idle%d.1", i)), 0o700))
		}
	}
}

// obstruct makes a stopped node's database fail to open, without damaging it.
func (c *cluster) obstruct(name string) (repair func()) {
	dirs, err := filepath.Glob(filepath.Join(c.dir, name, dirGroups, testName+".*"))
	c.must(err)
	file := filepath.Join(dirs[0], "state.db")
	c.must(os.Rename(file, file+".away"))
	c.must(os.Symlink(file, file))
	return func() { c.must(os.Rename(file+".away", file)) }
}

func TestReplicaOpensWhenItIsNeededOrInTheBackground(t *testing.T) {
	for name, cause := range map[string]func(*Host){
		"call":    func(h *Host) { h.Group(testName) },
		"list":    func(h *Host) { h.Groups() },
		"message": func(h *Host) { h.deliver("b", envelope{kind: kindHello, name: testName}) },
		"time":    func(*Host) { time.Sleep(openDelay + 2*concurrentOpens*openPause) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(voters("a"))
				c.stop("a")
				c.crowd("a")
				c.start("a")
				h := c.host("a")
				if !h.IsUnopened(testName) {
					c.t.Fatal("the start has waited for the replica")
				}

				cause(h)
				synctest.Wait()
				if h.IsUnopened(testName) || len(h.Running()) != 1 {
					c.t.Error("the replica does not run")
				}
			})
		})
	}
}

func TestReplicaIsNotListedWhileItIsBeingOpened(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		c.stop("a")
		c.crowd("a")
		c.start("a")
		h := c.host("a")

		c.must(h.loadNewest(h.findUnopened(testName).copies))
		during := len(h.Running())
		h.markOpened(testName)
		if after := len(h.Running()); during != 0 || after != 1 {
			c.t.Errorf("%d replicas are listed during the opening and %d after it, want 0 and 1", during, after)
		}
	})
}

func TestUnopenedReplicaIsNotTakenForAnAbsentOne(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(Target{Leader: "a", Voters: nodes("abc")})
		id := c.group("b").id
		c.stop("b")
		c.crowd("b")
		repair := c.obstruct("b")
		c.start("b")
		c.put("k", "1")
		time.Sleep(5 * time.Second)

		db, err := c.host("b").Stage()
		c.must(err)
		defer c.host("b").Discard(db)
		if c.host("b").Found(testName, 1, db) == nil {
			c.t.Fatal("a new group has taken the replica's place")
		}

		repair()
		c.await("b has opened its replica", func() bool { return !c.host("b").IsUnopened(testName) })
		c.expectIdentical()
		if c.logged("has lost its copy") || c.group("b").id != id {
			c.t.Error("the leader has replaced the replica")
		}
	})
}

func TestReplicaAbstainsIfItsDiskWasExposedWhileItWasUnopened(t *testing.T) {
	for name, restarts := range map[string]bool{"same run": false, "next run": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(Target{Leader: "a", Voters: nodes("abc")})
				revert := oldCopies["running"](c)
				c.stop("c")
				c.put("k", "acknowledged")
				c.stop("a")
				revert()

				c.crowd("b")
				repair := c.obstruct("b")
				c.start("bc")
				time.Sleep(2 * markInterval)
				if restarts {
					c.stop("bc")
				}
				repair()
				c.start("b")
				c.await("b abstains", func() bool { return c.status("b").Abstains })

				c.start("c")
				c.expectNoReads("bc", markInterval)
				c.start("a")
				c.expectIdentical()
				c.expect("k", "acknowledged")
			})
		})
	}
}
