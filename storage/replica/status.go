package replica

import (
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// Status is a replica's knowledge of its group.
type Status struct {
	Group      uint64
	Term       uint64
	Applied    uint64
	HasData    bool           // the replica has received its first snapshot
	Leader     perigee.NodeID // "" if unknown
	IsLeader   bool           // this replica leads and serves requests
	Leaderless time.Time      // since when Leader has been unknown
	Members    []Member       // ordered by member ID; do not modify
	Settings   store.Settings
	Fault      error // why the replica cannot write, or that it is damaged
	Asleep     bool
	behind     bool // the replica sleeps without having all entries

	// VotersTerm is the term in which the voters last changed. It is 0 if that happened under an earlier release.
	VotersTerm uint64
	Origin     Origin // zero unless a promotion has created the group
	// Orphaned means that this learner's sole voter has turned out to be an old copy. Only a promotion revives the group.
	Orphaned bool
	// Abstains means that the replica is from an old copy of its disk, and does not vote until it has caught up.
	Abstains bool
	// AwaitsTurn means that the group is idle, and this replica has not tried to elect a leader yet. Leaderless omits that time.
	AwaitsTurn bool

	// Only the leader sets the remaining fields.
	Target         Target
	Settled        bool // the membership is the target's, and the reachable voters have applied it
	LearnerDropped bool // writes should wait for the learner, but it does not keep up
	Reduced        bool // forbidden members were removed before their replacements were complete
}

// Member is a replica in a group.
type Member struct {
	Node  perigee.NodeID
	Voter bool

	// Only the leader sets the remaining fields.
	Current     bool      // it is reachable and follows the log closely
	Lost        bool      // its node no longer has the replica
	Leaving     bool      // its node should not become the leader
	SilentSince time.Time // zero if its node is responsive
}

// Member returns the member on a node, or nil. It prefers one that is not lost.
func (s Status) Member(node perigee.NodeID) (found *Member) {
	for i := range s.Members {
		if m := &s.Members[i]; m.Node == node && (found == nil || found.Lost) {
			found = m
		}
	}
	return found
}

// Voters returns the number of voting members.
func (s Status) Voters() (n int) {
	for _, m := range s.Members {
		if m.Voter {
			n++
		}
	}
	return n
}

// Status returns the replica's present status.
func (g *Group) Status() Status {
	s := *g.status.Load()
	s.Applied = g.applied.Load()
	if s.AwaitsTurn {
		s.Leaderless = time.Now()
	}
	return s
}

// Reads reports whether Barrier may succeed here.
func (g *Group) Reads() bool { return g.soleVoter.Load() || g.status.Load().IsLeader }

// LeadsAlone reports whether Barrier would succeed at once, because this replica is the only voter.
func (g *Group) LeadsAlone() bool { return g.soleVoter.Load() && !g.isUnverified() }

// ServingTerm returns the term in which this replica leads. That is 0 for a sole voter that can only read, because its disk is
// too full for an election. The error is ErrNotLeader or ErrDiskFull.
func (g *Group) ServingTerm() (uint64, error) {
	switch s := g.status.Load(); {
	case s.IsLeader:
		return s.Term, nil
	case !errors.Is(s.Fault, store.ErrDiskFull):
		return 0, ErrNotLeader
	case !g.LeadsAlone():
		return 0, ErrDiskFull
	}
	return 0, nil
}

// CheckTerm returns ErrNotLeader or ErrDiskFull unless ServingTerm still has an earlier result.
func (g *Group) CheckTerm(term uint64) error {
	switch present, err := g.ServingTerm(); {
	case err != nil || present == term:
		return err
	case present == 0:
		return ErrDiskFull
	}
	return ErrNotLeader
}

// Stopped returns a channel that is closed when the replica has stopped for good.
func (g *Group) Stopped() <-chan struct{} { return g.done }

// LeaderChanged returns a channel that is closed when Status.Leader or Status.IsLeader changes.
func (g *Group) LeaderChanged() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed
}

// Confirmed returns the last time at which this copy was known to have all acknowledged writes, give or take the latency
// of one message. It is zero if that has not been known since the process started.
func (g *Group) Confirmed() time.Time {
	s := g.status.Load()
	if g.isUnverified() {
		return time.Time{}
	}
	if g.soleVoter.Load() {
		return time.Now()
	}

	nanos := g.confirmed.Load()
	if nanos == 0 {
		return time.Time{}
	}
	at := time.Unix(0, nanos)
	sleepsUpToDate := s.Asleep && !s.behind
	for _, m := range s.Members { // a write would have woken this replica
		wouldKnowOfWrites := m.Node == s.Leader || (s.IsLeader && m.Voter)
		if m.Node == g.host.cfg.Self || !wouldKnowOfWrites {
			continue
		}
		if sleepsUpToDate && g.undelivered.Load() == 0 {
			if sent := g.host.peer(m.Node).receivedUpTo(); sent.After(at) {
				at = sent
			}
		}
	}
	return at
}

