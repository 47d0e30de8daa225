package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// A server or a container with one instance (manifest.HasOneInstance) may keep sessions in its memory, so all gateways must
// choose the same node. The choice therefore depends only on the View, and not on what a gateway has measured. It is no lock:
// gateways with different Views, or one that cannot reach the node, start a second instance.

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

// How soon a node can serve such a function, best first.
const (
	instanceRunning = iota
	imageStored
	imageMissing
)

func instanceReadiness(p *perigee.Peer, id perigee.RevisionID) int {
	_, known := p.Canaries[id] // a node that has just restarted names its revisions only there
	switch {
	case p.Revisions[id] == perigee.Warm && p.Stopped[id] == 0:
		return instanceRunning
	case p.Revisions[id] > perigee.Absent || (known && p.Canaries[id] != perigee.Untried):
		return imageStored
	}
	return imageMissing
}

// InstanceNode returns the node that should run a function's one instance, or "" if none may. rollout may be nil.
func InstanceNode(fn *perigee.Function, v *perigee.View, rollout *Rollout) perigee.NodeID {
	r := newRouteRequest(&Demand{Function: fn, Rollout: rollout}, v, nil)
	if node, _ := r.instanceNode(); node.peer != nil {
		return node.peer.ID
	}
	return ""
}

// instanceNode returns the only candidate for a function with one instance. usable is false if it cannot get the code.
func (r *routeRequest) instanceNode() (_ candidateNode, usable bool) {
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

	draft := NewPlanner(r.view).draftPlan(r.Function, &draftBuffers{})
	compare := r.containerOrder
	if manifest.IsServer(&r.Function.Live.Manifest) {
		compare = r.serverOrder
	}
	order := compare(draft)
	best := slices.MinFunc(nodes, func(a, b *perigee.Peer) int { return cmp.Or(order(a, b), cmp.Compare(a.ID, b.ID)) })

	rev := r.functionOn(best).Live
	return r.newCandidateNode(best, rev, best.Revisions[rev.ID]), r.readiness(best) != imageMissing || counts.remainingTriesWithoutBundle() > 0
}

func (r *routeRequest) readiness(p *perigee.Peer) int {
	return instanceReadiness(p, r.functionOn(p).Live.ID)
}

// containerOrder lets a running instance keep its clients until the planned one runs too.
func (r *routeRequest) containerOrder(draft *planDraft) func(a, b *perigee.Peer) int {
	plan := draft.toPlan()
	role := func(p *perigee.Peer) int {
		switch {
		case plan.Warm[p.ID]:
			return 0
		case slices.Contains(plan.Replicas, p.ID):
			return 1
		}
		return 2
	}
	return func(a, b *perigee.Peer) int {
		return cmp.Or(cmp.Compare(r.readiness(a), r.readiness(b)), cmp.Compare(role(a), role(b)))
	}
}

// serverOrder leaves a running instance where it is, unless a deploy replaces it or the policy asks for another node that is
// ready. A new instance starts at the function's primary if it can.
func (r *routeRequest) serverOrder(draft *planDraft) func(a, b *perigee.Peer) int {
	preference := map[perigee.NodeID]uint64{}
	for i := range draft.nodes {
		preference[draft.nodes[i].ID] = draft.sortKey(&draft.nodes[i])
	}
	var primary perigee.NodeID
	if claims := r.view.Desired.Primaries[r.Function.Name]; len(claims) > 0 && r.Function.Live.Manifest.KeepsState() {
		primary = claims[0].Node
	}

	isLive := func(p *perigee.Peer) bool { return r.functionOn(p).Live.ID == r.Function.Live.ID }
	isLoaded := func(p *perigee.Peer) bool { return p.Revisions[r.functionOn(p).Live.ID] == perigee.Warm }
	position := func(p *perigee.Peer) uint { // among the replicas; the -1 of other nodes wraps around
		return uint(slices.IndexFunc(draft.replicas, func(s *replica) bool { return s.ID == p.ID }))
	}
	return func(a, b *perigee.Peer) int {
		_, aIsPlannable := preference[a.ID]
		_, bIsPlannable := preference[b.ID]
		return cmp.Or(
			trueFirst(r.readiness(a) != imageMissing, r.readiness(b) != imageMissing),
			trueFirst(isLive(a), isLive(b)),
			trueFirst(isLoaded(a), isLoaded(b)),
			trueFirst(aIsPlannable, bIsPlannable),
			cmp.Compare(preference[a.ID], preference[b.ID]),
			cmp.Compare(r.readiness(a), r.readiness(b)),
			trueFirst(a.ID == primary, b.ID == primary),
			cmp.Compare(position(a), position(b)),
		)
	}
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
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
