package locality

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// Cell 0 moves with the primary, and takes along the objects that a hint or an operator has fixed in its region. They go back
// when they are next used.

// PlacementIn completes the placement of an object that enters a cell.
func (s *Service) PlacementIn(cell group.Key, p objectdb.Placement) objectdb.Placement {
	if p.Fixed && cell.Cell == 0 {
		p.Region = string(RegionOf(s.cfg.View(), cell))
	}
	return p
}

// NotePlacement takes the stored placement of an object that wakes up.
func (m *Meter) NotePlacement(p objectdb.Placement) {
	if p.Region == "" || perigee.Region(p.Region) == m.service.cfg.Self.Region {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.displaced = &p
}

// restoreLocked returns the move of a displaced object back to its region, if that has a node for it.
func (m *Meter) restoreLocked(l *layout) (move, bool) {
	p := m.displaced
	i := slices.IndexFunc(l.sites, func(s site) bool { return string(s.region) == p.Region })
	if i < 0 {
		return move{}, false
	}
	return move{
		meter:    m,
		Choice:   Choice{Anchor: l.sites[i].anchorFor(m.ref.ID), Reason: p.Reason, Fixed: true},
		restores: p,
	}, true
}
