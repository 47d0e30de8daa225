package edgeproxy

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// candidateSearch is the state that tryCandidates keeps between the attempts of one request.
type candidateSearch struct {
	demand         placement.Demand
	excluded       bool  // a node rejected the request under a hard placement rule
	awaitedReplica bool  // the request has already waited for a node to get the bundle
	lost           error // the function may have run, so this is reported rather than a later refusal
	metOutage      bool  // a node in demand.Tried was unreachable, but may return
	outage         outageWait
}

// noteFailure excludes a node from further attempts.
func (s *candidateSearch) noteFailure(node perigee.NodeID, err error) {
	if errors.Is(err, errNodeLost) {
		s.lost = err
	}
	if hop, ok := errors.AsType[*perigee.HopError](err); ok && hop.Code == perigee.RefusedNotAllowed {
		s.excluded = true
	}

	if s.demand.Tried == nil {
		s.demand.Tried = map[perigee.NodeID]bool{}
	}
	s.demand.Tried[node] = true
}

// findCandidates returns the nodes that may take the request, best first, or the reason why there is none.
func (v *requestState) findCandidates(demand *placement.Demand, now time.Time) ([]placement.Candidate, *placement.Refusal) {
	random := rand.Float64()
	if demand.Tried == nil && !demand.CallFree {
		buffer := v.candidateBuffer()
		if n := v.pickCachedCandidates(now, random, buffer); n > 0 {
			return buffer[:n], nil
		}
	}

	d := v.rank(demand, now, random)
	return d.Candidates, d.Refusal
}

// candidateBuffer returns space for the ranked nodes. Most requests need only the first few, which fit into the request's
// own array.
func (v *requestState) candidateBuffer() []placement.Candidate {
	nodes := min(len(v.view.Observed.Nodes), placement.MaxCandidates)
	if nodes <= len(v.candidateStorage) || !v.mayRunInAnyRegion() {
		return v.candidateStorage[:]
	}

	// chooseRegion may pick a node from the end of the ranking.
	return make([]placement.Candidate, nodes)
}

func (v *requestState) mayRunInAnyRegion() bool {
	return v.routeCost.Sequential() || v.routeCost.StaysAt() != "" || v.routeCost.TrialRegion() != ""
}

// awaitCandidates waits if a refusal may only be due to a stale View, a bundle in transit or a short outage. It reports
// whether the search should start over.
func (v *requestState) awaitCandidates(ctx context.Context, s *candidateSearch, refusal *placement.Refusal) bool {
	switch {
	case s.lost != nil:
		return false
	case s.excluded && v.awaitViewUpdate(ctx):
		s.excluded = false
	case refusal.Cause == placement.CauseNoCopy && !s.awaitedReplica && v.awaitReplica(ctx, s.demand):
		s.awaitedReplica = true
	default:
		return v.awaitUnreachable(ctx, s)
	}

	s.demand = v.placementInput()
	return true
}
