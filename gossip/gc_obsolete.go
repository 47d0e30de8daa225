package gossip

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// A record is obsolete if the other records guarantee that it can never affect the state again. It is then removed from
// the set and not accepted again. The decision depends only on the set, not on a clock, a member list or consensus. For
// record sets A and B, where C(A) is A after garbage collection:
//
//   - C(A) reduces to the same state as A, except that old revisions are no longer listed.
//   - C(A) replaces every pointer that A replaces.
//   - C(C(A) ∪ B) = C(A ∪ B) if B is some node's set, so nodes converge no matter when they collect.
//
// A node may therefore be offline for any length of time. Its peers recognize its replaced records by the IDs listed in
// newer records, and accept its other records however old they are. These guarantees assume the same authorization
// records, which are never collected. While one of those is replicating, nodes may collect differently; they converge
// once all have it.

// maxGCHeads limits how many of the latest heads have their ancestry examined. Each costs a walk of the whole history,
// and a user with deploy permission could create thousands.
const maxGCHeads = 16

// obsoleteRecords returns a function's obsolete pointers and the revisions that only they refer to.
//
// A replaced pointer is kept if:
//   - it is the latest pointer to one of the last keep revisions that one of maxGCHeads heads replaced since a removal;
//   - it is the only one that lists some other pointer as replaced, which is needed if that pointer reappears;
//   - it changes the routes or merges two branches, because such pointers determine the age of route claims;
//   - it is a removal that no other removal replaced; or
//   - it is the parent of a placement-only key's pointer, and so proves that the code did not change.
//
// Pointers before a removal matter only for the IDs they list. Collection is idempotent, because every ID listed by a
// collected pointer is also listed by a remaining one.
func (h *deployHistory) obsoleteRecords(keep int, revisions []*recordEntry, known map[perigee.Digest]*recordEntry) (gone []*recordEntry) {
	c := historyGC{deployHistory: h, effectiveRevisions: known, removed: map[perigee.Digest]bool{}, pinned: map[perigee.Digest]bool{}}
	list, floor := c.markReachable(), c.lastRemoval()
	if len(list) == len(h.heads) && floor.hlc == 0 {
		return nil // nothing is replaced or removed
	}
	last := map[perigee.Digest]bool{}
	for _, head := range h.heads[max(0, len(h.heads)-maxGCHeads):] {
		served := c.pastDeployments(head)
		for _, e := range served[:min(keep, len(served))] {
			last[e.id] = true
		}
		if len(served) >= keep && floor.before(served[keep-1]) {
			floor = recordOrderOf(served[keep-1])
		}
	}
	named, wanted, basis := map[perigee.Digest]bool{}, map[perigee.Digest]bool{}, map[perigee.Digest]bool{}
	for _, e := range list {
		covered := true
		for _, id := range replacedIDs(e) {
			covered = covered && named[id]
			named[id] = true
		}
		removed := c.removed[e.id]
		switch {
		case !h.replaced[e.id] || last[e.id] || basis[e.id]:
		case h.effectivePointers[e.id] && !removed && e.body.(*record.Pointer).Revision.IsZero():
		case covered && (removed || c.hasSameRoutesAsParent(e)):
			gone = append(gone, e)
			continue
		}
		if h.placementOnly[e.id] {
			for _, id := range e.rec.Parents {
				basis[id] = true
			}
		}
		if !removed {
			wanted[e.body.(*record.Pointer).Revision] = true
		}
	}
	for _, e := range h.byID {
		if !h.replaced[e.id] {
			wanted[e.body.(*record.Pointer).Revision] = true
		}
	}
	for _, e := range revisions {
		if !wanted[e.id] && e.before(floor) { // a newer revision's pointer may still be replicating
			gone = append(gone, e)
		}
	}
	return gone
}

// historyGC holds the working state for garbage-collecting one function's history.
type historyGC struct {
	*deployHistory
	effectiveRevisions map[perigee.Digest]*recordEntry
	removed            map[perigee.Digest]bool // pointers reachable from the heads only through a removal
	pinned             map[perigee.Digest]bool // pointers needed to keep another pointer's ancestry connected
}

// markReachable fills in c.removed and c.pinned, and returns the heads and their ancestors, newest first.
func (c *historyGC) markReachable() (list []*recordEntry) {
	for id, e := range c.byID {
		if !c.replaced[id] && !c.effectivePointers[id] {
			continue // neither a head nor an ancestor of one
		}
		list = append(list, e)
		c.removed[id] = true
		c.pinAncestors(e)
	}
	for todo := slices.Clone(c.heads); len(todo) > 0; {
		e := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if c.removed[e.id] {
			delete(c.removed, e.id)
			if !c.effectivePointers[e.id] || !e.body.(*record.Pointer).Revision.IsZero() {
				todo = append(todo, c.allPredecessors(e)...)
			}
		}
	}
	slices.SortFunc(list, func(a, b *recordEntry) int { return compareEntries(b, a) })
	return list
}

