package group

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Cells last as long as their function's objects. Those of a removed function are kept for a while, so that deploying it again
// brings them back, and its cells are deleted once all of them are empty. The objects of a preview end with it. Cell 0 then drops
// its own objects and all cells in one command, so that a new preview with the same name finds either everything or nothing.

// cellSweepDelay batches the deletion of unused rows in a further cell.
const cellSweepDelay = 10 * time.Second

// endsWithPreview reports whether a function's cells are those of a preview that has ended.
func endsWithPreview(v *perigee.View, function string, r *perigee.CellRegistry) bool {
	return len(r.All()) > 0 && time.UnixMilli(r.Since).Before(v.Desired.EndedPreviews[function])
}

// maintainCells is the Kind.Upkeep of cells. If ending is set, the group's objects are about to be deleted.
func (s *CellService) maintainCells(v *perigee.View, g *replica.Group, now time.Time) (next time.Time, ending bool) {
	key, registry := KeyOf(g), g.Status().Settings.Cells
	if key.Cell != 0 {
		return s.sweepCell(g, now), endsWithPreview(v, key.Function, registryOf(v, key.Function))
	}
	if len(registry.All()) > 0 && v.Desired.Functions[key.Function] == nil {
		s.groups.jobs.start("delete cells", key.Function, func(ctx context.Context) {
			if err := s.deleteUnusedCells(ctx, g); err != nil && ctx.Err() == nil && !errors.Is(err, replica.ErrNotLeader) {
				s.log.Warn("cannot delete the cells of a removed function; retrying", "function", key.Function, "err", err)
			}
		})
		if endsWithPreview(v, key.Function, registry) {
			return now, true
		}
		return next, false
	}
	for _, c := range activeCells(registry) {
		if c.Pending {
			s.startCell(g, cellRequest{key.Function, c.Anchor, objectid.Jurisdiction(c.Jurisdiction())})
			next = now // the job of an earlier leadership may be about to end
		}
	}
	return next, false
}

// sweepCell frees the space of deleted objects and of old history. In cell 0, the upkeep of buckets does that.
func (s *CellService) sweepCell(g *replica.Group, now time.Time) (next time.Time) {
	due := nextSweep(g)
	if due.IsZero() || !s.cfg.Clock.Trusted() {
		return next
	}
	next = due.Add(cellSweepDelay)
	if now.Before(next) {
		return next
	}

	s.groups.jobs.start("sweep", g.Name(), func(ctx context.Context) {
		hasPassed := func(t time.Time) bool { return !t.IsZero() && t.Before(now) && t.Before(time.Now()) }
		for ; hasPassed(due) && s.cfg.Clock.Trusted(); due = nextSweep(g) {
			if err := Propose(ctx, g, store.Op{Kind: store.OpSweep}); err != nil {
				return // the replica reports its own faults, and the next pass tries again
			}
		}
	})
	return now
}

func nextSweep(g *replica.Group) time.Time {
	summary, err := g.Summary()
	if err != nil {
		return time.Time{}
	}
	return summary.NextSweep
}

// deleteUnusedCells empties the registry of a removed function, unless it has objects to keep. g is cell 0.
func (s *CellService) deleteUnusedCells(ctx context.Context, g *replica.Group) error {
	ctx, cancel := context.WithTimeout(ctx, foundCellTimeout)
	defer cancel()
	function, registry := g.Name(), g.Status().Settings.Cells
	summary, err := g.Summary()
	if err != nil || len(registry.All()) == 0 {
		return err
	}
	if !endsWithPreview(s.cfg.View(), function, registry) && (len(summary.Namespaces) > 0 || !s.areEmpty(ctx, function, registry.Ready())) {
		return nil
	}
	var drops []store.Op
	for _, n := range summary.Namespaces {
		drops = append(drops, store.Op{Kind: store.OpDropNamespace, Bucket: n.Name})
	}
	return s.changeRegistry(ctx, g, func(current *perigee.CellRegistry) (*perigee.CellRegistry, error) {
		v := s.cfg.View()
		if current.Version != registry.Version || v.Desired.Functions[function] != nil || !s.groups.MayExpire(v) {
			return nil, nil
		}
		generation := max(generationAboveCells(v, Main(function)), generationOf(g.Status().Group)+1)
		return &perigee.CellRegistry{Version: current.Version + 1, DeletedBelow: generation << groupIDRandomBits << raftTermBits}, nil
	}, drops...)
}

// areEmpty reports whether the primaries of some cells confirm that they have no objects.
func (s *CellService) areEmpty(ctx context.Context, function string, cells []perigee.Cell) bool {
	for _, c := range cells {
		key := Key{function, c.Number}
		_, err := s.groups.FetchCell(ctx, key, "/state/unused-cell/"+key.String(), nil, func() ([]byte, error) { return nil, s.checkUnused(ctx, key) })
		if err != nil {
			return false
		}
	}
	return true
}

func (s *CellService) serveUnusedCell(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	return Respond(r, http.StatusNoContent, http.Header{}, nil), s.checkUnused(r.Context(), KeyIn(r))
}

// checkUnused returns nil if this node leads a cell that has no objects, and knows that its function is removed.
func (s *CellService) checkUnused(ctx context.Context, key Key) error {
	g := s.groups.CellReplica(s.cfg.View(), key)
	if g == nil {
		return RetryLater("%s is not the primary of the state of %s", s.cfg.Self.ID, key)
	}
	isUnused := func() bool {
		summary, err := g.Summary()
		return err == nil && len(summary.Namespaces) == 0 && s.cfg.View().Desired.Functions[key.Function] == nil
	}
	if !isUnused() || g.Barrier(ctx) != nil || !isUnused() { // the first check lets a cell with objects sleep
		return Errorf(http.StatusConflict, "%s may still have objects", key)
	}
	return nil
}

// isAbandonedAttempt reports whether a set-aside copy is that of a further cell that has never been used.
func isAbandonedAttempt(stored replica.Stored) (unused bool) {
	if KeyNamed(stored.Name).Cell == 0 || stored.Damaged || stored.Note().LastWrite > 0 {
		return false
	}
	db := store.Open(stored.Dir)
	defer db.Close()
	err := db.View(func(tx *store.Tx) error {
		unused = tx.Settings().Uses == store.Cells
		return nil
	})
	return err == nil && unused
}
