package gossip

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	supportedLevel = 13
	timeToSync     = 30 * time.Second
)

// release configures a node. Earlier releases have no lowest level.
func release(level uint32) func(*Config) {
	return func(c *Config) {
		c.Row.Manifests, c.MinLevel = level, 0
		c.Row.HTTPS, c.Row.Revisions = ":443", map[perigee.RevisionID]perigee.Warmth{"abc": perigee.Warm}
		if level > supportedLevel {
			c.MinLevel = supportedLevel
		}
	}
}

func (w *world) startAtLevel(id perigee.NodeID, level uint32) *testNode {
	n := w.node(id, "fra", seeds(addrOf("fra-1")), release(level))
	n.start()
	return n
}

// resumeAtLevel starts a stopped node with another release.
func (n *testNode) resumeAtLevel(w *world, level uint32) *testNode {
	release(level)(&n.conf)
	n = n.again(w)
	n.start()
	return n
}

func TestUnsupportedNodeExchangesNoRecordsUntilItIsUpgraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		current, old := w.startAtLevel("fra-1", supportedLevel+1), w.startAtLevel("fra-2", supportedLevel-1)
		rev, ptr := w.deploy("operator", manifest("shop"))
		current.submit(t, rev, ptr)
		rev, ptr = w.deploy("operator", manifest("blog"))
		old.submit(t, rev, ptr)

		time.Sleep(deadNodeRetention + timeToSync)
		if hasFunction("shop", old) || hasFunction("blog", current) {
			t.Error("records have passed between the nodes")
		}
		p := current.View().Observed.Nodes["fra-2"]
		if p == nil || p.State != perigee.NodeDead || p.Manifests != supportedLevel-1 || p.Version == "" {
			t.Fatalf("the View must show the node as dead, with its release: %+v", p)
		}
		if p.Sealing != nil || p.Revisions != nil || p.HTTPS != "" {
			t.Errorf("the View offers the node for secrets or requests: %+v", p.Row)
		}

		old.stop(t)
		old = old.resumeAtLevel(w, supportedLevel)
		within(t, timeToSync, "the upgraded node takes part", func() bool {
			return allAlive(current, old) && hasFunction("shop", old) && hasFunction("blog", current)
		})
		stopAll(t, current, old)
	})
}

func TestStoppedClusterOfAnOldReleaseStartsNodeByNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		nodes := []*testNode{w.startAtLevel("fra-1", 4), w.startAtLevel("fra-2", 4), w.startAtLevel("fra-3", 4)}
		within(t, timeToSync, "all see all", func() bool { return allAlive(nodes...) })

		// Only the node that starts last has the function.
		stopAll(t, nodes[:2]...)
		rev, ptr := w.deploy("operator", manifest("shop"))
		nodes[2].submit(t, rev, ptr)
		stopAll(t, nodes[2])

		for i, n := range nodes {
			nodes[i] = n.resumeAtLevel(w, supportedLevel+1)
			within(t, timeToSync, "the started nodes see each other", func() bool { return allAlive(nodes[:i+1]...) })
		}
		within(t, timeToSync, "all have the function", func() bool { return hasFunction("shop", nodes...) && equal(nodes...) })
		stopAll(t, nodes...)
	})
}
