package edgeproxy

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

const (
	missingRevisionPenalty         = time.Second            // routing penalty when a node reports that it lacks the revision
	missingRevisionPenaltyDuration = 2 * time.Second        // duration of missingRevisionPenalty; long enough for the View to catch up
	lostRequestPenalty             = 100 * time.Millisecond // routing penalty when a request fails after acceptance
	maxRoutingPenalty              = 2 * time.Second        // so that a node that has recovered is tried again within seconds
	penaltyHalfLife                = 2 * time.Second
	overloadPenalty                = 50 * time.Millisecond // routing penalty for an overload rejection without a load report

	maxRevisionsPerPeer = 256 // revisions tracked per peer
)

// peerStatsTable holds routing statistics that are not in the View: requests in flight to each peer, its last
// reported load, and its failures. Nodes that leave the View are removed. Only the gateway uses this table.
type peerStatsTable struct {
	mu    sync.Mutex // serialises changes of the map
	table atomic.Pointer[map[perigee.NodeID]*peerStats]
}

// peerStats holds the routing statistics of one node.
type peerStats struct {
	mu             sync.Mutex // guards all below
	circuitBreaker placement.Ejection
	revisions      map[perigee.RevisionID]*peerRevisionStats
}

// peerRevisionStats holds the statistics of one revision on one node. Penalties are per revision, so that a
// function that crashes in mid-response does not affect others.
type peerRevisionStats struct {
	loadLedger           placement.Ledger
	routingPenalty       time.Duration // routing penalty at the time penaltyAt; it decays exponentially from then on
	penaltyAt            time.Time
	revisionMissingUntil time.Time // when missingRevisionPenalty expires
}

func newPeerStatsTable() *peerStatsTable {
	t := &peerStatsTable{}
	t.table.Store(&map[perigee.NodeID]*peerStats{})
	return t
}

// fillStats fills f with the statistics of a revision on a node.
func (t *peerStatsTable) fillStats(f *placement.Fact, id perigee.NodeID, rev perigee.RevisionID, now time.Time) {
	p := (*t.table.Load())[id]
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	f.EjectedUntil = p.circuitBreaker.Until(now)
	if r := p.revisions[rev]; r != nil {
		r.loadLedger.Fill(f)
		f.Penalty = r.decayedPenalty(now)
		if now.Before(r.revisionMissingUntil) {
			f.Penalty = max(f.Penalty, missingRevisionPenalty)
		}
	}
}

// silence returns placement.Ejection.Silence for a node.
func (t *peerStatsTable) silence(id perigee.NodeID, now time.Time) time.Duration {
	p := (*t.table.Load())[id]
	if p == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.circuitBreaker.Silence(now)
}

func (r *peerRevisionStats) decayedPenalty(now time.Time) time.Duration {
	if r.routingPenalty == 0 {
		return 0
	}
	left := r.routingPenalty >> min(62, max(0, now.Sub(r.penaltyAt)/penaltyHalfLife))
	if left < time.Millisecond {
		return 0
	}
	return left
}

func (r *peerRevisionStats) addPenalty(d time.Duration, now time.Time) {
	r.routingPenalty, r.penaltyAt = min(maxRoutingPenalty, r.decayedPenalty(now)+d), now
}

