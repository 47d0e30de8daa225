package replica

import (
	"errors"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// learnerTimeout is how long a write waits for the learner before the leader continues without it.
	learnerTimeout = 2 * time.Second
	// transferRetryDelay follows a transfer of leadership that failed. No write succeeds during an attempt.
	transferRetryDelay = 10 * time.Second
)

// leadership is the state of a leader that has applied all entries of earlier terms.
type leadership struct {
	leaderTerm uint64 // 0 if this replica is not the leader
	target     Target
	// holdsWrites is set while a member on a forbidden node would receive them.
	holdsWrites      bool
	holdsWritesSince time.Time
	reduced          bool // see Status.Reduced
	// learnerDropped is set from the moment a write is acknowledged without the learner until it has caught up.
	learnerDropped bool
	droppedAt      uint64                       // the applied index at that moment
	changing       bool                         // a change of membership has been proposed and is not applied yet
	lost           map[uint64]bool              // members whose node no longer has the replica
	reports        map[uint64]report            // from each member's last message
	configuredAt   uint64                       // an index at which the present membership was applied
	invitations    map[perigee.NodeID]time.Time // when each node may be invited again
	transfers      map[uint64]time.Time         // when each member may be offered the leadership again
	// A current member has the entry at recentCommit, which was committed one or two seconds ago. A limit on the number of
	// missing entries would be too strict for a busy group, and too lax for a quiet one.
	recentCommit, nextRecentCommit uint64

	leaseRequests map[uint64]*leaseRequest // by voter
	leaseNumber   uint64                   // the number of the latest request

	proposedAt time.Time
	busy       bool // the last proposal came within busyInterval of the one before
}

// report is a member's own account of its state.
type report struct {
	applied uint64
	damaged bool // it must not be given more responsibility
}

// noteReport records a member's report, and updates the status if the member has just applied the present membership.
func (g *Group) noteReport(id uint64, r report) {
	previous := g.reports[id]
	g.reports[id] = r
	if previous.applied < g.configuredAt && r.applied >= g.configuredAt {
		g.requestLease()
		g.publish()
	}
}

func (g *Group) isLeader() bool { return g.leaderTerm != 0 }

// lead starts or continues a leadership.
func (g *Group) lead(term uint64, reconfigured bool) {
	if !g.isLeader() {
		g.holds.admit() // not when it steps down, because its status says that it leads until the next publish
		g.promise.noteLeader(g.host.cfg.Self, term)
		g.leadership = leadership{
			leaderTerm:       term,
			configuredAt:     g.state.Applied,
			recentCommit:     g.state.Applied,
			nextRecentCommit: g.state.Applied,
			lost:             map[uint64]bool{},
			reports:          map[uint64]report{},
			leaseRequests:    map[uint64]*leaseRequest{},
			invitations:      map[perigee.NodeID]time.Time{},
			transfers:        map[uint64]time.Time{},
		}
		for id, node := range g.state.Config.Nodes { // no message reports the loss of this node's earlier replica
			g.lost[id] = node == g.host.cfg.Self && id != g.id
		}
	}
	if reconfigured {
		g.changing, g.configuredAt = false, g.state.Applied
		g.dropLease()
	}
	g.soleVoter.Store(g.state.Config.isSoleVoter(g.id) && !g.changing)
	g.replan()
}

func (g *Group) stepDown() {
	if g.isLeader() {
		g.dropLease()
		g.greetMembers() // a sleeping member would otherwise go on trusting this replica
	}
	g.leadership = leadership{}
	g.failRequests()
}

func (g *Group) tickLeader() {
	if !g.isLeader() {
		return
	}
	if g.ticks%replanTicks == 0 {
		g.recentCommit, g.nextRecentCommit = g.nextRecentCommit, g.state.Commit
		g.replan()
	} else {
		g.reconfigure()
	}
	if len(g.held) > 0 && (time.Since(g.held[0].since) > learnerTimeout || !slices.ContainsFunc(g.state.Config.Learners, g.receivesEntries)) {
		g.dropLearner()
	}
	g.sleepIfIdle()
}

