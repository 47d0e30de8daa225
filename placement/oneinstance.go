package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// A container with one instance (defaults.HasOneInstance) may keep sessions in its memory, so all gateways must choose the
// same node. The choice therefore depends only on the View, and not on what a gateway has measured. It is no lock: gateways
// with different Views, or one that cannot reach the node, start a second instance.

// successionKey replaces the counts of replicas in sortKey. The standby is then the node that the plan would choose without the
// serving one, so a failure moves the instance only once.
func (d *planDraft) successionKey(s *eligibleNode) uint64 {
	if len(d.requirements) > 0 && !d.requirements[0].matches(s) {
		return 1 << 62
	}
	return 0
}

// warmOneReplica leaves one replica warm: the one that placement.warm asks for, or else the first.
func (d *planDraft) warmOneReplica() {
	if len(d.replicas) > 0 && !slices.ContainsFunc(d.replicas, func(r *replica) bool { return r.warm }) {
		d.replicas[0].warm = true
	}
}

// How soon a node can serve a container, best first.
const (
	instanceRunning = iota
	imageStored
	imageMissing
)

func instanceReadiness(p *perigee.Peer, id perigee.RevisionID) int {
	_, known := p.Trials[id] // a node that has just restarted names its revisions only there
	switch {
	case p.Revisions[id] == perigee.Warm && p.Stopped[id] == 0:
		return instanceRunning
	case p.Revisions[id] > perigee.Absent || (known && p.Trials[id] != perigee.Untried):
		return imageStored
	}
	return imageMissing
}

// instanceNode returns the only candidate for a container with one instance. A running instance keeps its clients until the
// planned one runs too.
func (r *routeRequest) instanceNode() (_ candidateNode, found bool) {
	plan := NewPlanner(r.view).draftPlan(r.Function, &draftBuffers{}).toPlan()
	role := func(p *perigee.Peer) int {
		switch {
		case plan.Warm[p.ID]:
			return 0
		case slices.Contains(plan.Holders, p.ID):
			return 1
		}
		return 2
	}
	readiness := func(p *perigee.Peer) int { return instanceReadiness(p, r.functionOn(p).Live.ID) }
	var nodes []*perigee.Peer
	var counts eligibilityCounts
	for _, p := range r.view.Observed.Nodes {
		fn := r.functionOn(p)
		if fn != nil && counts.count(r.eligibilityOf(p), p.Revisions[fn.Live.ID]) == nodeEligible {
			nodes = append(nodes, p)
		}
	}
	if len(nodes) == 0 {
		return candidateNode{}, false
	}
	best := slices.MinFunc(nodes, func(a, b *perigee.Peer) int {
		return cmp.Or(cmp.Compare(readiness(a), readiness(b)), cmp.Compare(role(a), role(b)), cmp.Compare(a.ID, b.ID))
	})
	rev := r.functionOn(best).Live
	return r.newCandidateNode(best, rev, best.Revisions[rev.ID]), readiness(best) != imageMissing || counts.remainingTriesWithoutBundle() > 0
}

func (r *routeRequest) routeToInstance(facts func(perigee.NodeID) Fact, now time.Time) Decision {
	node, found := r.instanceNode()
	if !found {
		return Decision{Refusal: r.explainRefusal(facts)}
	}
	fact, options, out := facts(node.peer.ID), make([]rankedNode, 1), make([]Candidate, 1)
	node.computeScore(&fact, now, &options[0])
	r.selectCandidates(options, false, 0, out)
	return Decision{Candidates: out}
}
