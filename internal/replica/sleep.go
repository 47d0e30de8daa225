package replica

import (
	"encoding/binary"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/store"
)

// Sleep only stops the timers, so it cannot affect safety: a sleeping leader still confirms its leadership before it
// answers. A member that misses the sleep message times out and wakes the others.

const sleepAfterTicks = 30

func (g *Group) wake() {
	if g.idleTicks = 0; g.ticker == nil {
		g.ticker = time.NewTicker(tickInterval)
		g.publish()
	}
}

// sleepIfIdle puts the group to sleep if it has had no requests for a while, and all reachable members are up to date.
func (g *Group) sleepIfIdle() {
	if g.idleTicks++; g.idleTicks < sleepAfterTicks || g.pending() || g.changing || g.state.Applied != g.raftLog.last {
		return
	}
	common := g.state.Applied
	for id := range g.state.Config.Nodes {
		match := g.progress(id).Match
		if common = min(common, match); match != g.state.Applied && g.responsive(id) && !g.isPaused(id) {
			return
		}
	}
	for id, node := range g.state.Config.Nodes {
		if id != g.id {
			g.send(node, envelope{kind: kindSleep, to: id, payload: binary.AppendUvarint(nil, common)})
		}
	}
	g.sleep(common)
}

func (g *Group) followIntoSleep(e envelope) {
	common, _ := binary.Uvarint(e.payload)
	if s := g.node.BasicStatus(); s.Lead == e.from && s.GetTerm() == e.appliedTerm && g.state.Applied == e.applied && !g.node.HasReady() {
		g.sleep(min(common, e.applied))
	}
}

// sleep deletes the log entries that all members have, and stops the timers.
func (g *Group) sleep(common uint64) {
	if term, err := g.raftLog.Term(common); err == nil && common > g.state.Compacted {
		next := g.state
		next.Compacted, next.CompactedTerm = common, term
		if err := g.db.Load().Update(false, func(tx *store.Tx) error {
			tx.DeleteLog(0, common)
			tx.SetMeta(stateRecord, next)
			tx.Shrink(1 << 20)
			return nil
		}); err != nil {
			g.fail(err)
			return
		}
		g.state = next
	}
	if g.ticker != nil {
		g.ticker.Stop()
	}
	g.ticker = nil
	clear(g.routes)
	g.publish()
}

// tickLearner makes a learner, which never campaigns, notice that its leader has gone.
func (g *Group) tickLearner() {
	if g.idleTicks++; g.idleTicks > electionTicks {
		_ = g.node.ForgetLeader() // never fails for a follower
	}
}

// peerChanged is called when a member's node has fallen silent, has returned or has restarted.
func (g *Group) peerChanged(node perigee.NodeID, silent bool) {
	if g.node == nil {
		return
	}
	if g.isLeader() {
		g.wake()
		g.replan()
		return
	}
	if leader := g.node.BasicStatus().Lead; leader != raft.None && g.nodeOf(leader) != node || g.ticker != nil {
		return
	}
	g.wake()
	if !silent {
		g.send(node, envelope{kind: kindHello}) // wakes the leader, if it still is one
		return
	}
	_ = g.node.ForgetLeader()     // never fails for a follower
	for range electionTicks - 2 { // the silence has already lasted an election timeout
		g.node.Tick()
	}
}
