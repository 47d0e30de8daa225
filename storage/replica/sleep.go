package replica

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// Sleep only stops the timers, so it cannot affect safety: a sleeping leader still checks its leadership or its lease before
// it answers. A member that misses the sleep message times out and wakes the others.

const sleepAfterTicks = 30

func (g *Group) wake() {
	g.idleTicks = 0
	if g.ticker == nil {
		if g.status.Load().AwaitsTurn {
			g.leaderless = time.Now()
		}
		g.candidacy.pausedAt = time.Time{}

		// One message wakes all followers. With equal intervals, they would tick in step and often split their votes.
		g.ticker = time.NewTicker(tickInterval - rand.N(tickInterval/10))
		g.publish()
	}
}

// sleepIfIdle puts the group to sleep if it has had no requests for a while, and all reachable members are up to date.
func (g *Group) sleepIfIdle() {
	g.idleTicks++
	if g.idleTicks < sleepAfterTicks {
		return
	}
	if g.pending() || g.changing || g.state.Applied != g.raftLog.last {
		return
	}
	if g.node.HasReady() { // a heartbeat that follows the sleep message would wake the members again
		return
	}

	// The log is no longer needed up to the last entry that every member has and no LogHold keeps.
	common := min(g.state.Applied, g.heldAfter())
	for id := range g.state.Config.Nodes {
		match := g.progress(id).Match
		common = min(common, match)
		if match != g.state.Applied && g.receivesEntries(id) {
			return
		}
	}

	g.replan() // a member may have caught up since the last plan

	if g.idleTicks == 0 { // replan has found work
		return
	}

	for id, node := range g.state.Config.Nodes {
		if id != g.id {
			g.send(node, envelope{kind: kindSleep, to: id, payload: binary.AppendUvarint(nil, common)})
		}
	}
	g.sleep(common, true)
}

// followIntoSleep also applies to a member that is behind because its disk is full. It would otherwise wake the leader.
func (g *Group) followIntoSleep(e envelope) {
	g.guarded(g.advance)
	if g.node == nil { // the last heartbeat may have arrived together with this message
		return
	}
	common, _ := binary.Uvarint(e.payload)
	if s := g.node.BasicStatus(); s.Lead == e.from && s.GetTerm() == e.term && g.state.Applied <= e.applied {
		g.sleep(min(common, g.state.Applied), g.state.Applied == e.applied)
	}
}

// sleep deletes the log entries that all members have, and stops the timers.
func (g *Group) sleep(common uint64, upToDate bool) {
	if term, err := g.raftLog.Term(common); err == nil && common > g.state.Compacted {
		next := g.state
		next.Compacted, next.CompactedTerm = common, term
		if err := g.db.Load().Update(store.NoSync, func(tx *store.Tx) error {
			tx.DeleteLog(0, common)
			tx.SetMeta(stateRecord, next)
			return nil
		}); err == nil {
			g.state = next
			g.enqueue(g.shrink)
		} else if !errors.Is(err, store.ErrDiskFull) { // a full disk only postpones the compaction
			g.fail(err)
			return
		}
	}
	if g.ticker != nil {
		g.ticker.Stop()
	}
	g.leaveTurns()
	g.ticker, g.sleepsBehind = nil, !upToDate
	if upToDate {
		clear(g.routes)
	}
	g.publish()
}

// shrink returns unused pages to the file system, a few at a time, for as long as the group sleeps.
func (g *Group) shrink() {
	if g.ticker != nil {
		return
	}
	more := false
	err := g.db.Load().Update(store.NoSync, func(tx *store.Tx) error { more = tx.Shrink(1 << 20); return nil })
	if err != nil && !errors.Is(err, store.ErrDiskFull) {
		g.fail(err)
	} else if err == nil && more {
		g.enqueue(g.shrink)
	} else if err != nil && !g.reclaiming {
		g.reclaim()
	}
}

// reclaim returns unused pages to the file system while the disk is short of space. Unlike shrink, it works in a group that
// never sleeps, and needs little room.
func (g *Group) reclaim() {
	g.reclaiming = false
	if full := g.host.cfg.Full; full == nil || full() == nil || errors.Is(g.fault, store.ErrDamaged) {
		return
	}
	db := g.db.Load()
	switch more, err := db.Reclaim(); {
	case errors.Is(err, store.ErrDamaged):
		g.reportDamage(db, err)
	case err != nil:
		g.log.Debug("cannot return unused pages to the file system yet", "err", err)
	case more:
		g.reclaiming = true
		g.enqueue(g.reclaim)
	}
}

// tickLearner makes a learner, which never campaigns, notice that its leader has gone.
func (g *Group) tickLearner() {
	g.idleTicks++
	if g.idleTicks > electionTicks {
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

	if leader := g.node.BasicStatus().Lead; leader == raft.None || g.nodeOf(leader) != node {
		return
	}
	if awake := g.ticker != nil; awake && !silent {
		return
	}

	g.wake()
	if !silent {
		g.send(node, envelope{kind: kindHello}) // wakes the leader, if it still is one
		return
	}

	_ = g.node.ForgetLeader() // never fails for a follower
	// The silence has already lasted an election timeout. Make up for the part of it that this replica slept through.
	for range electionTicks - 2 - (g.ticks - g.leaderHeardAt) {
		g.node.Tick()
	}
}
