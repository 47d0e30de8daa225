package replica

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	testName   = "shop"
	testBucket = "data"
	allNodes   = "abcde"
)

// cluster is five Hosts with one group, on fake time. Each node's name is one letter, so a string lists several nodes.
type cluster struct {
	t   *testing.T
	dir string
	network
	up     atomic.Bool // the result of Config.Up
	short  atomic.Bool // Config.Full returns an error
	twins  atomic.Bool // the result of Config.HasTwin
	clocks sync.Map    // by name: its *machineClock

	mu      sync.Mutex // guards the fields below
	hosts   map[perigee.NodeID]*Host
	target  Target
	leaving string
	logs    bytes.Buffer
}

// simulate runs a test in which all nodes are up and no group exists yet.
func simulate(t *testing.T, test func(*cluster)) {
	dir, err := os.MkdirTemp("/dev/shm", "replica") // syncing a real disk would take most of the time
	if err != nil {
		dir = t.TempDir()
	}
	defer os.RemoveAll(dir)
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, dir: dir, hosts: map[perigee.NodeID]*Host{}}
		c.network.host = c.host
		defer func() {
			c.heal()
			c.stop(allNodes)
			time.Sleep(time.Minute) // lets delayed messages drain
			if c.logged("replica panicked") {
				t.Error("a replica panicked")
			}
			if t.Failed() {
				t.Logf("log:\n%s", &c.logs)
			}
		}()
		c.start(allNodes)
		test(c)
	})
}

func nodes(names string) (list []perigee.NodeID) {
	for _, name := range names {
		list = append(list, perigee.NodeID(name))
	}
	return list
}

func without(names, excluded string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune(excluded, r) {
			return -1
		}
		return r
	}, names)
}

// Write collects the log of all nodes.
func (c *cluster) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.logs.Write(p)
}

func (c *cluster) logf(format string, args ...any) {
	fmt.Fprintf(c, "%s %s\n", time.Now().UTC().Format("04:05.000"), fmt.Sprintf(format, args...))
}