// allPredecessors returns the predecessors of e, including parents whose revision is missing.
func (c *historyGC) allPredecessors(e *recordEntry) []*recordEntry {
	list := c.predecessors(e)
	for _, id := range e.rec.Parents {
		if c.danglingPointers[id] {
			list = append(list, c.byID[id])
		}
	}
	return list
}

// pinAncestors marks the predecessors that must be kept to preserve e's ancestry: all parents of a merge, and any
// predecessor whose own parent is not listed in e's Past.
func (c *historyGC) pinAncestors(e *recordEntry) {
	if len(e.rec.Parents) > 1 {
		for _, id := range e.rec.Parents {
			c.pinned[id] = true
		}
		return
	}
	for _, p := range c.predecessors(e) {
		for _, id := range p.rec.Parents {
			if !slices.Contains(e.body.(*record.Pointer).Past, id) {
				c.pinned[p.id] = true
			}
		}
	}
}

// pastDeployments returns the latest pointer to each revision that head replaced since the last removal, newest first.
func (c *historyGC) pastDeployments(head *recordEntry) (list []*recordEntry) {
	seen := map[perigee.Digest]bool{head.body.(*record.Pointer).Revision: true}
	for _, e := range c.effectiveAncestors(head) {
		if rev := e.body.(*record.Pointer).Revision; !c.removed[e.id] && !seen[rev] {
			seen[rev] = true
			list = append(list, e)
		}
	}
	return list
}

// lastRemoval returns the position of the latest effective removal.
func (c *historyGC) lastRemoval() (floor recordOrder) {
	for id, e := range c.byID {
		if c.effectivePointers[id] && e.body.(*record.Pointer).Revision.IsZero() && floor.before(e) {
			floor = recordOrderOf(e)
		}
	}
	return floor
}

// hasSameRoutesAsParent reports whether e is unpinned, has a single parent, and claims the same routes as its
// predecessor.
func (c *historyGC) hasSameRoutesAsParent(e *recordEntry) bool {
	before := c.predecessors(e)
	return len(e.rec.Parents) == 1 && !c.pinned[e.id] && len(before) == 1 &&
		slices.Equal(c.routes(e), c.routes(before[0])) && c.routes(e) != nil
}

// routes returns the routes that a pointer claims, or nil if it is ineffective or removed.
func (c *historyGC) routes(e *recordEntry) []perigee.Route {
	rev := c.effectiveRevisions[e.body.(*record.Pointer).Revision]
	if rev == nil || !c.effectivePointers[e.id] || c.removed[e.id] {
		return nil
	}
	return rev.revision.Manifest.FullRoutes("")
}

// obsoleteSecrets returns the secret records that were overwritten.
func obsoleteSecrets(list []*recordEntry, auth *authState) []*recordEntry {
	return supersededEntries(list, auth, func(e *recordEntry) string { return e.body.(*record.Secret).Name })
}

// obsoleteSharedRecords returns the superseded records outside the deployment histories: regions, TLS records, purges
// and Home records.
func obsoleteSharedRecords(s *recordSet, auth *authState) []*recordEntry {
	gone := supersededEntries(s.regions, auth, func(e *recordEntry) perigee.Region { return e.body.(*record.Region).Info.Code })
	for _, list := range s.tlsRecords {
		gone = append(gone, supersededEntries(list, auth, func(*recordEntry) struct{} { return struct{}{} })...)
	}
	for _, list := range s.purges {
		gone = append(gone, obsoletePurges(list, s.maxPurges, auth)...)
	}
	for _, list := range s.primaryClaims {
		gone = append(gone, supersededEntries(list, auth, func(e *recordEntry) perigee.NodeID { return e.signer.ID })...)
	}
	return gone
}

// obsoletePurges returns the purges that were repeated later or exceed the retention count.
func obsoletePurges(list []*recordEntry, lately int, auth *authState) []*recordEntry {
	gone := supersededEntries(list, auth, func(e *recordEntry) perigee.PurgeMatch { return e.body.(*record.Purge).PurgeMatch })
	for _, e := range slices.Backward(excludeEntries(list, gone)) {
		switch {
		case lately == 0:
			gone = append(gone, e)
		case auth.checkAuthorized(e) == nil:
			lately--
		}
	}
	return gone
}

// supersededEntries returns the entries of a sorted list that are followed by an effective entry with the same key.
func supersededEntries[K comparable](list []*recordEntry, auth *authState, key func(*recordEntry) K) (gone []*recordEntry) {
	if len(list) < 2 {
		return nil
	}
	latest := map[K]bool{}
	for _, e := range slices.Backward(list) {
		switch k := key(e); {
		case latest[k]:
			gone = append(gone, e)
		case auth.checkAuthorized(e) == nil:
			latest[k] = true
		}
	}
	return gone
}

// excludeEntries returns a copy of list that omits the entries in gone.
func excludeEntries(list, gone []*recordEntry) []*recordEntry {
	drop := make(map[*recordEntry]bool, len(gone))
	for _, e := range gone {
		drop[e] = true
	}
	return dropFrom(list, drop)
}
