package replica

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/storage/store"
)

// fullDisks holds the directories of nodes whose databases cannot grow.
var fullDisks sync.Map

func TestMain(m *testing.M) {
	sqlite3.AutoExtension(func(c *sqlite3.Conn) error {
		nodeDir := filepath.Join(c.Filename("main").String(), "../../..")
		if _, full := fullDisks.Load(nodeDir); full {
			return c.Exec("PRAGMA max_page_count = 1") // SQLite raises this to the present size
		}
		return nil
	})
	m.Run()
}

func (c *cluster) setDiskFull(name string, full bool) {
	dir, err := filepath.EvalSymlinks(filepath.Join(c.dir, name))
	c.must(err)
	if fullDisks.Delete(dir); full {
		fullDisks.Store(dir, true)
	}
	c.group(name).db.Load().Release()
}

var largeValue = strings.Repeat("x", 100<<10)

func TestGroupSurvivesFullDiskOfOneVoter(t *testing.T) {
	for name, victim := range map[string]string{"leader": "a", "follower": "b"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(voters("abc"))
				c.setDiskFull(victim, true)
				c.put("k", largeValue)
				c.await("the fault shows", func() bool { return errors.Is(c.status(victim).Fault, store.ErrDiskFull) })
				c.setTarget(Target{Leader: nodes(victim)[0], Voters: nodes("abc")})
				time.Sleep(5 * time.Second)
				if took := c.put("other", "1"); took > tickInterval {
					c.t.Errorf("a write took %v", took)
				}
				c.setDiskFull(victim, false)
				c.expectIdentical()
				if fault := c.status(victim).Fault; fault != nil {
					c.t.Errorf("the fault remains: %v", fault)
				}
			})
		})
	}
}

func TestSoleVoterWithFullDiskServesOnlyReads(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		c.put("k", "1")
		c.setDiskFull("a", true)
		if _, err := c.propose("a", time.Second, command(putOp("k", largeValue))); err == nil {
			c.t.Fatal("a write succeeded on a full disk")
		}
		synctest.Wait()
		if e, err := c.read("a", "k", time.Second); string(e.Value) != "1" || !errors.Is(c.status("a").Fault, store.ErrDiskFull) {
			c.t.Errorf("read %.10q, %v with the fault %v", e.Value, err, c.status("a").Fault)
		}
		c.setDiskFull("a", false)
		c.put("k", largeValue)
		c.expect("k", largeValue)
	})
}

func TestBusyReplicasReturnUnusedSpaceToAFullDisk(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(withLearner("a", "b"))
		c.put("k", "1")
		const unused = 4 << 20
		for _, name := range []string{"a", "b"} {
			c.must(c.group(name).db.Load().Update(store.NoSync, func(tx *store.Tx) error {
				tx.AppendLog(store.LogEntry{Index: 1 << 40, Data: make([]byte, unused)})
				tx.DeleteLog(1<<40, 1<<40)
				return nil
			}))
		}
		c.short.Store(true)
		for range 6 {
			c.put("k", "2")
			time.Sleep(4 * tickInterval)
		}
		for _, name := range []string{"a", "b"} {
			paths, _ := filepath.Glob(filepath.Join(c.group(name).db.Load().Dir(), "*"))
			size := int64(0)
			for _, path := range paths {
				info, err := os.Stat(path)
				c.must(err)
				size += info.Size()
			}
			if size > unused/2 {
				c.t.Errorf("the files of %s have %d bytes", name, size)
			}
		}
		c.expectIdentical()
	})
}

// backUp copies a node's directory, and returns a function that stops the node and restores the copy.
func (c *cluster) backUp(name string) (restore func()) {
	dir := filepath.Join(c.dir, name)
	c.stop(name)
	c.must(os.CopyFS(dir+".backup", os.DirFS(dir)))
	c.start(name)
	c.awaitSettled()
	return func() {
		c.wipe(name)
		c.must(os.Rename(dir+".backup", dir))
	}
}

