package group

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Once a function is gone and its stores and further cells are dropped, its cell 0 is deleted in three steps:
//
//  1. The primary commits store.CloseOp. That fails if a write has come first, and makes every later write fail, so no View,
//     however outdated, can lose data.
//  2. Any leader of the closed group publishes a marker: a Primary record with ClosedAt, which replaces the group's claims.
//  3. Each node deletes the replica that a marker names, whenever it learns of that marker. It only sets older groups aside.
//
// The next function with that name gets a later generation; see reuse.go.

const (
	// closeDelay is how long a group must be unused before it closes. A preview is often removed and deployed again at once.
	closeDelay = 10 * time.Second
	// closesPerPass spreads out the deletion of the groups that an earlier release has left.
	closesPerPass = 16
)

// closeUnusedGroups starts step 1 for the groups that have been unused for closeDelay.
func (r *reconciler) closeUnusedGroups(v *perigee.View, st *Storage, now time.Time) {
	unusedSince, started := map[*replica.Group]time.Time{}, 0
	for _, g := range st.Replicas.Running() {
		if !r.mayClose(v, g) {
			continue
		}

		since, known := r.unusedSince[g]
		if !known {
			since = now
		}
		unusedSince[g] = since
		if now.Sub(since) < closeDelay || started == closesPerPass {
			continue
		}

		started++
		r.jobs.start("close", g.Name(), func(ctx context.Context) {
			if err := r.closeGroup(ctx, g); err != nil && ctx.Err() == nil && !errors.Is(err, replica.ErrNotLeader) {
				r.log.Warn("cannot delete the empty state of a removed function; retrying", "function", g.Name(), "err", err)
			}
		})
	}
	r.unusedSince = unusedSince
}

// mayClose reports whether a group is unused, and this node is the one to close it.
func (s *Service) mayClose(v *perigee.View, g *replica.Group) bool {
	key := KeyOf(g)
	if key.Cell != 0 || v.Desired.Functions[key.Function] != nil || s.reservations.has(key.Function) {
		return false
	}
	if !s.MayExpire(v) || s.legacy.Pending() {
		return false
	}

	h, status := key.LatestPrimary(v), g.Status()
	if h == nil || IDOf(h) != status.Group {
		return false
	}
	isPrimary := status.IsLeader && h.Node == s.cfg.Self.ID
	if !isPrimary && !isLastMember(v, h, status, s.cfg.Self.ID) {
		return false
	}

	// No majority confirms what a sole voter commits. An unreachable node may have a rival with data; see rival.go.
	if status.Voters() == 1 && !reachesAllNodes(v) {
		return false
	}
	return isEmpty(g)
}

// isLastMember reports whether the nodes of all other members were removed. The group of a removed function gets no new ones.
func isLastMember(v *perigee.View, h *perigee.Primary, status replica.Status, self perigee.NodeID) bool {
	remains := func(m replica.Member) bool { return m.Node != self && !v.Desired.Revoked[m.Node] }
	return len(status.Members) > 1 && namesOnlyMembers(h, status) && !slices.ContainsFunc(status.Members, remains)
}

func reachesAllNodes(v *perigee.View) bool {
	for id, p := range v.Observed.Nodes {
		if p.State != perigee.NodeAlive && !v.Desired.Revoked[id] {
			return false
		}
	}
	return true
}

// isEmpty predicts whether store.CloseOp would succeed, without waking the group.
func isEmpty(g *replica.Group) bool {
	if settings := g.Status().Settings; len(settings.Cells.All()) > 0 || settings.Restore.Pending {
		return false
	}

	c, err := g.Summary()
	return err == nil && len(c.Buckets)+len(c.Databases)+len(c.BlobStores)+len(c.Namespaces) == 0
}

// closeGroup is step 1. The last member of a group promotes itself instead, and a later pass closes the new group.
func (s *Service) closeGroup(ctx context.Context, g *replica.Group) error {
	v, key := s.cfg.View(), KeyOf(g)
	if h := key.LatestPrimary(v); h != nil && !g.Status().IsLeader && isLastMember(v, h, g.Status(), s.cfg.Self.ID) {
		return s.Promote(ctx, key, false)
	}

	if !s.reservations.beginClosing(key.Function) {
		return nil
	}
	defer s.reservations.endClosing(key.Function)

	return Propose(ctx, g, store.CloseOp())
}

// startMarking is step 2.
func (s *Service) startMarking(key Key, status replica.Status) {
	marker := perigee.Primary{Number: (status.Group+1)<<raftTermBits - 1, ClosedAt: status.Settings.ClosedAt}

	// A node that was down may still have cells, and the records that tell it to delete them are about to be replaced.
	if below := max(deletedBelow(status.Settings.Cells), cellsDeletedBelow(s.cfg.View(), key.Function)); below > 0 {
		marker.Cells = &perigee.CellRegistry{DeletedBelow: below << raftTermBits}
	}

	s.jobs.start("mark", key.Function, func(ctx context.Context) {
		if err := s.cfg.ClaimCell(ctx, perigee.CellKey(key), marker); err != nil && ctx.Err() == nil {
			s.log.Warn("cannot announce the deletion of a removed function's state; retrying", "function", key.Function, "err", err)
		}
	})
}

// IsGone reports whether a function's groups were deleted, and its name has not been used since.
func (key Key) IsGone(v *perigee.View) bool {
	return lastDeletedGroup(v, key.Function) != 0 && LatestPrimary(v, key.Function) == nil && v.Desired.Functions[key.Function] == nil
}

// closedAt returns the log index at which the Raft group with an ID has closed, or 0 if no marker names it.
func (key Key) closedAt(v *perigee.View, group uint64) uint64 {
	for _, marker := range v.Desired.DeletedGroups[key.Function] {
		if key.Cell == 0 && IDOf(marker) == group {
			return marker.ClosedAt
		}
	}
	return 0
}

// lastDeletedGroup returns the highest ID that a function's markers name, or 0.
func lastDeletedGroup(v *perigee.View, function string) uint64 {
	if markers := v.Desired.DeletedGroups[function]; len(markers) > 0 {
		return IDOf(markers[0])
	}
	return 0
}

// cellsDeletedBelow returns the ID below which the Raft groups of a function's further cells were deleted.
func cellsDeletedBelow(v *perigee.View, function string) uint64 {
	below := deletedBelow(registryOf(v, function))
	for _, marker := range v.Desired.DeletedGroups[function] {
		below = max(below, deletedBelow(marker.Cells))
	}
	return below
}

// isDeleted reports whether the records say that a replica's group was deleted.
func (key Key) isDeleted(v *perigee.View, status replica.Status) bool {
	if key.Cell != 0 {
		return status.Group < cellsDeletedBelow(v, key.Function)
	}

	// A replica that has passed the index without closing is a fork, and may have writes of its own.
	index := key.closedAt(v, status.Group)
	return index != 0 && (status.Settings.ClosedAt == index || status.Applied < index)
}

// deleteReplica is step 3.
func (s *Service) deleteReplica(g *replica.Group) {
	g.Dissolve()

	key := KeyOf(g)
	s.claimErrors.Delete(key)
	s.reportedMoves.Delete(key.String())
	if key.LatestPrimary(s.cfg.View()) == nil {
		s.claiming.Delete(key)
	}
}

// isDeletedPredecessor reports whether a replica was set aside only because the next group with its name reached this node
// before the marker did.
func isDeletedPredecessor(v *perigee.View, stored replica.Stored) bool {
	note := stored.Note()
	index := KeyNamed(stored.Name).closedAt(v, note.Group)
	return !stored.Damaged && !note.Forked && note.LastWrite < index
}