// replan asks for the target membership and takes the next step towards it.
func (g *Group) replan() {
	if !g.isLeader() {
		return
	}
	wasFull := g.target.Full
	g.target = g.host.cfg.Plan(g.name, g.currentStatus())
	if errors.Is(g.fault, store.ErrDamaged) {
		g.planHandover()
	}
	if !g.wantsLearner() {
		g.learnerDropped = false
	} else if g.learnerDropped && g.learnerMatch() >= max(g.droppedAt, g.recentCommit) {
		g.log.Info("the standby has caught up; writes wait for it again")
		g.learnerDropped = false
	}
	g.clearAhead()
	if !g.holdsWrites {
		g.holdsWritesSince = time.Now()
	}
	g.holdsWrites = slices.ContainsFunc(g.state.Config.members(), g.isForbidden)
	g.reduced = g.reduced && !g.isSettled()
	// A member whose disk has room again needs the entries that it missed.
	if !g.isSettled() || slices.ContainsFunc(wasFull, g.hasRoomAgain) {
		g.wake()
	}
	g.reconfigure()
	g.requestLease()
	g.publish()
}

// planHandover changes the target of a damaged leader so that a current member takes over, if there is one. The leader
// then becomes a learner, which is replaced like any other damaged replica.
func (g *Group) planHandover() {
	for _, id := range g.state.Config.members() {
		if node := g.state.Config.Nodes[id]; id != g.id && g.isCurrent(id) && !g.isForbidden(id) {
			g.target.Leader, g.target.Voters, g.target.Learners = node, []perigee.NodeID{node}, []perigee.NodeID{g.host.cfg.Self}
			return
		}
	}
}

func (g *Group) hasRoomAgain(node perigee.NodeID) bool {
	return g.memberOn(node) != raft.None && !slices.Contains(g.target.Full, node)
}

// progress returns what the leader knows about a member's log.
func (g *Group) progress(member uint64) (progress tracker.Progress) {
	g.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if id == member {
			progress = p
		}
	})
	return progress
}

// responsive reports whether a member's node answers and still has the replica.
func (g *Group) responsive(id uint64) bool {
	return id == g.id || (!g.lost[id] && g.host.peer(g.state.Config.Nodes[id]).responsive())
}

// isCurrent reports whether a member follows the log closely.
func (g *Group) isCurrent(id uint64) bool {
	p := g.progress(id)
	if id == g.id {
		return true
	}

	keepsUp := p.State == tracker.StateReplicate && p.Match >= g.recentCommit
	return g.receivesEntries(id) && !g.reports[id].damaged && keepsUp
}

func (g *Group) receivesEntries(id uint64) bool { return g.responsive(id) && !g.isPaused(id) }

func (g *Group) isForbidden(id uint64) bool {
	return slices.Contains(g.target.Forbidden, g.state.Config.Nodes[id])
}

// isPaused reports whether entries are withheld from a member with a full disk. That requires a majority without it.
func (g *Group) isPaused(id uint64) bool {
	config := g.state.Config
	full := func(id uint64) bool { return id != g.id && slices.Contains(g.target.Full, config.Nodes[id]) }
	if !full(id) {
		return false
	}
	if !config.isVoter(id) {
		return true
	}

	canStore := func(id uint64) bool { return !full(id) && g.responsive(id) }
	return !config.isJoint() && hasMajority(config.Voters, canStore)
}

func hasMajority(voters []uint64, ok func(uint64) bool) bool {
	n := 0
	for _, id := range voters {
		if ok(id) {
			n++
		}
	}
	return n > len(voters)/2
}

// learnerMatch returns the highest index that any responsive learner has on its disk.
func (g *Group) learnerMatch() (match uint64) {
	for _, id := range g.state.Config.Learners {
		if g.receivesEntries(id) {
			match = max(match, g.progress(id).Match)
		}
	}
	return match
}

func (g *Group) wantsLearner() bool {
	return g.target.WaitForLearner && g.state.Config.isSoleVoter(g.id)
}

func (g *Group) waitsForLearner() bool {
	return g.wantsLearner() && !g.learnerDropped && len(g.state.Config.Learners) > 0
}

// acknowledgeUpTo returns the highest applied index whose writer may be answered.
func (g *Group) acknowledgeUpTo() uint64 {
	if !g.waitsForLearner() {
		return math.MaxUint64
	}
	return g.learnerMatch()
}

func (g *Group) dropLearner() {
	g.log.Warn("the standby does not keep up; writes are acknowledged with one copy")
	g.learnerDropped, g.droppedAt = true, g.state.Applied
	g.publish()
}