// confirm notes that this copy was up to date at a time, which may be zero.
func (g *Group) confirm(at time.Time) {
	if !at.IsZero() {
		g.confirmed.Store(at.UnixNano())
	}
}

// currentStatus builds the Status in the group's goroutine. Only a leader knows the condition of the other members.
func (g *Group) currentStatus() Status {
	s := Status{
		Group:      g.group,
		Term:       g.state.Term,
		Applied:    g.state.Applied,
		HasData:    g.state.Applied > 0,
		IsLeader:   g.isLeader(),
		Settings:   g.settings,
		Fault:      g.fault,
		Asleep:     g.ticker == nil && g.node != nil,
		behind:     g.sleepsBehind,
		VotersTerm: g.lineage.lastChange().Term,
		Origin:     g.lineage.Origin,
		Orphaned:   g.orphaned,
		Abstains:   g.abstention.active.Load(),
		AwaitsTurn: !g.candidacy.pausedAt.IsZero() && !g.candidacy.hasTried,
	}
	if g.node != nil {
		if leader := g.node.BasicStatus().Lead; leader != raft.None {
			s.Leader = g.nodeOf(leader)
		}
	}

	for _, id := range g.state.Config.members() {
		m := Member{Node: g.state.Config.Nodes[id], Voter: g.state.Config.isVoter(id)}
		if s.IsLeader && id == g.id {
			m.Current = true
		} else if s.IsLeader {
			p := g.host.peer(m.Node)
			m.Current, m.Lost = g.isCurrent(id), g.lost[id]

			// state returns when the peer was last heard, even if it is not silent.
			m.SilentSince, m.Leaving = p.state()
			if p.responsive() {
				m.SilentSince = time.Time{}
			}
		}
		s.Members = append(s.Members, m)
	}

	if s.IsLeader {
		s.Target = g.target

		// A voter that has not applied the membership may still need this leader for an election.
		s.Settled = g.isSettled() && g.votersKnowMembership()
		s.LearnerDropped = g.learnerDropped
		s.Reduced = g.reduced
	}
	return s
}

// publish makes the present status visible to other goroutines.
func (g *Group) publish() {
	s, old := g.currentStatus(), g.status.Load()
	if s.Leader != "" {
		g.leaderless = time.Time{}
		g.abstention.pointless.Store(true)
	} else if g.leaderless.IsZero() {
		g.leaderless = time.Now()
	}
	s.Leaderless = g.leaderless

	if old != nil && old.Asleep && !s.Asleep {
		// Confirmed counts the peers' pings only during sleep, so save its result before the status changes.
		g.confirm(g.Confirmed())
	}
	g.applied.Store(s.Applied)
	g.status.Store(&s)
	if old == nil {
		return
	}

	newLeader := s.Leader != old.Leader || s.IsLeader != old.IsLeader
	if newLeader {
		g.signalLeaderChange()
	}
	if s.IsLeader && !old.IsLeader && len(s.Members) > 1 {
		g.log.Info("this node is now the primary of the function's state", "term", s.Term)
	}

	leadershipChanged := newLeader || s.Term != old.Term || s.Orphaned != old.Orphaned
	if leadershipChanged || s.Settings != old.Settings || !slices.Equal(s.Members, old.Members) {
		g.host.cfg.Changed(g.name)
	}
}

func (g *Group) signalLeaderChange() {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.changed)
	g.changed = make(chan struct{})
}

// Summary describes the contents of a database.
type Summary struct {
	Buckets    []*store.Bucket    // do not modify
	Databases  []*store.Database  // do not modify
	BlobStores []*store.BlobStore // do not modify
	Namespaces []*store.Namespace // do not modify
	Size       int64              // see store.Tx.Size
	NextSweep  time.Time          // see store.Tx.NextSweep
	Losses     []store.Loss       // do not modify
	Trims      store.Trims        // do not modify

	applied uint64
}

// Summary describes this node's copy. It reads the database only if that has changed, so it does not disturb an idle
// group.
func (g *Group) Summary() (*Summary, error) {
	next := &Summary{applied: g.applied.Load()}
	g.mu.Lock()
	last := g.summary
	g.mu.Unlock()
	if last != nil && last.applied == next.applied {
		return last, nil
	}
	if err := g.View(func(tx *store.Tx) error {
		next.Buckets, next.Databases, next.Size, next.NextSweep = tx.Buckets(), tx.Databases(), tx.Size(), tx.NextSweep()
		next.BlobStores, next.Namespaces, next.Losses = tx.BlobStores(), tx.Namespaces(), tx.Losses()
		next.Trims = tx.Trims()
		return nil
	}); err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.summary = next
	return next, nil
}
