package gossip

import (
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// If the clocks of two nodes differ, both accept only revocations and name the clocks. With three nodes, the wrong
// clock can be identified.
func TestSkewedClockBlocksAllWritesExceptRevocations(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	region := func(code perigee.Region) error {
		_, err := n.Submit(t.Context(), w.sign("operator", nil, &record.Region{Info: perigee.RegionInfo{Code: code}}))
		return err
	}
	now := time.Now()
	n.core.clock.sampleOffset("a-1", now.Add(3*time.Second), now, now)
	if err := region("aaa"); RuleOf(err) != RuleClock || !strings.Contains(err.Error(), "the clock of a-1") {
		t.Errorf("with one peer whose clock differs: %v", err)
	}
	n.submit(t, w.sign("operator", nil, &record.Revoke{Node: "x-1"}))
	n.core.clock.sampleOffset("b-1", now.Add(3100*time.Millisecond), now, now)
	if err := region("aaa"); RuleOf(err) != RuleClock || !strings.Contains(err.Error(), "differs from its peers' by 3s") {
		t.Errorf("with two peers who agree: %v", err)
	}
	if err := n.core.clock.checkTimestamp(&recordEntry{rec: &record.Record{Kind: record.KindPrimary, HLC: record.HLCAt(now)}}, now); err != nil {
		t.Errorf("a new primary cannot announce itself: %v", err)
	}
	n.core.clock.sampleOffset("a-1", now, now, now)
	if err := region("aaa"); err != nil {
		t.Errorf("with one of two peers who is wrong: %v", err)
	}
	n.core.clock.removePeerSample("a-1")
	n.core.clock.expireOffsets(now.Add(clockSampleTTL + time.Second))
	if err := region("bbb"); err != nil {
		t.Errorf("when the peer whose clock differed was away for long: %v", err)
	}
}

// A cluster is created with a clock that is a year ahead, or writes with one that is hours ahead. Once the clock is
// corrected, writes are accepted immediately, also by a node that joins later.
func TestClusterAcceptsWritesRightAfterFastClockIsCorrected(t *testing.T) {
	for name, write := range map[string]bool{"when it was made": false, "when somebody deployed": true} {
		t.Run(name, func(t *testing.T) {
			var was *world
			var disk *testNode
			synctest.Test(t, func(t *testing.T) {
				if !write {
					time.Sleep(400 * 24 * time.Hour)
				}
				was = newWorld(t)
				if write {
					disk = was.node("fra-1", "fra")
					time.Sleep(5 * time.Hour)
					rev, ptr := was.deploy("operator", manifest("hello"))
					disk.submit(t, rev, ptr)
				}
			})
			synctest.Test(t, func(t *testing.T) { // this bubble starts at the same time as the previous one
				w := *was
				w.t, w.net = t, newNetwork()
				time.Sleep(time.Second)
				n := w.node("fra-1", "fra", func(c *Config) {
					if write {
						c.FS = disk.conf.FS
					}
				})
				w.hlc = n.Now()
				n.submit(t, w.person("dep", record.TokenDeploy, record.Scope{})...)
				n.submit(t, w.joined("node", "fra-2", "fra-2")...)
				n.submit(t, w.sign("operator", nil, &record.Revoke{Key: "kstolen"}))
				rev, ptr := w.deploy("dep", manifest("hello", "new.example.com"), n.Heads("hello")...)
				n.submit(t, rev, ptr)
				fresh := w.node("fra-2", "fra")
				if _, _, err := fresh.compare(direct(handlerOf(n))); err != nil {
					t.Fatal(err)
				}
				fn := fresh.View().Desired.Functions["hello"]
				if fn == nil || fn.Live.ID != record.RevisionID(record.ID(rev)) || fresh.core.Root() != n.core.Root() {
					t.Errorf("a node that joins has %+v, %d records wait", fn, fresh.core.deferredRecords.len())
				}
			})
		})
	}
}

// The clock was read while it was ahead, but no record was written.
func TestReadingFastWallClockDoesNotAdvanceHybridClock(t *testing.T) {
	now := time.Now()
	c := &hybridClock{}
	c.observe(record.HLCAt(now))
	c.now(now.Add(time.Hour))
	if h := c.now(now.Add(time.Second)); durationAhead(h, now.Add(time.Second)) > 0 {
		t.Errorf("after the clock was corrected it stamps %s ahead", durationAhead(h, now.Add(time.Second)))
	}
	c.observe(record.HLCAt(now.Add(time.Hour)))
	if h := c.now(now.Add(2 * time.Second)); h <= record.HLCAt(now.Add(time.Hour)) {
		t.Error("a stamp is not after the last record")
	}
}

// A node deploys with a clock that is hours ahead, before the skew can be detected. The next deploy, on another node,
// replaces it permanently.
func TestLaterDeployReplacesFutureDatedDeploy(t *testing.T) {
	w := newWorld(t)
	now := time.Now()
	core := func(id perigee.NodeID) *Core {
		c, err := NewCore(CoreConfig{Self: id, Region: "fra", Cluster: w.cluster, Root: w.root.Cert(), Genesis: w.genesis, CheckManifest: checkTestManifest, Max: DefaultMaxState, Chance: rand.New(rand.NewPCG(1, 2))})
		w.must(err)
		_, err = c.Load(now, nil, nil)
		w.must(err)
		c.Step(now, Start{})
		return c
	}
	var step func(c *Core, at time.Time, e Event)
	step = func(c *Core, at time.Time, e Event) {
		out := c.Step(at, e)
		for _, o := range out.Outcomes {
			w.must(o.Err)
		}
		for _, b := range out.Store {
			step(c, at, Stored{Number: b.Number})
		}
	}
	deploy := func(c *Core, at time.Time, version byte) [][]byte {
		h := c.Now(at)
		rev := w.signAt(h, "operator", nil, &record.Revision{Manifest: manifest("hello"), Bundle: perigee.Digest{version}, Size: 5})
		ptr := w.signAt(h+1, "operator", c.Heads("hello"), &record.Pointer{Function: "hello", Revision: record.ID(rev), Past: c.Past("hello")})
		step(c, at, Submit{uint64(version), [][]byte{rev, ptr}})
		return [][]byte{rev, ptr}
	}
	a, b := core("fra-1"), core("fra-2")
	ahead := deploy(a, now.Add(2*time.Hour), 1)
	step(b, now, Asked{From: "fra-1", Number: 1, Message: NewPush(ahead, nil, ReachOne)})
	for i := range byte(3) {
		deploy(b, now.Add(time.Duration(i)*time.Minute), 2+i)
	}
	for _, later := range []time.Duration{time.Hour, 2 * time.Hour, 3 * time.Hour} {
		step(b, now.Add(later), Tick{})
		if live := b.Desired().Functions["hello"].Live.Bundle[0]; live != 4 {
			t.Fatalf("after %s version %d is live, want the last", later, live)
		}
	}
}

// After a start, Submit waits until the node has sampled a peer's clock, or until a short timeout.
func TestFirstWriteAfterStartWaitsForClockCheckAgainstPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		a := w.node("fra-1", "fra")
		b := w.node("fra-2", "fra", seeds(a.port.addr))
		started := func(n *testNode) {
			n.start()
			within(t, time.Second, "it runs", func() bool {
				n.mu.Lock()
				defer n.mu.Unlock()
				return n.core.started && len(n.core.peers) > 0
			})
		}
		a.start()
		started(b)
		b.submit(t, w.sign("operator", nil, &record.Region{Info: perigee.RegionInfo{Code: "aaa"}}))
		b.mu.Lock()
		read := len(b.core.clock.peerOffsets)
		b.mu.Unlock()
		if read == 0 {
			t.Error("it was taken before another clock was read")
		}
		stopAll(t, a, b)
		alone := w.node("fra-3", "fra", seeds(a.port.addr))
		started(alone)
		began := time.Now()
		alone.submit(t, w.sign("operator", nil, &record.Region{Info: perigee.RegionInfo{Code: "bbb"}}))
		if took := time.Since(began); took > 2*clockSampleTimeout {
			t.Errorf("with a peer that does not answer it took %s", took)
		}
		alone.mu.Lock()
		uptime := time.Since(alone.core.startedAt)
		alone.mu.Unlock()
		if uptime < clockSampleTimeout {
			t.Errorf("without a peer's clock, it was taken %s after the start", uptime)
		}
		stopAll(t, alone)
	})
}
