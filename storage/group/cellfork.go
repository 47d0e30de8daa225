package group

import (
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// When cell 0 gets a new Raft group, its registry decides what becomes of the other cells:
//
//   - After a promotion, or if its data was lost, the published cells carry on, even those that the promoted copy does not know.
//   - If it is rewound to a backup or a set-aside copy, every entry gets the new group's ID. That fences all present cells in
//     one step, so that restored and live cells never meet. The cells that the copy knows await their own data. Later ones are
//     founded again, empty, because IDs of objects may name them.
//
// The new group's generation exceeds that of every known cell, so a cell that its registry omits is set aside.

// prepareReplicaFork implements replica.Config.Forking. A copy that only a promotion has set aside still belongs with the
// present cells.
func (s *Service) prepareReplicaFork(name string, group uint64, wasAside bool, tx *store.Tx) {
	key, settings := KeyNamed(name), tx.Settings()
	settings.Primary, settings.Region = s.preferredAfterFork(key, settings, wasAside)
	tx.SetSettings(settings)
	s.prepareFork(key, group, wasAside && tx.Settings().Era() != sinceOf(registryOf(s.cfg.View(), key.Function)), tx)
}

// prepareFork adapts the settings of a copy that is about to become the group with an ID.
func (s *Service) prepareFork(key Key, group uint64, rewound bool, tx *store.Tx) {
	settings, published := tx.Settings(), registryOf(s.cfg.View(), key.Function)
	switch {
	case key.Cell != 0:
		settings.Cells, settings.CellsSince = nil, sinceOf(published)
	case settings.Cells == nil && published == nil:
		return
	case rewound:
		settings.Cells = rewoundRegistry(settings.Cells, published, group)
	case versionOf(published) >= versionOf(settings.Cells):
		settings.Cells = published
	}
	settings.Cell, settings.Uses = key.Cell, settings.Uses|store.Cells
	tx.SetSettings(settings)
}

func rewoundRegistry(stored, published *perigee.CellRegistry, group uint64) *perigee.CellRegistry {
	next := published.With(stored.All()...)
	next.Version, next.Since = max(next.Version, versionOf(stored)+1), max(time.Now().UnixMilli(), sinceOf(published)+1, sinceOf(stored)+1)
	for i := range next.Cells {
		c := &next.Cells[i]
		c.Group = group
		if _, known := stored.Find(c.Number); !known && !isRetired(*c) {
			c.Pending, c.Directory = true, false
		}
	}
	return next
}

func sinceOf(r *perigee.CellRegistry) int64 { return store.Settings{Cells: r}.Era() }

// highestGroup returns the highest ID that the records show for a group, whether or not it is in service.
func (key Key) highestGroup(v *perigee.View) uint64 {
	entry, _ := key.entry(v)
	if claims := key.allClaims(v); len(claims) > 0 {
		return max(entry.Group, IDOf(claims[0]))
	}
	return entry.Group
}

// generationAboveCells returns the lowest generation that the function's cells and deleted groups allow for a new group.
func generationAboveCells(v *perigee.View, key Key) uint64 {
	if key.Cell != 0 {
		return generationOf(key.highestGroup(v)) + 1
	}
	registry := registryOf(v, key.Function)
	highest := max(cellsDeletedBelow(v, key.Function), lastDeletedGroup(v, key.Function))
	for _, c := range registry.All() {
		highest = max(highest, Key{key.Function, c.Number}.highestGroup(v))
	}
	return generationOf(highest) + 1
}

// deletedBelow returns CellRegistry.DeletedBelow as the ID of a Raft group.
func deletedBelow(r *perigee.CellRegistry) uint64 {
	if r == nil {
		return 0
	}
	return r.DeletedBelow >> raftTermBits
}

// isFenced reports whether the registry will never accept the Raft group with an ID as a further cell. One that it merely
// lacks may be newer than this node's View.
func (key Key) isFenced(v *perigee.View, group uint64) bool {
	h := LatestPrimary(v, key.Function)
	if h == nil {
		return group < lastDeletedGroup(v, key.Function)
	}
	outrankedByLoneRival := h.Standby == "" && group < IDOf(h) && generationOf(group) == generationOf(IDOf(h))
	if outrankedByLoneRival { // see supersedeLoneRival
		return false
	}

	if entry, ok := key.entry(v); ok {
		return group < entry.Group || (isRetired(entry) && group < IDOf(h))
	}
	return group < IDOf(h)
}