// getOrCreate returns the entry for a node, creating it if necessary. Creating an entry also removes those of
// nodes that are missing from the known map.
func (t *peerStatsTable) getOrCreate(id perigee.NodeID, known map[perigee.NodeID]*perigee.Peer) *peerStats {
	if p := (*t.table.Load())[id]; p != nil {
		return p
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := (*t.table.Load())[id]; p != nil {
		return p
	}
	table := maps.Clone(*t.table.Load())
	maps.DeleteFunc(table, func(id perigee.NodeID, _ *peerStats) bool { return known[id] == nil })
	p := &peerStats{revisions: map[perigee.RevisionID]*peerRevisionStats{}}
	table[id] = p
	t.table.Store(&table)
	return p
}

// revisionLocked returns the statistics of a revision. If the table is full, it evicts revisions with no requests in
// flight.
func (p *peerStats) revisionLocked(rev perigee.RevisionID) *peerRevisionStats {
	r := p.revisions[rev]
	if r == nil {
		if len(p.revisions) >= maxRevisionsPerPeer {
			maps.DeleteFunc(p.revisions, func(_ perigee.RevisionID, r *peerRevisionStats) bool { return r.loadLedger.Idle() })
		}
		r = &peerRevisionStats{}
		p.revisions[rev] = r
	}
	return r
}

// peerRequest tracks one request in a peer's statistics. It is not safe for concurrent use, and done must be called
// exactly once.
type peerRequest struct {
	peer              *peerStats
	rev               *peerRevisionStats
	startedAt         time.Time
	probesEjectedPeer bool // the request probes a node whose ejection has expired
	accepted          bool // guarded by peer.mu
}

// beginRequest starts tracking a request to a node. Unless force is set, it returns false if another request is
// already probing the node after an ejection.
func (t *peerStatsTable) beginRequest(id perigee.NodeID, rev perigee.RevisionID, known map[perigee.NodeID]*perigee.Peer, now time.Time, force bool) (peerRequest, bool) {
	p := t.getOrCreate(id, known)
	p.mu.Lock()
	defer p.mu.Unlock()
	trying, ok := p.circuitBreaker.Begin(now, force)
	if !ok {
		return peerRequest{}, false
	}
	tr := peerRequest{peer: p, rev: p.revisionLocked(rev), startedAt: now, probesEjectedPeer: trying}
	tr.rev.loadLedger.Sent()
	return tr, true
}

// markAccepted records that the node accepted the request, and its load at that time.
func (tr *peerRequest) markAccepted(l perigee.Load, now time.Time) {
	tr.peer.mu.Lock()
	defer tr.peer.mu.Unlock()
	if !tr.accepted {
		tr.accepted = true
		tr.rev.loadLedger.Accepted()
	}
	tr.rev.loadLedger.Reported(l, now)
	tr.peer.circuitBreaker.Lives()
}

// ensureAccepted is called when the response header arrives. It records the acceptance if that has not happened yet.
func (tr *peerRequest) ensureAccepted(l perigee.Load, now time.Time) {
	tr.peer.mu.Lock()
	accepted := tr.accepted
	tr.peer.mu.Unlock()
	if !accepted {
		tr.markAccepted(l, now)
	}
}

// recordLoad records the node's reported load. A zero Load is ignored.
func (tr *peerRequest) recordLoad(l perigee.Load, now time.Time) {
	tr.peer.mu.Lock()
	tr.rev.loadLedger.Reported(l, now)
	tr.peer.mu.Unlock()
}

// recordResponse records that the node responded, and clears its penalties.
func (tr *peerRequest) recordResponse() {
	tr.peer.mu.Lock()
	tr.peer.circuitBreaker.Lives()
	tr.rev.routingPenalty, tr.rev.revisionMissingUntil = 0, time.Time{}
	tr.peer.mu.Unlock()
}

// recordRejection records that the node rejected the request or could not be reached.
func (tr *peerRequest) recordRejection(e *perigee.HopError, now time.Time) {
	if e.Load != nil {
		tr.recordLoad(*e.Load, now)
	}
	p := tr.peer
	p.mu.Lock()
	defer p.mu.Unlock()
	switch e.Code {
	case perigee.RefusedUnreachable, perigee.RefusedSilent:
		p.circuitBreaker.Silent(tr.startedAt, now)
	case perigee.RefusedDraining:
		p.circuitBreaker.Leaves(now)
	case perigee.RefusedNotHere, perigee.RefusedNotAllowed:
		p.circuitBreaker.Lives()
		tr.rev.revisionMissingUntil = now.Add(missingRevisionPenaltyDuration)
	case perigee.RefusedOverloaded:
		p.circuitBreaker.Lives()
		if e.Load == nil {
			tr.rev.addPenalty(overloadPenalty, now)
		}
	case perigee.RefusedDeadline:
		p.circuitBreaker.Lives()
	}
}

// recordFailure records that the request failed after the node accepted it.
func (tr *peerRequest) recordFailure(now time.Time) {
	tr.peer.mu.Lock()
	tr.rev.addPenalty(lostRequestPenalty, now)
	tr.peer.mu.Unlock()
}

// done stops tracking the request.
func (tr *peerRequest) done() {
	tr.peer.mu.Lock()
	tr.rev.loadLedger.Ended(tr.accepted)
	if tr.probesEjectedPeer {
		tr.peer.circuitBreaker.Tried()
	}
	tr.peer.mu.Unlock()
}
