package gossip

import (
	"cmp"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// deployHistory is the causal graph of one function's pointer records. A pointer's parents are the pointers that its
// author replaced, and its Past lists their ancestors. If the only record is a removal, only heads is set.
type deployHistory struct {
	byID              map[perigee.Digest]*recordEntry
	effectivePointers map[perigee.Digest]bool
	replaced          map[perigee.Digest]bool // includes IDs of pointers that are not stored here
	danglingPointers  map[perigee.Digest]bool // pointers whose revision was collected or has not arrived
	heads             []*recordEntry          // effective, unreplaced pointers, with the winner last
	placementOnly     map[perigee.Digest]bool // effective pointers written by placement-only keys
	orderByID         map[perigee.Digest]recordOrder
}

// newDeployHistory builds the graph from a function's sorted pointers. hasEffect may query the history for earlier
// pointers. An ineffective pointer (unauthorized, or with a missing or invalid revision) replaces nothing itself. It
// still links its children to its parents, because an author who saw it also saw what it replaced.
//
// When heads are compared, a pointer from a placement-only key inherits the timestamp of its parents. Otherwise such a
// key could bring back old code by changing its placement.
func newDeployHistory(pointers, revisions []*recordEntry, hasEffect func(*deployHistory, *recordEntry) bool, placesOnly func(*recordEntry) bool) *deployHistory {
	h := &deployHistory{
		byID: make(map[perigee.Digest]*recordEntry, len(pointers)), effectivePointers: make(map[perigee.Digest]bool, len(pointers)), replaced: map[perigee.Digest]bool{},
		danglingPointers: map[perigee.Digest]bool{},
		placementOnly:    map[perigee.Digest]bool{}, orderByID: make(map[perigee.Digest]recordOrder, len(pointers)),
	}
	here := map[perigee.Digest]bool{{}: true} // a removal has the zero digest and needs no revision
	for _, e := range revisions {
		here[e.id] = true
	}
	for _, e := range pointers {
		h.byID[e.id] = e
		if !here[e.body.(*record.Pointer).Revision] {
			h.danglingPointers[e.id] = true
		}
		h.effectivePointers[e.id] = hasEffect(h, e)
		h.orderByID[e.id] = recordOrderOf(e)
		if h.effectivePointers[e.id] && placesOnly(e) {
			h.placementOnly[e.id] = true
			h.orderByID[e.id] = h.latestParentStamp(e)
		}
	}
	for _, e := range pointers {
		if h.effectivePointers[e.id] && !h.replaced[e.id] {
			h.markAncestors(e, h.replaced)
		}
	}
	for _, e := range pointers {
		if h.effectivePointers[e.id] && !h.replaced[e.id] {
			h.heads = append(h.heads, e)
		}
	}
	slices.SortFunc(h.heads, func(a, b *recordEntry) int {
		return cmp.Or(h.orderByID[a.id].compare(h.orderByID[b.id]), compareEntries(a, b))
	})
	return h
}

// latestParentStamp returns the latest ordering timestamp among e's parents.
func (h *deployHistory) latestParentStamp(e *recordEntry) (latest recordOrder) {
	for _, id := range e.rec.Parents {
		if at, ok := h.orderByID[id]; ok && latest.compare(at) < 0 {
			latest = at
		}
	}
	return latest
}

// effectivePointer returns the effective pointer with the given ID, or nil.
func (h *deployHistory) effectivePointer(id perigee.Digest) *recordEntry {
	if win := h.winningHead(); win != nil && win.id == id {
		return win
	}
	if !h.effectivePointers[id] {
		return nil
	}
	return h.byID[id]
}

// markAncestors marks all pointers that e replaces, directly or indirectly. It stops at marked pointers, so repeated
// calls visit each pointer only once.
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

// replacedIDs returns the IDs that a pointer lists as replaced, nearest first.
func replacedIDs(e *recordEntry) []perigee.Digest {
	return slices.Concat(e.rec.Parents, e.body.(*record.Pointer).Past)
}

// predecessors returns e's stored parents. If its only parent was collected, it returns the nearest stored ancestor,
// which claims the same routes. A pointer whose revision is missing is treated as collected.
func (h *deployHistory) predecessors(e *recordEntry) (list []*recordEntry) {
	for _, id := range e.rec.Parents {
		if p := h.byID[id]; p != nil && !h.danglingPointers[id] {
			list = append(list, p)
		}
	}
	if len(list) > 0 || len(e.rec.Parents) != 1 {
		return list
	}
	for _, id := range e.body.(*record.Pointer).Past {
		if p := h.byID[id]; p != nil && !h.danglingPointers[id] {
			return []*recordEntry{p}
		}
	}
	return nil
}

// ancestorIDs returns the ancestor IDs for a new pointer that replaces the heads. If there are more than
// record.MaxPast, it returns nil. The list then starts over, and the current heads are kept for the IDs they list.
func (h *deployHistory) ancestorIDs() (ids []perigee.Digest) {
	for _, e := range slices.Backward(h.heads) {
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

// effectiveAncestors returns the effective ancestors of e, newest first.
func (h *deployHistory) effectiveAncestors(e *recordEntry) []*recordEntry {
	marked := map[perigee.Digest]bool{}
	h.markAncestors(e, marked)
	var out []*recordEntry
	for id := range marked {
		if h.effectivePointers[id] {
			out = append(out, h.byID[id])
		}
	}
	slices.SortFunc(out, func(a, b *recordEntry) int { return compareEntries(b, a) })
	return out
}

// winningHead returns the latest head, breaking ties by record ID, or nil if no pointer is effective.
func (h *deployHistory) winningHead() *recordEntry {
	if len(h.heads) == 0 {
		return nil
	}
	return h.heads[len(h.heads)-1]
}

// routeClaimStart returns the start of the function's uninterrupted claim to a route: the oldest pointer connected to
// the winner by pointers for whose revisions the asks callback returns true. Dropping the route or removing the
// function resets the claim.
func (h *deployHistory) routeClaimStart(asks func(revision perigee.Digest) bool) recordOrder {
	oldest := h.winningHead()
	seen := map[perigee.Digest]bool{oldest.id: true}
	todo := []*recordEntry{oldest}
	for len(todo) > 0 {
		e := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if compareEntries(e, oldest) < 0 {
			oldest = e
		}
		for _, p := range h.predecessors(e) {
			if !seen[p.id] && h.effectivePointers[p.id] && asks(p.body.(*record.Pointer).Revision) {
				seen[p.id] = true
				todo = append(todo, p)
			}
		}
	}
	return recordOrderOf(oldest)
}
