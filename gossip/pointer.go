package gossip

import (
	"cmp"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// deployHistory is the causal graph of one function's pointers, the signed records that deploy a revision or remove the
// function. A pointer's parents are the pointers that its author replaced, and its Past lists their ancestors. If the
// only record is a removal, only latestDeploys is set.
type deployHistory struct {
	byID                   map[perigee.Digest]*recordEntry
	validDeployIDs         map[perigee.Digest]bool
	replacedIDs            map[perigee.Digest]bool // superseded deployments, including those that this node does not store
	deploysMissingRevision map[perigee.Digest]bool // deployments whose revision was garbage-collected or has not arrived
	latestDeploys          []*recordEntry          // valid deployments that nothing has replaced (heads), with the one in effect last
	placementOnlyDeploys   map[perigee.Digest]bool // valid deployments written by keys that may only change placement
	orderByID              map[perigee.Digest]recordOrder
	good                   goodRevisions
}

// newDeployHistory builds the graph from a function's sorted pointers. hasEffect may query the history for earlier
// pointers. An ineffective pointer (unauthorized, or with a missing or invalid revision) replaces nothing itself. It
// still links its children to its parents, because an author who saw it also saw what it replaced.
//
// When heads are compared, a pointer from a placement-only key inherits the timestamp of its parents. Otherwise such a
// key could bring back old code by changing its placement.
func newDeployHistory(pointers, revisions []*recordEntry, hasEffect func(*deployHistory, *recordEntry) bool, placesOnly func(*recordEntry) bool) *deployHistory {
	h := &deployHistory{
		byID:                   make(map[perigee.Digest]*recordEntry, len(pointers)),
		validDeployIDs:         make(map[perigee.Digest]bool, len(pointers)),
		replacedIDs:            map[perigee.Digest]bool{},
		deploysMissingRevision: map[perigee.Digest]bool{},
		placementOnlyDeploys:   map[perigee.Digest]bool{},
		orderByID:              make(map[perigee.Digest]recordOrder, len(pointers)),
	}
	here := map[perigee.Digest]bool{{}: true} // a removal has the zero digest and needs no revision
	for _, e := range revisions {
		here[e.id] = true
	}
	for _, e := range pointers {
		h.byID[e.id] = e
		if !here[e.body.(*record.Pointer).Revision] {
			h.deploysMissingRevision[e.id] = true
		}
		h.validDeployIDs[e.id] = hasEffect(h, e)
		h.orderByID[e.id] = recordOrderOf(e)
		if h.validDeployIDs[e.id] && placesOnly(e) {
			h.placementOnlyDeploys[e.id] = true
			h.orderByID[e.id] = h.latestParentOrder(e)
		}
	}
	for _, e := range pointers {
		if h.validDeployIDs[e.id] && !h.replacedIDs[e.id] {
			h.markAncestors(e, h.replacedIDs)
		}
	}
	for _, e := range pointers {
		if h.validDeployIDs[e.id] && !h.replacedIDs[e.id] {
			h.latestDeploys = append(h.latestDeploys, e)
		}
	}
	slices.SortFunc(h.latestDeploys, func(a, b *recordEntry) int {
		return cmp.Or(h.orderByID[a.id].compare(h.orderByID[b.id]), compareEntries(a, b))
	})
	return h
}

// latestParentOrder returns the latest ordering timestamp among e's parents.
func (h *deployHistory) latestParentOrder(e *recordEntry) (latest recordOrder) {
	for _, id := range e.rec.Parents {
		if at, ok := h.orderByID[id]; ok && latest.compare(at) < 0 {
			latest = at
		}
	}
	return latest
}

// validDeploy returns the deployment record with the given ID, or nil if it is unknown or has no effect.
func (h *deployHistory) validDeploy(id perigee.Digest) *recordEntry {
	if win := h.winningDeploy(); win != nil && win.id == id {
		return win
	}
	if !h.validDeployIDs[id] {
		return nil
	}
	return h.byID[id]
}

// markAncestors marks all deployments that e replaces, directly or indirectly. It stops at marked ones, so repeated
// calls visit each deployment only once.
func (h *deployHistory) markAncestors(e *recordEntry, marked map[perigee.Digest]bool) {
	todo := replacedIDs(e)
	for len(todo) > 0 {
		id := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if marked[id] {
			continue
		}
		marked[id] = true
		if p := h.byID[id]; p != nil {
			todo = append(todo, replacedIDs(p)...)
		}
	}
}

// replacedIDs returns the IDs of the earlier deployments that a deployment record lists as replaced, nearest first.
func replacedIDs(e *recordEntry) []perigee.Digest {
	return slices.Concat(e.rec.Parents, e.body.(*record.Pointer).Past)
}

// predecessors returns the stored deployments that e directly replaced. If its only parent was garbage-collected, it
// returns the nearest stored ancestor, which claims the same routes. A deployment whose revision is missing is treated
// as collected.
func (h *deployHistory) predecessors(e *recordEntry) (list []*recordEntry) {
	for _, id := range e.rec.Parents {
		if p := h.byID[id]; p != nil && !h.deploysMissingRevision[id] {
			list = append(list, p)
		}
	}
	if len(list) > 0 || len(e.rec.Parents) != 1 {
		return list
	}
	for _, id := range e.body.(*record.Pointer).Past {
		if p := h.byID[id]; p != nil && !h.deploysMissingRevision[id] {
			return []*recordEntry{p}
		}
	}
	return nil
}

// ancestorIDs returns the IDs of earlier deployments that the next deployment record should list in its Past. If there
// are more than record.MaxPast, it returns nil. The list then starts over, and the current latest deployments are kept
// for the IDs they list.
func (h *deployHistory) ancestorIDs() (ids []perigee.Digest) {
	for _, e := range slices.Backward(h.latestDeploys) {
		for _, id := range replacedIDs(e) {
			if !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
			if len(ids) > record.MaxPast {
				return nil
			}
		}
	}
	return ids
}

// effectiveAncestors returns the valid deployments that e replaces, directly or indirectly, newest first.
func (h *deployHistory) effectiveAncestors(e *recordEntry) []*recordEntry {
	marked := map[perigee.Digest]bool{}
	h.markAncestors(e, marked)
	var out []*recordEntry
	for id := range marked {
		if h.validDeployIDs[id] {
			out = append(out, h.byID[id])
		}
	}
	slices.SortFunc(out, func(a, b *recordEntry) int { return compareEntries(b, a) })
	return out
}

// winningDeploy returns the newest of the unreplaced deployments, breaking ties by record ID, or nil if none is valid.
func (h *deployHistory) winningDeploy() *recordEntry {
	if len(h.latestDeploys) == 0 {
		return nil
	}
	return h.latestDeploys[len(h.latestDeploys)-1]
}

// routeClaimedSince returns since when the function has claimed a route without interruption. It walks back from the
// live deployment for as long as asks reports that the deployed revision has the route. Dropping the route or removing
// the function resets the claim.
func (h *deployHistory) routeClaimedSince(asks func(revision perigee.Digest) bool) recordOrder {
	oldest := h.winningDeploy()
	seen := map[perigee.Digest]bool{oldest.id: true}
	todo := []*recordEntry{oldest}
	for len(todo) > 0 {
		e := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if compareEntries(e, oldest) < 0 {
			oldest = e
		}
		for _, p := range h.predecessors(e) {
			if !seen[p.id] && h.validDeployIDs[p.id] && asks(p.body.(*record.Pointer).Revision) {
				seen[p.id] = true
				todo = append(todo, p)
			}
		}
	}
	return recordOrderOf(oldest)
}
