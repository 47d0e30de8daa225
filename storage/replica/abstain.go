package replica

import (
	"bytes"
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/perigee-edge/perigee"
)

// A replica from an old copy of a disk may have forgotten entries that it had acknowledged. Together with a member that never
// received them, it would form a majority without them. Once a peer has exposed it (witness.go), it therefore abstains:
//
//  1. It takes no part in Raft until a leader has shown that it has a majority of the other voters. Otherwise it could keep a
//     deposed leader in office.
//  2. It then follows that leader, but votes only when it has applied as much as the leader had at that moment.
//
// A replica that has had a leader since it started is left alone. It has helped to decide the history by then, and if that
// has forked, fork.go sets one side aside.

type abstention struct {
	active    atomic.Bool
	pointless atomic.Bool // the replica has had a leader, is new, or is part of every majority

	// Only the group's goroutine uses the remaining fields.
	until   uint64 // the index to apply; 0 during the first step
	askedAt time.Time
}

// abstain is called when a peer has shown that the Host's directory is an old copy.
func (g *Group) abstain(witness perigee.NodeID) {
	if a := &g.abstention; !a.pointless.Load() && !a.active.Swap(true) {
		g.log.Warn("this replica does not vote until it has caught up; was the data directory restored?", "peer", witness)
		g.enqueue(g.publish)
	}
}

func isElection(m *pb.Message) bool {
	switch m.GetType() {
	case pb.MsgPreVote, pb.MsgPreVoteResp, pb.MsgVote, pb.MsgVoteResp, pb.MsgTimeoutNow:
		return true
	}
	return false
}

// withholds reports whether a message from or to this replica must be dropped.
func (g *Group) withholds(m *pb.Message) bool {
	a := &g.abstention
	return a.active.Load() && (a.until == 0 || isElection(m))
}

// ignores reports whether a received message must be dropped. After a start, that lasts at least until the sender's first ping.
func (g *Group) ignores(from perigee.NodeID, e envelope, m *pb.Message) bool {
	a := &g.abstention
	awaitsLeader := a.active.Load() && a.until == 0
	if awaitsLeader && m.GetType() == pb.MsgHeartbeat && time.Since(a.askedAt) > heartbeatTicks*tickInterval {
		a.askedAt = time.Now()
		own := g.history().encode()
		g.host.spawn(func() { g.checkLeader(from, own) })
	}

	return g.withholds(m) || (!a.pointless.Load() && !g.host.witness.hasChecked(from))
}

// checkLeader ends the first step if a node leads without this replica.
func (g *Group) checkLeader(node perigee.NodeID, own []byte) {
	ctx, cancel := context.WithTimeout(g.host.ctx, compareTimeout)
	defer cancel()
	response, err := g.host.cfg.Call(ctx, node, CallCompare, g.name, bytes.NewReader(own))
	if leader := g.decodeHistory(response); err == nil && leader != nil && leader.Leads {
		g.enqueue(func() { g.abstention.until = max(g.abstention.until, leader.Applied) })
	}
}

// endAbstentionIfCurrent is called after each message from the leader.
func (g *Group) endAbstentionIfCurrent() {
	if a := &g.abstention; a.until != 0 && g.state.Applied >= a.until && g.state.AppliedTerm == g.state.Term {
		a.until = 0
		a.pointless.Store(true)
		a.active.Store(false)
		g.host.witness.endAbstention(g.id)
		g.log.Info("the replica has caught up and votes again")
		g.publish()
	}
}
