package replica

import (
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// send completes an envelope with this replica's identity and position, and queues it.
func (g *Group) send(node perigee.NodeID, e envelope) {
	e.name, e.group, e.from = g.name, g.group, g.id
	e.term = g.state.Term
	e.setPosition(g.lineage.at(g.state.Applied))
	if errors.Is(g.fault, store.ErrDamaged) {
		e.flags |= flagDamaged
	}
	g.host.peer(node).send(e)
}

func (g *Group) sendRaft(m *pb.Message) {
	node := g.nodeOf(m.GetTo())
	carriesData := m.GetType() == pb.MsgApp || m.GetType() == pb.MsgSnap
	noReceiver := node == "" || g.lost[m.GetTo()]
	withheld := noReceiver || (carriesData && g.isPaused(m.GetTo()))
	if m.GetType() == pb.MsgSnap {
		g.sendSnapshot(m, node, withheld || g.isForbidden(m.GetTo()))
		return
	}

	payload, err := proto.Marshal(m)
	if err != nil || withheld {
		return
	}
	if g.withholds(m) || g.holdsVote(m) { // this replica abstains, or is bound by a lease
		return
	}
	if isElection(m) { // the receiver must first learn whether its disk is an old copy
		g.host.peer(node).ping(0)
	}

	// An append without entries announces a commit. If it arrives together with the next entry, the member applies one
	// entry and stores the other in a single transaction.
	isAppend := m.GetType() == pb.MsgApp
	g.send(node, envelope{
		kind:    kindRaft,
		to:      m.GetTo(),
		payload: payload,
		bulk:    isAppend,
		mayWait: isAppend && len(m.Entries) == 0 && g.busy,
	})
}

// busyInterval is the time between writes below which another write is likely within batchDelay of a commit.
const busyInterval = 4 * batchDelay

// maxProbeBytes is the size of the entries that a probe may carry. Those of a new leader fit, which saves a round trip.
const maxProbeBytes = 256

// trimProbes removes the entries from appends that only probe a member's log. Raft repeats a probe after every response to a
// heartbeat, and every read causes one. Once the member accepts a probe, Raft sends the entries anyway.
func (g *Group) trimProbes(messages []*pb.Message) {
	var resentFrom map[uint64]uint64 // by member: where a later append begins, after a probe has just been accepted
	for _, m := range slices.Backward(messages) {
		size := 0
		for _, e := range m.Entries {
			size += 16 + len(e.Data)
		}
		if m.GetType() != pb.MsgApp || size <= maxProbeBytes {
			continue
		}
		if from, ok := resentFrom[m.GetTo()]; (ok && from <= m.GetIndex()) || g.progress(m.GetTo()).State == tracker.StateProbe {
			m.Entries = nil
			continue
		}
		if resentFrom == nil {
			resentFrom = map[uint64]uint64{}
		}
		resentFrom[m.GetTo()] = m.GetIndex()
	}
}

func (g *Group) nodeOf(id uint64) perigee.NodeID {
	if node, ok := g.state.Config.Nodes[id]; ok {
		return node
	}
	return g.routes[id]
}

// deliver passes an envelope to its replica, or tells the sender that there is none.
func (h *Host) deliver(from perigee.NodeID, e envelope) {
	if h.holdIfUnopened(from, e) {
		return
	}

	g := h.runningGroup(e.name)
	sameGroup := g != nil && g.group == e.group
	if sameGroup && (e.to == g.id || e.kind == kindHello) {
		if g.status.Load().Asleep {
			// Confirmed ignores the peers' pings while a message is undelivered, so save its result first.
			g.confirm(g.Confirmed())
		}
		g.undelivered.Add(1)
		g.enqueue(func() { defer g.undelivered.Add(-1); g.receive(from, e) })
		g.noticeLeaderWhileStalled(from, e)
		return
	}

	senderIsSuperseded := g != nil && g.group > e.group
	if e.kind == kindRaft && !senderIsSuperseded && h.ctx.Err() == nil {
		h.peer(from).send(envelope{kind: kindLost, name: e.name, group: e.group, from: e.to, to: e.from})
	}
}

// receive handles an envelope in the group's goroutine.
func (g *Group) receive(from perigee.NodeID, e envelope) {
	if g.node == nil || g.disposition != running { // the replica awaits a restart after a fault, or is ending
		return
	}
	node, member := g.state.Config.Nodes[e.from]

	// The envelope names its sender by member ID, and a node must not speak for a member on another node.
	if member && node != from {
		return
	}

	// A position that does not fit this history suggests a fork. kindLost has no position, and kindOutdated reports a
	// fork that is already decided.
	if e.kind != kindOutdated && e.kind != kindLost && g.isForeign(e.position(), e.term) {
		g.suspectFork(from)
		return
	}
	if g.isLeader() && member {
		g.noteReport(e.from, report{e.applied, e.flags&flagDamaged != 0})
	}

	switch e.kind {
	case kindRaft:
		if !member {
			if g.refusesNonMember(from) {
				return
			}
			g.routes[e.from] = from // for the reply; this replica's configuration may be empty or outdated
		}
		g.receiveRaft(from, e)
	case kindLeaseRequest, kindLeaseGrant, kindLeaseRelease:
		g.receiveLease(e)
	case kindSleep:
		g.followIntoSleep(e)
	case kindHello:
		// The sender doubts that it has a leader. That wakes the leader, or a sleeping replica (one without a ticker)
		// that still follows the sender.
		// A replica that has applied nothing does not know the members yet, so it cannot declare the sender removed.
		if !member && g.state.Applied > 0 {
			g.send(from, envelope{kind: kindRemoved, to: e.from, payload: g.history().encode()})
		} else if g.isLeader() || (g.ticker == nil && g.node.BasicStatus().Lead == e.from) {
			g.wake()
		}
	case kindRemoved: // member IDs are never reused, so a later configuration without this one is final
		if g.isForkOf(g.decodeHistory(e.payload)) {
			g.suspectFork(from)
		} else if e.applied >= g.state.Applied {
			g.endWith(deleteFiles)
		}
	case kindOutdated: // only the members on the sender's side of the fork follow it
		if winner := g.decodeHistory(e.payload); member && g.isForkOf(winner) && !g.isForeign(e.position(), e.term) {
			g.giveWay(winner, from) // ends this replica, sets its files aside and sends kindOutdated in turn
		}
	case kindLost:
		if g.isLeader() && member && !g.lost[e.from] {
			g.log.Warn("a member has lost its copy of the state; replacing it", "peer", from)
			g.lost[e.from] = true
			g.replan()
		}
	}
}

// refusesNonMember reports whether this replica has data, and a node outside its configuration may not hold a replica.
func (g *Group) refusesNonMember(node perigee.NodeID) bool {
	allows := g.host.cfg.Allows
	return g.state.Applied > 0 && allows != nil && !allows(g.name, node)
}

func (g *Group) receiveRaft(from perigee.NodeID, e envelope) {
	m := &pb.Message{}
	if err := proto.Unmarshal(e.payload, m); err != nil || m.GetFrom() != e.from || m.GetType() == pb.MsgSnap {
		return
	}
	if g.ignores(from, e, m) || g.detectRollback(m) {
		return
	}
	if g.isLeader() {
		g.verification.pending.Store(false)
	}
	if g.mustJoinElection(m) {
		g.candidacy.askedAt = time.Now()
	}
	if !isRoutine(m) || !g.isLeader() {
		g.wake()
	}
	_ = g.node.Step(m) // fails only for a response from a removed member
	s := g.node.BasicStatus()
	if g.isLeader() && s.RaftState != raft.StateLeader { // more messages may be handled before the next Ready
		g.stepDown()
	}
	if s.Lead == e.from {
		g.leaderHeardAt = g.ticks
		g.promise.noteLeader(from, s.GetTerm())
		g.endAbstentionIfCurrent()
	}
	switch {
	case m.GetTerm() != s.GetTerm():
	case s.Lead == e.from && g.state.Applied >= e.applied, g.isLeader() && g.state.Config.isVoter(e.from):
		g.confirm(e.sent)
	}
}

// isRoutine reports whether a message is an ordinary response, which must not keep a leader awake.
func isRoutine(m *pb.Message) bool {
	return m.GetType() == pb.MsgHeartbeatResp || (m.GetType() == pb.MsgAppResp && !m.GetReject())
}

// detectRollback ends a replica whose files have lost entries that it once acknowledged. That happens when a data
// directory is restored from an old copy. The replica rejoins as a new member.
func (g *Group) detectRollback(m *pb.Message) bool {
	if m.GetType() == pb.MsgHeartbeat && m.GetTerm() >= g.node.BasicStatus().GetTerm() && m.GetCommit() > g.raftLog.last {
		g.log.Error("this replica has lost acknowledged entries and will be copied again; was its data directory restored?")
		g.endWith(moveToDamaged)
		return true
	}
	return false
}
