package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// An election opens a database and syncs a disk on every member. If hundreds run at once, they all time out. Idle groups
// therefore take turns, and stop their timers while they wait. A group that is in use needs no turn.
//
// Like sleep, this cannot affect safety: a waiting replica still votes, and follows a leader that another node has elected.

const (
	// maxTurns is the number of idle groups for which one Host campaigns at a time.
	maxTurns = 8
	// turnTicks is enough for the longest election timeout and one election.
	turnTicks = 3 * electionTicks
	// inUseFor is how long a call or a write exempts its group from taking turns. It exceeds the time that a call waits.
	inUseFor = 30 * time.Second
	// joinElectionFor does the same for a replica that another one needs as a candidate; see mustJoinElection.
	joinElectionFor = turnTicks * tickInterval
)

// turns limits the elections of a Host's idle groups.
type turns struct {
	mu      sync.Mutex // guards the fields below
	holders map[*Group]bool
	waiting map[*Group]bool // unordered, so that two Hosts rarely choose the same group and split its votes
}

// take reports whether a group has a turn. If it has none, it is resumed when it gets one.
func (t *turns) take(g *Group) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.holders[g] || len(t.holders) < maxTurns {
		t.holders[g] = true
		return true
	}

	t.waiting[g] = true
	return false
}

// leave ends a group's turn, or its wait for one.
func (t *turns) leave(g *Group) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.holders, g)
	delete(t.waiting, g)

	for next := range t.waiting {
		if len(t.holders) == maxTurns {
			break
		}
		delete(t.waiting, next)
		t.holders[next] = true
		next.enqueue(next.resume)
	}
}

// candidacy is a replica's part in the turns.
type candidacy struct {
	usedAt atomic.Pointer[time.Time] // the last call or write, to within a second

	// Only the group's goroutine uses the remaining fields.
	askedAt     time.Time // when mustJoinElection last held
	pausedAt    time.Time // when the replica stopped its timers to wait for a turn; zero if they run
	inLine      bool      // the replica holds a turn or waits for one
	ticksInTurn int
	hasTried    bool // the replica has been allowed to campaign since it last had a leader
}

// Hasten notes that the group is in use, so that it elects a leader ahead of the idle groups. It is cheap enough for every call.
func (g *Group) Hasten() {
	last := g.candidacy.usedAt.Load()
	if last != nil && time.Since(*last) < time.Second {
		return
	}

	g.candidacy.usedAt.Store(new(time.Now()))
	if last == nil || time.Since(*last) >= inUseFor {
		g.enqueue(g.resume)
	}
}

func (g *Group) isUrgent() bool {
	if at := g.candidacy.usedAt.Load(); at != nil && time.Since(*at) < inUseFor {
		return true
	}

	urgent := g.host.cfg.Urgent
	return time.Since(g.candidacy.askedAt) < joinElectionFor || (urgent != nil && urgent(g.name))
}

// mustJoinElection reports whether a message offers this replica the leadership, or comes from a candidate that is too far behind
// to win. That one may have waiting calls. If any candidate counted, two idle replicas would keep exempting each other.
func (g *Group) mustJoinElection(m *pb.Message) bool {
	if m.GetType() != pb.MsgPreVote {
		return m.GetType() == pb.MsgTimeoutNow
	}

	term, _ := g.raftLog.Term(g.raftLog.last) // never fails for the last entry
	return m.GetLogTerm() < term || (m.GetLogTerm() == term && m.GetIndex() < g.raftLog.last)
}

// tickCandidacy reports whether Raft's timers may advance. Otherwise it has stopped them.
func (g *Group) tickCandidacy() bool {
	c := &g.candidacy
	if !g.needsElection() {
		c.hasTried = false
		g.leaveTurns()
		return true
	}

	// A group that cannot elect must not hold up the others.
	c.ticksInTurn++
	isHopeless := c.ticksInTurn > 1 && !hasMajority(g.state.Config.Voters, g.responsive)
	if isHopeless || c.ticksInTurn > turnTicks {
		g.leaveTurns()
	}
	if g.mayCampaign() {
		return true
	}

	_ = g.node.ForgetLeader() // never fails for a follower or a candidate
	g.ticker.Stop()
	g.ticker, c.pausedAt, c.ticksInTurn = nil, time.Now(), 0
	g.publish()
	return false
}

// needsElection reports whether this replica is a voter that has no leader, or may give its leader up at this tick.
func (g *Group) needsElection() bool {
	s := g.node.BasicStatus()
	if s.RaftState == raft.StateLeader || !g.state.Config.isVoter(g.id) {
		return false
	}
	return s.Lead == raft.None || g.ticks-g.leaderHeardAt >= electionTicks
}

// mayCampaign asks for a turn if the replica needs one.
func (g *Group) mayCampaign() bool {
	if !g.isUrgent() && len(g.promise.heldVotes) == 0 { // only a tick sends the held votes
		g.candidacy.inLine = true
		if !g.host.turns.take(g) {
			return false
		}
	}

	g.candidacy.hasTried = true
	return true
}

func (g *Group) leaveTurns() {
	if g.candidacy.inLine {
		g.host.turns.leave(g)
	}
	g.candidacy.inLine, g.candidacy.ticksInTurn = false, 0
}

// resume ends the wait for a turn. The wait counts towards the election timeout.
func (g *Group) resume() {
	if g.node == nil {
		return
	}

	pausedAt, isSoleVoter := g.candidacy.pausedAt, g.state.Config.isSoleVoter(g.id)
	if isSoleVoter && g.node.BasicStatus().RaftState == raft.StateFollower {
		g.wake()
		_ = g.node.Campaign() // never fails for a voter
		return
	}
	if pausedAt.IsZero() {
		return
	}

	g.wake()
	if !hasMajority(g.state.Config.Voters, g.responsive) { // the requests of all groups would pile up for the returning nodes
		return
	}
	for range min(time.Since(pausedAt)/tickInterval, 2*electionTicks) {
		g.node.Tick()
		if g.node.HasReady() { // the campaign has begun
			return
		}
	}
}
