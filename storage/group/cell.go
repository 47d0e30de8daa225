package group

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/replica"
)

// Cell describes one of a function's groups according to the cluster's records.
type Cell struct {
	Key
	Anchor       perigee.NodeID // the node that should lead; for cell 0, its primary
	Leader       perigee.NodeID // the leader is "" while the cell awaits a restore
	Jurisdiction objectid.Jurisdiction
	Directory    bool // the cell records where the named objects of its jurisdiction are
}

// Cells returns the cells of a function that may have objects, beginning with cell 0. It returns nil if the function has no state.
func Cells(v *perigee.View, function string) []Cell {
	first, ok := FindCell(v, Main(function))
	if !ok {
		return nil
	}
	cells := []Cell{first}
	for _, entry := range registryOf(v, function).All() {
		if c, ok := FindCell(v, Key{function, entry.Number}); ok {
			cells = append(cells, c)
		}
	}
	return cells
}

// FindCell returns one element of Cells.
func FindCell(v *perigee.View, key Key) (Cell, bool) {
	c := Cell{Key: key, Jurisdiction: key.Jurisdiction()}
	if h := key.LatestPrimary(v); h != nil {
		c.Leader = h.Node
	}
	if key.Cell == 0 {
		c.Anchor, c.Directory = c.Leader, true
		return c, c.Leader != ""
	}
	entry, ok := key.entry(v)
	c.Anchor, c.Directory = entry.Anchor, entry.Directory
	return c, ok && !entry.Pending
}

// HasCells reports whether a function may have objects outside cell 0.
func HasCells(v *perigee.View, function string) bool {
	return slices.ContainsFunc(registryOf(v, function).All(), func(c perigee.Cell) bool { return !c.Pending })
}

// Directory returns the cell that records where a function's named objects with a jurisdiction are. If there is none yet,
// CellService.EnsureCell creates it.
func Directory(v *perigee.View, function string, j objectid.Jurisdiction) (cell uint16, ok bool) {
	cell, ok = registryOf(v, function).Directory(byte(j))
	return cell, (ok && checkDirectory(v, function, j) == nil) || residesIn(v, function, j)
}

// checkDirectory returns an error if cell 0 is the directory of a jurisdiction that it may now leave. CheckKeepsCells cannot
// prevent that if the deploy came first, or from the other side of a partition.
func checkDirectory(v *perigee.View, function string, j objectid.Jurisdiction) error {
	if j == objectid.Anywhere || v.Desired.Functions[function] == nil {
		return nil
	}
	if cell, recorded := registryOf(v, function).Directory(byte(j)); recorded && cell == 0 && !residesIn(v, function, j) {
		return fmt.Errorf("the jurisdiction %q is not available, because the primary of %s keeps such objects and may now run elsewhere: set placement.residency = [%q] again", j, function, j.Group())
	}
	return nil
}

func residesIn(v *perigee.View, function string, j objectid.Jurisdiction) bool {
	fn := v.Desired.Functions[function]
	return fn != nil && manifest.ResidesIn(fn.Policy(), j.Group(), v.Desired.Regions)
}

// registryOf returns the registry that a function's primary has published, or nil.
func registryOf(v *perigee.View, function string) *perigee.CellRegistry {
	if h := LatestPrimary(v, function); h != nil {
		return h.Cells
	}
	return nil
}

// entry returns a further cell's entry in the published registry.
func (key Key) entry(v *perigee.View) (perigee.Cell, bool) {
	if key.Cell > maxCellNumber {
		return perigee.Cell{}, false
	}
	return registryOf(v, key.Function).Find(key.Cell)
}

// isReady reports whether a group may take calls, as far as the registry is concerned.
func (key Key) isReady(v *perigee.View) bool {
	if key.Cell == 0 {
		return true
	}
	entry, ok := key.entry(v)
	return ok && !entry.Pending
}

// admits reports whether the registry accepts the Raft group with an ID as the cell's.
func (key Key) admits(v *perigee.View, group uint64) bool {
	if key.Cell == 0 {
		return true
	}
	entry, ok := key.entry(v)
	return ok && group >= entry.Group
}

// claims returns the group's Primary records with the winner first, or nil if the registry does not accept the winner.
func (key Key) claims(v *perigee.View) []*perigee.Primary {
	if claims := key.allClaims(v); len(claims) > 0 && key.admits(v, IDOf(claims[0])) {
		return claims
	}
	return nil
}

func (key Key) allClaims(v *perigee.View) []*perigee.Primary {
	if key.Cell == 0 {
		return v.Desired.Primaries[key.Function]
	}
	return v.Desired.CellPrimaries[perigee.CellKey(key)]
}

// AwaitsRestore reports whether a group has had state, but no node is its primary. For a new cell, that can also be so for a
// moment, if its records arrive out of order.
func (key Key) AwaitsRestore(v *perigee.View) bool {
	if key.Cell == 0 {
		return AwaitsRestore(v, key.Function)
	}
	return key.isReady(v) && key.LatestPrimary(v) == nil
}

// maxCellNumber ends the range of the last jurisdiction.
const maxCellNumber = uint16(objectid.FedRAMP+1)*perigee.CellsPerJurisdiction - 1

// Jurisdiction returns the jurisdiction that the cell's number stands for.
func (key Key) Jurisdiction() objectid.Jurisdiction {
	return objectid.Jurisdiction(perigee.Cell{Number: min(key.Cell, maxCellNumber)}.Jurisdiction())
}

// firstCell returns the lowest key of a further cell in a jurisdiction. All its cells have the same rules.
func firstCell(function string, j objectid.Jurisdiction) Key {
	return Key{function, uint16(j)*perigee.CellsPerJurisdiction + 1}
}

// jurisdictionRule returns the rule that excludes a node from the cell's jurisdiction, or "".
func (key Key) jurisdictionRule(v *perigee.View, node perigee.NodeClaims) string {
	j := key.Jurisdiction()
	if j == objectid.Anywhere || slices.Contains(v.Desired.Regions.Groups(node.Region), j.Group()) {
		return ""
	}
	return fmt.Sprintf("jurisdiction %q", j)
}

// KeepsCommits reports whether a group that this node leads keeps its commits through a failover. That is so if a majority
// stores them, or if there is no other copy to fail over to.
func (s *Service) KeepsCommits(g *replica.Group) bool {
	status := g.Status()
	return status.Voters() > 1 || (len(status.Members) == 1 && len(status.Target.Voters)+len(status.Target.Learners) <= 1)
}
