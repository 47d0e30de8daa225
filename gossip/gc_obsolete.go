package gossip

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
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

// maxHeadsExaminedByGC limits how many concurrent latest deployments (heads) have their ancestry examined. Each costs a
// walk of the whole history, and a user with deploy permission could create thousands.
const maxHeadsExaminedByGC = 16

// obsoleteRecords returns a function's obsolete pointers and the revisions that only they refer to.
//
// A replaced pointer is kept if:
//   - it is the latest pointer to one of the last keep revisions that one of maxHeadsExaminedByGC heads replaced since
//     a removal;
//   - it is the latest such pointer to a good revision, however old;
//   - it is the only one that lists some other pointer as replaced, which is needed if that pointer reappears;
//   - it changes the routes or merges two branches, because such pointers determine the age of route claims;
//   - it is a removal that no other removal replaced; or
//   - it is the parent of a placement-only key's pointer, and so proves that the code did not change.
//
// Pointers before a removal matter only for the IDs they list. Collection is idempotent, because every ID listed by a
// collected pointer is also listed by a remaining one.
func (h *deployHistory) obsoleteRecords(keep int, revisions []*recordEntry, known map[perigee.Digest]*recordEntry) (gone []*recordEntry) {
	c := historyGC{
		deployHistory:      h,
		effectiveRevisions: known,
		precedesRemoval:    map[perigee.Digest]bool{},
		neededForAncestry:  map[perigee.Digest]bool{},
	}
	list, floor := c.markReachable(), c.lastFunctionRemoval()
	if len(list) == len(h.latestDeploys) && floor.hlc == 0 {
		return nil // with no superseded deployment and no removal, there is nothing to collect
	}

	last, floor := c.retainedDeploys(keep, floor)

	// The list is newest first, so each pointer is judged after those that replaced it.
	named := map[perigee.Digest]bool{}  // pointers that a newer one lists as replaced
	basis := map[perigee.Digest]bool{}  // parents of the remaining placement-only pointers
	wanted := map[perigee.Digest]bool{} // revisions that the remaining pointers need
	for _, e := range list {
		covered := true
		for _, id := range replacedIDs(e) {
			covered = covered && named[id]
			named[id] = true
		}

		removed := c.precedesRemoval[e.id]
		switch {
		case !h.replacedIDs[e.id] || last[e.id] || basis[e.id]:
		case h.validDeployIDs[e.id] && !removed && e.body.(*record.Pointer).Revision.IsZero(): // a removal that no other replaced
		case covered && (removed || c.hasSameRoutesAsParent(e)):
			gone = append(gone, e)
			continue
		}

		if h.placementOnlyDeploys[e.id] {
			for _, id := range e.rec.Parents {
				basis[id] = true
			}
		}
		if !removed {
			wanted[e.body.(*record.Pointer).Revision] = true
		}
	}

	// The list omits invalid pointers that nothing has replaced. They are not collected, so their revisions stay too.
	for _, e := range h.byID {
		if !h.replacedIDs[e.id] {
			wanted[e.body.(*record.Pointer).Revision] = true
		}
	}
	for _, e := range revisions {
		if !wanted[e.id] && e.before(floor) { // a newer revision is kept, because the record that deploys it may still be replicating
			gone = append(gone, e)
		}
	}
	return gone
}

// retainedDeploys returns the pointers to each head's last keep revisions and to its good ones. If a head has that many,
// it raises floor to the oldest of them. Only revisions before floor may be collected.
func (c *historyGC) retainedDeploys(keep int, floor recordOrder) (map[perigee.Digest]bool, recordOrder) {
	h := c.deployHistory
	last := map[perigee.Digest]bool{}
	for _, head := range h.latestDeploys[max(0, len(h.latestDeploys)-maxHeadsExaminedByGC):] {
		served := c.pastDeployments(head)
		for i, e := range served {
			if i < keep || h.good.has(e.body.(*record.Pointer).Revision) {
				last[e.id] = true
			}
		}
		if len(served) >= keep && floor.before(served[keep-1]) {
			floor = recordOrderOf(served[keep-1])
		}
	}
	return last, floor
}

// historyGC holds the working state for garbage-collecting one function's history.
type historyGC struct {
	*deployHistory
	effectiveRevisions map[perigee.Digest]*recordEntry
	precedesRemoval    map[perigee.Digest]bool // deployments made before the function was removed
	neededForAncestry  map[perigee.Digest]bool // deployments that connect another deployment to its ancestors
}

