package objectdb

import (
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
)

// Directory returns the cell that owns an object unless it has moved, and that then knows where it is.
func (s *Service) Directory(ref Ref) (uint16, error) { return s.directoryOfObject(ref, nil) }

// directoryOfObject prefers a registry, which may be nil, to the View.
func (s *Service) directoryOfObject(ref Ref, registry *perigee.CellRegistry) (uint16, error) {
	cell, j := ref.origin()
	if cell != 0 {
		return cell, nil
	}
	return s.directoryOf(ref.Function, j, registry)
}

func (s *Service) directoryOf(function string, j objectid.Jurisdiction, registry *perigee.CellRegistry) (uint16, error) {
	cell, ok := registry.Directory(byte(j))
	if ok || s.view == nil {
		return cell, nil
	}
	cell, ok = group.Directory(s.view(), function, j)
	if !ok {
		return 0, group.Errorf(http.StatusNotFound, "%s has no objects in the jurisdiction %q yet", function, j)
	}
	return cell, nil
}

// origin returns the cell and the jurisdiction in an ID. An imported object may have any bytes as its ID, which mean nothing.
func (r Ref) origin() (uint16, objectid.Jurisdiction) {
	id := objectid.ID(r.ID)
	if id.Cell() != 0 || id.Jurisdiction() != objectid.Anywhere {
		id, _ = objectid.Parse(r.Namespace, id.String())
	}
	return id.Cell(), id.Jurisdiction()
}

// rules implements objectmove.Rules.
type rules struct{ *term }

func (t rules) Directory(object string) (uint16, error) {
	return t.service.directoryOfObject(t.refOf(object), t.group.Status().Settings.Cells)
}

func (t rules) Admit(object string, size int64) error {
	const small = 4 << 20 // the disks' reserves cover it, so the replicas need not be asked
	if err := t.checkMove(t.refOf(object), t.key.Cell); err != nil {
		return err
	}
	if t.service.groups == nil || size <= small {
		return nil
	}
	return t.service.groups.CheckRoom(t.group.Status(), size)
}

// checkMove returns an error if an object may not move to a cell. Both the source and the destination check that.
func (t rules) checkMove(ref Ref, to uint16) error {
	_, j := ref.origin()
	directory, err := t.service.directoryOf(ref.Function, j, t.group.Status().Settings.Cells)
	if err != nil || to == directory {
		return err
	}
	switch other := (group.Key{Function: ref.Function, Cell: to}).Jurisdiction(); {
	case other != j && j == objectid.Anywhere:
		return group.Errorf(http.StatusForbidden, "cell %d of %s takes only objects with the jurisdiction %q", to, ref.Function, other)
	case other != j:
		return group.Errorf(http.StatusForbidden, "the object must stay in the jurisdiction %q, and cell %d of %s is outside it", j, to, ref.Function)
	}
	if origin, _ := ref.origin(); origin == to {
		return nil
	}
	return t.checkDurability()
}

// checkDurability keeps objects from spreading while a failover of the cell would be a promotion, after which all of its
// objects would wait for the other cells. Objects may always return.
func (t rules) checkDurability() error {
	if groups := t.service.groups; groups != nil && !groups.KeepsCommits(t.group) {
		return group.Errorf(http.StatusServiceUnavailable, "objects can move only between cells that commit on a majority of their replicas, which %s does not do now: see `perigee state ls %s`", t.key, t.key.Function)
	}
	return nil
}