func TestFollowerRestoredFromOldCopyRejoinsAsNewMember(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		id, restore := c.group("b").id, c.backUp("b")
		c.put("k", "1")
		c.awaitSleep("abc")
		restore()
		c.start("b")
		c.expectIdentical()
		if c.group("b").id == id || len(c.files("b", dirDamaged)) > 0 {
			c.t.Error("b was not replaced by a new member, or kept its old files")
		}
	})
}

func TestSoleVoterRestoredFromOldCopyQuarantinesItsOutdatedData(t *testing.T) {
	// With writes, the restored voter's log has the same length and could have the same terms as the learner's.
	for _, writes := range []int{0, 3} {
		t.Run(fmt.Sprint(writes, " writes"), func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(withLearner("a", "b"))
				restore := c.backUp("a")
				c.put("k", "acknowledged")
				c.awaitSettled()
				restore()
				c.isolate("a", link{broken: true})
				c.start("a")
				for range writes {
					c.put("k", "forked")
				}
				c.heal()
				c.await("a has set its replica aside", func() bool { return len(c.files("a", dirAside)) == 1 })
				_, err := c.host("b").Promote(testName, 2, 0)
				c.must(err)
				c.expect("k", "acknowledged")
			})
		})
	}
}

// A lineage covers only applied entries. For the rest of its log, a learner relies on the terms to differ.
func TestSoleVoterRestoredFromOldCopyDoesNotRepeatItsTerm(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(withLearner("a", "b"))
		c.stop("ab")
		dir, terms := filepath.Join(c.dir, "a"), map[uint64]bool{}
		c.must(os.Rename(dir, dir+".backup"))
		for range 3 { // two random terms may be equal by chance
			c.must(os.CopyFS(dir, os.DirFS(dir+".backup")))
			c.start("a")
			terms[c.status(c.leader()).Term] = true
			c.wipe("a")
		}
		if len(terms) == 1 {
			c.t.Errorf("every start from the same copy led to the same term: %v", terms)
		}
	})
}

func TestFirstMemberRestoredFromOldCopyCannotOverwriteNewerWrites(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		restore := c.backUp("a")
		c.reach(voters("bcd"))
		c.put("k", "acknowledged")
		restore()
		c.isolate("a", link{broken: true})
		c.start("a")
		for range 30 { // more entries than the real group has
			_, err := c.propose("a", time.Second, command(putOp("k", "forked")))
			c.must(err)
		}

		// An invitation from an earlier release has no history that would reveal the fork.
		a := c.group("a")
		invitation, err := json.Marshal(joinRequest{Group: a.group, Applied: a.Status().Applied, Members: []uint64{a.id}})
		c.must(err)
		for _, node := range nodes("bcd") {
			_, err := c.host(node).serveJoin("a", testName, bytes.NewReader(invitation))
			if err == nil || !strings.Contains(err.Error(), "follows another leader") {
				c.t.Fatalf("invitation of %s: got %v, want a refusal because it has a leader", node, err)
			}
		}
		c.heal()
		time.Sleep(10 * time.Second)
		if e, err := c.read(c.leaderAmong("bcd"), "k", time.Second); string(e.Value) != "acknowledged" {
			c.t.Errorf("the real group has %q, %v", e.Value, err)
		}
	})
}

// corrupt flips a bit in each occurrence of a text in a node's database.
func (c *cluster) corrupt(name, text string) {
	if g := c.group(name); g != nil {
		g.db.Load().Release() // empties the write-ahead log and the caches
	}
	path := filepath.Join(c.files(name, dirGroups)[0], "state.db")
	data, err := os.ReadFile(path)
	c.must(err)
	flipped := []byte(text)
	flipped[0] ^= 1
	c.must(os.WriteFile(path, bytes.ReplaceAll(data, []byte(text), flipped), 0o600))
}

// putDamageable writes the key "bad", whose value has a page to itself, and the key "good".
func (c *cluster) putDamageable() (value string) {
	value = strings.Repeat("x", 8<<10) + "marker" + strings.Repeat("x", 8<<10)
	c.put("bad", value)
	c.put("good", "1")
	c.await("the log is empty", func() bool { return c.asleep(c.leader()) })
	time.Sleep(time.Second)
	return value
}