// markReachable fills in c.precedesRemoval and c.neededForAncestry, and returns the latest deployments and their
// ancestors, newest first.
func (c *historyGC) markReachable() (list []*recordEntry) {
	for id, e := range c.byID {
		if !c.replacedIDs[id] && !c.validDeployIDs[id] {
			continue // neither a latest deployment nor an ancestor of one
		}
		list = append(list, e)
		c.precedesRemoval[id] = true
		c.retainAncestors(e)
	}
	for todo := slices.Clone(c.latestDeploys); len(todo) > 0; {
		e := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if c.precedesRemoval[e.id] {
			delete(c.precedesRemoval, e.id)
			if !c.validDeployIDs[e.id] || !e.body.(*record.Pointer).Revision.IsZero() {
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
		if c.deploysMissingRevision[id] {
			list = append(list, c.byID[id])
		}
	}
	return list
}

// retainAncestors marks the predecessors that must be kept to preserve e's ancestry: all parents of a merge, and any
// predecessor whose own parent is not listed in e's Past.
func (c *historyGC) retainAncestors(e *recordEntry) {
	if len(e.rec.Parents) > 1 {
		for _, id := range e.rec.Parents {
			c.neededForAncestry[id] = true
		}
		return
	}
	for _, p := range c.predecessors(e) {
		for _, id := range p.rec.Parents {
			if !slices.Contains(e.body.(*record.Pointer).Past, id) {
				c.neededForAncestry[p.id] = true
			}
		}
	}
}

// pastDeployments returns, for each revision that was live before head, its most recent deployment record, newest
// first. It stops at the last removal of the function.
func (c *historyGC) pastDeployments(head *recordEntry) (list []*recordEntry) {
	seen := map[perigee.Digest]bool{head.body.(*record.Pointer).Revision: true}
	for _, e := range c.effectiveAncestors(head) {
		if rev := e.body.(*record.Pointer).Revision; !c.precedesRemoval[e.id] && !seen[rev] {
			seen[rev] = true
			list = append(list, e)
		}
	}
	return list
}

// lastFunctionRemoval returns the timestamp and ID of the latest valid record that removed the function.
func (c *historyGC) lastFunctionRemoval() (floor recordOrder) {
	for id, e := range c.byID {
		if c.validDeployIDs[id] && e.body.(*record.Pointer).Revision.IsZero() && floor.before(e) {
			floor = recordOrderOf(e)
		}
	}
	return floor
}

// hasSameRoutesAsParent reports whether deployment e has a single parent and claims the same routes as its predecessor.
// It returns false if another deployment needs e to reach its ancestors.
func (c *historyGC) hasSameRoutesAsParent(e *recordEntry) bool {
	before := c.predecessors(e)
	linear := len(e.rec.Parents) == 1 && !c.neededForAncestry[e.id] && len(before) == 1
	return linear && slices.Equal(c.claimedRoutes(e), c.claimedRoutes(before[0])) && c.claimedRoutes(e) != nil
}

// claimedRoutes returns the routes that a deployment claims, or nil if the deployment is invalid or the function was
// removed afterwards.
func (c *historyGC) claimedRoutes(e *recordEntry) []perigee.Route {
	rev := c.effectiveRevisions[e.body.(*record.Pointer).Revision]
	if rev == nil || !c.validDeployIDs[e.id] || c.precedesRemoval[e.id] {
		return nil
	}
	return rev.revision.Manifest.FullRoutes("")
}

// obsoleteSecrets returns the secret records that were overwritten.
func obsoleteSecrets(list []*recordEntry, auth *authState) []*recordEntry {
	return supersededEntries(list, auth, func(e *recordEntry) string { return e.body.(*record.Secret).Name })
}

// obsoleteSharedRecords returns the superseded records outside the deployment histories: regions, TLS records, cache
// purges, backup settings and claims to be a storage primary.
func obsoleteSharedRecords(s *recordSet, auth *authState) []*recordEntry {
	gone := supersededEntries(s.regions, auth, func(e *recordEntry) perigee.Region { return e.body.(*record.Region).Info.Code })
	gone = append(gone, supersededEntries(s.backups, auth, func(e *recordEntry) string { return e.body.(*record.Backup).Service })...)
	for _, list := range s.tlsRecords {
		gone = append(gone, supersededEntries(list, auth, func(*recordEntry) struct{} { return struct{}{} })...)
	}
	for _, list := range s.cachePurges {
		gone = append(gone, obsoletePurges(list, s.maxCachePurges, auth)...)
	}
	for _, list := range s.storagePrimaryClaims {
		gone = append(gone, obsoleteClaims(list, auth)...)
	}
	return gone
}

// obsoletePurges returns the cache purge records that were repeated later or exceed the retention count.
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

// supersededEntries returns the entries of a sorted list that are overwritten by a later authorized entry with the same
// key.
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
