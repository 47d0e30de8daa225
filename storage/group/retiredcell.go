package group

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Package objectmove closes a vacant cell, and cell 0 then marks its entry as retired. The entry stays, because it tells a node
// that was down to delete its replica. Its Group is one more than the ID of the closed Raft group, so any other copy is at most
// set aside. The next cell that is needed takes the number again.
//
// In the stored registry, the mark is Pending together with Directory.

// A vacant cell retires after one of these idle times.
const (
	retireUnwantedAfter = 5 * time.Second // the function keeps its objects at the primary, and a deploy may be waiting
	retireSurplusAfter  = 2 * time.Minute // no new object would cause the creation of this cell
	retireUsefulAfter   = 24 * time.Hour  // its next user will wait for seconds while it is created again
)

func isRetired(c perigee.Cell) bool { return c.Pending && c.Directory }

// activeCells returns the cells that exist or are being created.
func activeCells(r *perigee.CellRegistry) []perigee.Cell {
	return slices.DeleteFunc(slices.Clone(r.All()), isRetired)
}

// RetiredCells returns the numbers of a function's retired cells.
func RetiredCells(v *perigee.View, function string) (numbers []uint16) {
	for _, c := range registryOf(v, function).All() {
		if isRetired(c) {
			numbers = append(numbers, c.Number)
		}
	}
	return numbers
}

// hasHadCells is like HasCells, but counts the retired ones, to which an earlier copy of cell 0 may refer.
func hasHadCells(v *perigee.View, function string) bool {
	return HasCells(v, function) || len(RetiredCells(v, function)) > 0
}

// IsDormant reports whether a cell has retired, or is being created. CellService.EnsureDirectory puts it into service.
func (key Key) IsDormant(v *perigee.View) bool {
	entry, _ := key.entry(v)
	return entry.Pending
}

// DormantDirectory returns a dormant cell of a jurisdiction that has no other cells.
func DormantDirectory(v *perigee.View, function string, j objectid.Jurisdiction) (cell uint16, ok bool) {
	registry := registryOf(v, function)
	_, recorded := registry.Directory(byte(j))
	for _, c := range registry.All() {
		if c.Jurisdiction() == byte(j) {
			return c.Number, !recorded
		}
	}
	return 0, false
}

// RetireAfter returns how long a cell must be vacant and idle before it retires, or false if this node may not retire it now.
func (s *CellService) RetireAfter(key Key) (time.Duration, bool) {
	v := s.cfg.View()
	fn := v.Desired.Functions[key.Function]
	c, ok := FindCell(v, key)
	if !ok || fn == nil {
		return 0, false
	}
	if !s.groups.LeadsCell(key) {
		return 0, false
	}

	if c.hasLostAnchor(v) {
		c.Anchor = c.Leader
	}
	switch chosen, _ := CellAt(v, key.Function, c.Anchor, c.Jurisdiction); {
	case !fn.Live.Manifest.PlacesObjects() && s.groups.Fallback(v, fn) == nil && !c.Directory:
		return retireUnwantedAfter, true
	case !fn.Live.Manifest.PlacesObjects(), chosen != key, len(availableNodes(v, Main(key.Function))) < 3:
		return retireSurplusAfter, true
	}
	return retireUsefulAfter, true
}

// Retire has cell 0 record that a cell which this node leads has closed.
func (s *CellService) Retire(ctx context.Context, g *replica.Group) error {
	ctx, cancel := context.WithTimeout(ctx, failoverWait)
	defer cancel()
	key, group := KeyOf(g), g.Status().Group
	_, err := s.groups.Fetch(ctx, key.Function, fmt.Sprintf("/state/retire-cell/%s?group=%d", key, group), nil, func() ([]byte, error) {
		return nil, s.retireAsPrimary(ctx, key, group, s.cfg.Self.ID)
	})
	return err
}

func (s *CellService) serveRetireCell(r *http.Request, peer perigee.NodeClaims) (*http.Response, error) {
	group, err := strconv.ParseUint(r.URL.Query().Get("group"), 10, 64)
	if err != nil {
		return nil, Errorf(http.StatusBadRequest, "invalid group ID: %v", err)
	}
	return Respond(r, http.StatusNoContent, http.Header{}, nil), s.retireAsPrimary(r.Context(), KeyIn(r), group, peer.ID)
}

func (s *CellService) retireAsPrimary(ctx context.Context, key Key, group uint64, leader perigee.NodeID) error {
	g, err := s.groups.leadingReplica(key.Function)
	if err != nil {
		return err
	}
	return s.changeRegistry(ctx, g, func(registry *perigee.CellRegistry) (*perigee.CellRegistry, error) {
		entry, ok := registry.Find(key.Cell)
		if !ok || entry.Pending || entry.Group > group { // this is a repeat, or the function was restored
			return nil, nil
		}
		if h := key.LatestPrimary(s.cfg.View()); h == nil || IDOf(h) != group || h.Node != leader {
			return nil, Errorf(http.StatusConflict, "the copy of %s on %s is not the one in service", key, leader)
		}
		return withRetired(registry, entry, group), nil
	})
}

// withRetired also replaces a directory, if its jurisdiction has gained a cell since it closed. It has recorded no object.
func withRetired(registry *perigee.CellRegistry, cell perigee.Cell, group uint64) *perigee.CellRegistry {
	retired := cell
	retired.Pending, retired.Directory, retired.Group = true, true, group+1
	for _, heir := range registry.Ready() {
		if cell.Directory && heir != cell && heir.Jurisdiction() == cell.Jurisdiction() {
			heir.Directory = true
			return registry.With(retired, heir)
		}
	}
	return registry.With(retired)
}

// hasRetired reports whether the Raft group with an ID has closed, and no other one has taken its number yet.
func (key Key) hasRetired(v *perigee.View, group uint64) bool {
	entry, _ := key.entry(v)
	return isRetired(entry) && entry.Group == group+1
}

// isVacantPredecessor reports whether a set-aside copy is that of a retired cell whose number was taken again before this node
// heard of the retirement. The copies that a restore has set aside are from another era.
func isVacantPredecessor(v *perigee.View, stored replica.Stored) (vacant bool) {
	key := KeyNamed(stored.Name)
	entry, ok := key.entry(v)
	if !ok || stored.Damaged {
		return false
	}
	isPredecessor := stored.Note().Group < entry.Group && stored.Note().Era == sinceOf(registryOf(v, key.Function))
	if !isPredecessor {
		return false
	}

	db := store.Open(stored.Dir)
	defer db.Close()
	err := db.View(func(tx *store.Tx) error { vacant = tx.IsVacant(); return nil })
	return err == nil && vacant
}

// closedGroups returns Report.RetiredCells for a filter of Service.Report.
func closedGroups(v *perigee.View, filter string) map[string]uint64 {
	groups := map[string]uint64{}
	for function := range v.Desired.Primaries {
		for _, c := range registryOf(v, function).All() {
			if key := (Key{function, c.Number}); isRetired(c) && key.isSelectedBy(filter) {
				groups[key.String()] = c.Group - 1
			}
		}
	}
	return groups
}