func TestDamagedReplicaIsReplaced(t *testing.T) {
	for _, test := range []struct {
		name, victim string
		target       Target
	}{
		{"leader", "a", voters("abc")},
		{"follower", "b", voters("abc")},
		{"learner", "b", withLearner("a", "b")},
		{"sole voter", "a", withLearner("a", "b")},
	} {
		t.Run(test.name, func(t *testing.T) {
			simulate(t, func(c *cluster) {
				c.found(test.target)
				value, damaged := c.putDamageable(), c.group(test.victim)
				c.corrupt(test.victim, "marker")
				if e, err := readLocal(damaged, "bad"); !errors.Is(err, store.ErrDamaged) {
					c.t.Fatalf("read %.10q, %v; want ErrDamaged", e.Value, err)
				}
				c.await("the replica has stopped", func() bool { return c.group(test.victim) != damaged })
				c.expectIdentical()
				c.expect("bad", value)
				if files := c.files(test.victim, dirDamaged); len(files) > 0 {
					c.t.Errorf("the damaged files remain: %v", files)
				}
			})
		})
	}
}

func TestReplicaWithCorruptHeaderIsRebuilt(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("abc"))
		c.put("k", "1")
		c.stop("b")
		c.corrupt("b", "SQLite format")
		c.start("b")
		c.expectIdentical()
	})
}

func TestPromotingCorruptOnlyReplicaRecoversItsIntactKeys(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		c.putDamageable()
		c.corrupt("a", "marker")
		c.setTarget(withLearner("a", "b")) // the snapshot runs into the damage
		c.await("the damage shows", func() bool { return errors.Is(c.status("a").Fault, store.ErrDamaged) })
		time.Sleep(5 * time.Second)
		c.expect("good", "1")
		if err := c.group("a").Verify(); !errors.Is(err, store.ErrDamaged) {
			c.t.Errorf("Verify = %v, want ErrDamaged", err)
		}
		if lost, err := c.host("a").Promote(testName, 2, 0); lost != 1 || err != nil {
			c.t.Fatalf("Promote = %d, %v; want one lost key", lost, err)
		}
		c.expectIdentical()
		c.expect("good", "1")
		c.expect("bad", "")
	})
}

func TestRestartDuringSnapshotInstallKeepsNewerOfTwoDatabases(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		c.stop("a")
		current := c.files("a", dirGroups)[0]
		c.must(os.CopyFS(filepath.Join(c.dir, "old"), os.DirFS(current)))
		c.start("a")
		c.put("k", "1")
		c.stop("a")
		c.must(os.Rename(filepath.Join(c.dir, "old"), filepath.Join(filepath.Dir(current), testName+".1")))
		c.start("a")
		c.expect("k", "1")
		if files := c.files("a", dirGroups); len(files) != 1 {
			c.t.Errorf("the older copy remains: %v", files)
		}
	})
}

func TestRestartLoadsEveryDatabaseButNoOlderCopyOfADamagedOne(t *testing.T) {
	simulate(t, func(c *cluster) {
		c.found(voters("a"))
		c.stop("a")
		original := c.files("a", dirGroups)[0]
		groups := filepath.Dir(original)
		for i := range 2 * concurrentOpens {
			c.must(os.CopyFS(filepath.Join(groups, fmt.Sprintf("copy%d.1", i)), os.DirFS(original)))
		}
		c.must(os.Mkdir(filepath.Join(groups, "copy0.2"), 0o700)) // a database without its file

		c.start("a")
		h := c.host("a")
		if n := len(h.Groups()); n != 2*concurrentOpens || h.Group("copy0") != nil {
			c.t.Errorf("%d replicas run, want all but copy0", n)
		}
		if unused, err := h.Unused(); err != nil || len(unused) != 2 {
			c.t.Errorf("Unused = %v, %v; want both databases of copy0", unused, err)
		}
	})
}