func (c *cluster) logged(text string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Contains(c.logs.String(), text)
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) start(names string) {
	for _, node := range nodes(names) {
		if c.host(node) != nil {
			continue
		}
		h, err := Open(Config{
			Dir: filepath.Join(c.dir, string(node)), Self: node, Call: c.caller(node), Changed: func(string) {},
			Logger:  slog.New(slog.NewTextHandler(c, &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", node),
			Plan:    func(_ string, s Status) Target { return c.plan(node, s) },
			Up:      func(perigee.NodeID) bool { return c.up.Load() },
			Leases:  func(string) bool { return true },
			HasTwin: c.twins.Load,
			clocks:  c.clockOf(string(node)).read,
			Full: func() error {
				if c.short.Load() {
					return errors.New("little space is left")
				}
				return nil
			},
			Leaving: func() bool {
				c.mu.Lock()
				defer c.mu.Unlock()
				return strings.Contains(c.leaving, string(node))
			},
		})
		c.must(err)
		c.mu.Lock()
		c.hosts[node] = h
		c.mu.Unlock()
	}
}

// plan returns the cluster's target. It keeps the present leader if the target names none, or one that is leaving.
func (c *cluster) plan(self perigee.NodeID, s Status) Target {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.target
	if m := s.Member(t.Leader); len(t.Voters) > 0 && (t.Leader == "" || (m != nil && m.Leaving)) {
		if t.Leader = t.Voters[0]; slices.Contains(t.Voters, self) {
			t.Leader = self
		}
	}
	return t
}

func (c *cluster) stop(names string) {
	for _, node := range nodes(names) {
		c.mu.Lock()
		h := c.hosts[node]
		delete(c.hosts, node)
		c.mu.Unlock()
		if h != nil {
			h.Close()
		}
	}
	synctest.Wait() // for calls that the nodes were serving
}

// wipe stops a node and deletes its disk.
func (c *cluster) wipe(name string) {
	c.stop(name)
	c.must(os.RemoveAll(filepath.Join(c.dir, name)))
}

func (c *cluster) host(node perigee.NodeID) *Host {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hosts[node]
}

// group returns a node's replica, or nil.
func (c *cluster) group(name string) *Group {
	if h := c.host(perigee.NodeID(name)); h != nil {
		return h.Group(testName)
	}
	return nil
}

func (c *cluster) status(name string) Status {
	if g := c.group(name); g != nil {
		return g.Status()
	}
	return Status{}
}

// found creates the group on node a, and waits until it has reached a target.
func (c *cluster) found(target Target) {
	c.t.Helper()
	db, err := c.host("a").Stage()
	c.must(err)
	c.must(c.host("a").Found(testName, 1, db))
	c.reach(target)
}

func (c *cluster) setTarget(target Target) {
	c.mu.Lock()
	c.target = target
	c.mu.Unlock()
	for _, node := range nodes(allNodes) {
		if h := c.host(node); h != nil {
			h.Replan()
		}
	}
	synctest.Wait()
}

func (c *cluster) setLeaving(names string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leaving = names
}

func (c *cluster) reach(target Target) {
	c.t.Helper()
	c.setTarget(target)
	c.awaitSettled()
}

func voters(names string) Target { return Target{Voters: nodes(names)} }

func withLearner(voter, learner string) Target {
	return Target{Voters: nodes(voter), Learners: nodes(learner), WaitForLearner: true}
}

// await polls a condition, and returns how long it took to become true.
func (c *cluster) await(what string, condition func() bool) time.Duration {
	c.t.Helper()
	start := time.Now()
	for synctest.Wait(); !condition(); synctest.Wait() {
		if time.Since(start) > 2*time.Minute {
			for _, name := range strings.Split(allNodes, "") {
				c.t.Logf("%s: %+v", name, c.status(name))
			}
			c.t.Fatalf("timed out waiting until %s", what)
		}
		time.Sleep(50 * time.Millisecond)
	}
	return time.Since(start)
}

// leaderAmong returns the leader with the highest term, or "".
func (c *cluster) leaderAmong(names string) (leader string) {
	for _, name := range strings.Split(names, "") {
		if s := c.status(name); s.IsLeader && (leader == "" || s.Term > c.status(leader).Term) {
			leader = name
		}
	}
	return leader
}

func (c *cluster) leader() string {
	c.t.Helper()
	c.await("there is a leader", func() bool { return c.leaderAmong(allNodes) != "" })
	return c.leaderAmong(allNodes)
}

// awaitSettled waits until the group has reached its target and all members have applied the whole log.
func (c *cluster) awaitSettled() {
	c.t.Helper()
	c.await("the group is settled", func() bool {
		s := c.status(c.leaderAmong(allNodes))
		return s.Settled && !slices.ContainsFunc(s.Members, func(m Member) bool {
			return !m.Current || c.status(string(m.Node)).Applied != s.Applied
		})
	})
	time.Sleep(10 * latency) // until the leader knows that too
	synctest.Wait()
}

func (c *cluster) asleep(names string) bool {
	return !slices.ContainsFunc(strings.Split(names, ""), func(name string) bool { return !c.status(name).Asleep })
}

func (c *cluster) awaitSleep(names string) {
	c.t.Helper()
	c.await(names+" are asleep", func() bool { return c.asleep(names) })
}

func command(ops ...store.Op) *store.Command {
	return &store.Command{ID: store.NewRequestID(time.Now()), Ops: ops}
}

func putOp(key, value string) store.Op {
	return store.Op{Kind: store.OpPut, Bucket: testBucket, Key: key, Value: []byte(value)}
}

func addOp(key string, delta int64) store.Op {
	return store.Op{Kind: store.OpAdd, Bucket: testBucket, Key: key, Delta: delta}
}

// propose makes one attempt to write through a node.
func (c *cluster) propose(name string, timeout time.Duration, cmd *store.Command) (store.Result, error) {
	g := c.group(name)
	if g == nil {
		return store.Result{}, ErrNotLeader
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return g.Propose(ctx, cmd)
}

// put writes through the leader, and retries until it succeeds. It returns how long that took.
func (c *cluster) put(key, value string) time.Duration {
	c.t.Helper()
	cmd := command(putOp(key, value))
	return c.await("a write succeeds", func() bool {
		result, err := c.propose(c.leaderAmong(allNodes), 3*time.Second, cmd)
		return err == nil && result.Failure == store.Succeeded
	})
}

// read makes one attempt at a linearizable read through a node. The entry is zero if the key has no value.
func (c *cluster) read(name, key string, timeout time.Duration) (store.Entry, error) {
	g := c.group(name)
	if g == nil {
		return store.Entry{}, ErrNotLeader
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := g.Barrier(ctx); err != nil {
		return store.Entry{}, err
	}
	return readLocal(g, key)
}

func readLocal(g *Group, key string) (entry store.Entry, err error) {
	err = g.View(func(tx *store.Tx) error {
		if b := tx.Bucket(testBucket); b != nil {
			if e := tx.Get(b, key); e != nil {
				entry = *e
			}
		}
		return nil
	})
	return entry, err
}

// expect checks a key's value at the leader.
func (c *cluster) expect(key, want string) {
	c.t.Helper()
	e, err := c.read(c.leader(), key, 3*time.Second)
	if err != nil || string(e.Value) != want {
		c.t.Fatalf("%s = %.40q, %v; want %.40q", key, e.Value, err, want)
	}
}

// expectIdentical waits until the group is settled, and compares the contents of all members.
func (c *cluster) expectIdentical() {
	c.t.Helper()
	c.awaitSettled()
	digests := map[[sha256.Size]byte][]perigee.NodeID{}
	for _, m := range c.status(c.leader()).Members {
		var digest [sha256.Size]byte
		c.must(c.group(string(m.Node)).View(func(tx *store.Tx) (err error) {
			digest, err = tx.Digest(stateRecord)
			return err
		}))
		digests[digest] = append(digests[digest], m.Node)
	}
	if len(digests) != 1 {
		c.t.Fatalf("the replicas differ: %x", digests)
	}
}

// files returns the databases in one of a node's subdirectories.
func (c *cluster) files(name, subdir string) []string {
	entries, err := os.ReadDir(filepath.Join(c.dir, name, subdir))
	if !errors.Is(err, os.ErrNotExist) {
		c.must(err)
	}
	var paths []string
	for _, e := range entries {
		paths = append(paths, filepath.Join(c.dir, name, subdir, e.Name()))
	}
	return paths
}

// awaitNoFiles waits until some nodes have no database at all.
func (c *cluster) awaitNoFiles(names string) {
	c.t.Helper()
	for _, name := range strings.Split(names, "") {
		c.await(name+" has deleted its files", func() bool {
			return len(slices.Concat(c.files(name, dirGroups), c.files(name, dirAside), c.files(name, dirDamaged), c.files(name, dirTemp))) == 0
		})
	}
}

// pause blocks a replica's goroutine, as a stalled disk would.
func (c *cluster) pause(name string, d time.Duration) {
	if g := c.group(name); g != nil {
		g.enqueue(func() {
			select {
			case <-time.After(d):
			case <-g.host.ctx.Done():
			}
		})
	}
}

// inGroup runs f in a replica's goroutine, unless the replica ends first.
func inGroup(g *Group, f func()) {
	done := make(chan struct{})
	g.enqueue(func() { f(); close(done) })
	select {
	case <-done:
	case <-g.done:
	}
}
