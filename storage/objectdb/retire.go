package objectdb

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb/objectmove"
	"github.com/perigee-edge/perigee/storage/replica"
)

// HandleAnyInUse is like HandleInUse for all objects of a cell, which does not retire while the function reports true.
func (s *Service) HandleAnyInUse(inUse func(*replica.Group) bool) { s.anyInUse = inUse }

// CheckOpen fails with replica.ErrNotLeader if a cell is about to retire.
func (s *Service) CheckOpen(g *replica.Group) error {
	if group.KeyOf(g).Cell == 0 {
		return nil
	}
	t, err := s.termOf(g)
	if err != nil {
		return err
	}
	return t.cell.CheckOpen()
}

// lifecycle implements objectmove.Lifecycle.
type lifecycle struct {
	*term
	cells *group.CellService
}

// newLifecycle returns nil before Register.
func (t *term) newLifecycle() objectmove.Lifecycle {
	if t.service.groups == nil {
		return nil
	}
	return lifecycle{t, t.service.groups.Cells()}
}

func (l lifecycle) RetireAfter() (time.Duration, bool) {
	s := l.service
	s.mu.Lock()
	open := len(l.open) > 0
	s.mu.Unlock()
	if open || (s.anyInUse != nil && s.anyInUse(l.group)) {
		return 0, false
	}
	return l.cells.RetireAfter(l.key)
}

func (l lifecycle) Retire(ctx context.Context) error { return l.cells.Retire(ctx, l.group) }

func (l lifecycle) Revive(ctx context.Context, cell uint16) (bool, error) {
	key := group.Key{Function: l.key.Function, Cell: cell}
	if !key.IsDormant(l.service.view()) {
		return false, nil
	}
	return true, l.cells.EnsureDirectory(ctx, key)
}
