package objectdb_test

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

func (c *cluster) leaderOfCell(key group.Key) (n *node, g *replica.Group) {
	poll.Until(c.t, "the cell has a leader", func() bool {
		for _, n = range c.nodes {
			g = n.state.Groups.CellReplica(c.View(), key)
			if g != nil && g.Status().IsLeader {
				return true
			}
		}
		return false
	})
	return n, g
}

func TestObjectMovesBetweenReplicatedCellsAndSurvivesAForcedPromotion(t *testing.T) {
	t.Parallel()
	c, ctx := newCluster(t, foundEmpty, "a", "b", "c"), t.Context()
	c.fillCart(c.nodes["a"]).Close()
	c.AwaitMajority("shop")
	var key group.Key
	poll.Until(t, "a cell exists", func() bool {
		for _, anchor := range []perigee.NodeID{"b", "c"} { // one of them may have become the primary
			if key.Cell == 0 {
				key, _ = c.nodes["a"].state.Groups.Cells().EnsureCell(ctx, "shop", anchor, objectid.Anywhere)
			}
		}
		return key.Cell != 0
	})
	arrived := func() bool {
		at, err := c.nodes["c"].Locate(ctx, cart)
		return err == nil && at.Cell == key.Cell && at.Stored && at.Reason == "users"
	}
	poll.Until(t, "the object has moved", func() bool {
		n, g := c.leaderOfCell(group.Main("shop"))
		if err := n.Move(ctx, g, cart, key.Cell, objectdb.Placement{Reason: "users"}, nil); err != nil {
			t.Log(err)
		}
		return arrived()
	})
	poll.Until(t, "the source has released its copy", func() (released bool) {
		_, g := c.leaderOfCell(group.Main("shop"))
		err := g.View(func(tx *store.Tx) error { released = tx.Size() == 0; return nil })
		return err == nil && released
	})

	c.Stop("a")
	c.Stop("b")
	c.Change(func(_ *perigee.Desired, o *perigee.Observed) {
		o.Nodes = map[perigee.NodeID]*perigee.Peer{"c": o.Nodes["c"]}
	})
	for _, key := range []group.Key{group.Main("shop"), key} {
		poll.Until(t, "the cell is promoted", func() bool {
			groups := c.nodes["c"].state.Groups
			return groups.Promote(ctx, key, true) == nil && groups.CellReplica(c.View(), key).Status().Origin.Group != 0
		})
	}
	poll.Until(t, "the cells are reconciled", arrived)
}
