package objectdb

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/objectdb/objectmove"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/store"
)

// The methods of this file take a cell that this node leads, and otherwise fail with replica.ErrNotLeader.

type (
	// Placement says why an object is in its cell.
	Placement = store.Placement
	// Ownership describes an object that a cell owns.
	Ownership = objectmove.Ownership
	// ElsewhereError means that another cell owns an object.
	ElsewhereError = objectmove.ElsewhereError
)

var (
	// ErrMoving means that the owner of an object is being decided. The caller should wait or try again.
	ErrMoving = objectmove.ErrMoving
	// ErrMoved ends the Storage of an object that leaves its cell. It wraps replica.ErrNotLeader.
	ErrMoved = pagedb.ErrMoved
)

// HandleInUse sets the function that reports whether an object has calls or sockets. Such an object is neither placed nor
// forgotten, even if it stores nothing. HandleInUse must be called together with HandleAlarms.
func (s *Service) HandleInUse(inUse func(*replica.Group, Ref) bool) { s.inUse = inUse }

// HandleReplaced sets the function that a leader calls after an object has arrived, has left, or was deleted or replaced. The zero
// ID stands for any object of the namespace. The function must not block. It must be set before the groups run.
func (s *Service) HandleReplaced(replaced func(*replica.Group, Ref)) { s.replaced = replaced }

// NoteReplaced calls the function from HandleReplaced.
func (s *Service) NoteReplaced(g *replica.Group, ref Ref) {
	if s.replaced != nil {
		s.replaced(g, ref)
	}
}

// Owns reads whether a cell owns an object. If not, the error is ErrMoving or an *ElsewhereError.
func (s *Service) Owns(g *replica.Group, ref Ref) (Ownership, error) {
	t, err := s.termOf(g)
	if err != nil {
		return Ownership{}, err
	}
	return t.cell.Owns(ref.database())
}

// AwaitOwns is like Owns, but returns ErrMoving only once ctx has ended.
func (s *Service) AwaitOwns(ctx context.Context, g *replica.Group, ref Ref) (Ownership, error) {
	t, err := s.termOf(g)
	if err != nil {
		return Ownership{}, err
	}
	return t.cell.AwaitOwns(ctx, ref.database())
}

// AwaitEpoch is AwaitOwns for a caller that needs only pagedb.Options.Epoch. Without cells, that takes no I/O.
func (s *Service) AwaitEpoch(ctx context.Context, g *replica.Group, ref Ref) (uint64, error) {
	t, err := s.termOf(g)
	if err != nil {
		return 0, err
	}
	epoch, err := t.epochOf(ref)
	if !errors.Is(err, ErrMoving) {
		return epoch, err
	}

	ctx, cancel := context.WithTimeout(ctx, locateWait)
	defer cancel()
	o, err := t.cell.AwaitOwns(ctx, ref.database())
	return o.Epoch, err
}

// DeleteOwned deletes an object that a cell owns, with its history. It is safe to repeat.
func (s *Service) DeleteOwned(ctx context.Context, g *replica.Group, ref Ref) error {
	defer s.NoteReplaced(g, ref)
	return inspection{Service: s, group: g, ref: ref}.delete(ctx)
}

// Place brings an object to a cell if it is new, in one round trip to its directory. It returns the cell that has the object
// afterwards. In the directory, it commits only a placement that is Fixed.
func (s *Service) Place(ctx context.Context, g *replica.Group, ref Ref, p Placement) (cell uint16, err error) {
	t, err := s.termOf(g)
	if err != nil {
		return 0, err
	}
	return t.cell.Place(ctx, ref.database(), p)
}

// Move gives an object to another cell, and returns once that serves it. It calls pause, which may be nil, when most of the
// object has been copied. A move to the same cell only replaces the placement.
func (s *Service) Move(ctx context.Context, g *replica.Group, ref Ref, to uint16, p Placement, pause objectmove.Pause) error {
	t, err := s.termOf(g)
	if err != nil {
		return err
	}
	if to != t.key.Cell {
		if err := (rules{t}).checkMove(ref, to); err != nil {
			return err
		}
	}
	return t.cell.Move(ctx, ref.database(), to, p, pause)
}

func (t *term) newCell() *objectmove.Cell {
	cfg := t.service.cfg
	return objectmove.New(t.ctx, objectmove.Config{
		Group:       t.group,
		Term:        t.number,
		Write:       cfg.Write,
		Peers:       t.service.peersOf(t.key),
		Rules:       rules{t},
		Instances:   instances{t},
		Lifecycle:   t.newLifecycle(),
		ForgetAfter: cfg.ForgetAfter,
		Logger:      cfg.Logger,
		Moved:       func(object string) { t.service.NoteReplaced(t.group, t.refOf(object)) },
		BackedUp: func() uint64 {
			if cfg.BackedUp == nil {
				return math.MaxUint64
			}
			return cfg.BackedUp(t.key)
		},
	})
}

// hasCells reports whether a group may have exchanged objects with others.
func hasCells(g *replica.Group) bool { return g.Status().Settings.Uses&(store.Cells|store.Owners) != 0 }

// epochOf returns the epoch in which the cell owns an object. Without cells, that takes no I/O.
func (t *term) epochOf(ref Ref) (uint64, error) {
	if directory, err := t.service.Directory(ref); err == nil && directory == 0 && !hasCells(t.group) {
		return 0, nil
	}
	o, err := t.cell.Owns(ref.database())
	return o.Epoch, err
}

// checkEpoch returns ErrMoved if an object has left the cell since it had an epoch.
func (t *term) checkEpoch(ref Ref, epoch uint64) error {
	if !hasCells(t.group) {
		return nil
	}
	return t.group.View(func(tx *store.Tx) error {
		if !tx.MayCommit(ref.database(), epoch) {
			return ErrMoved
		}
		return nil
	})
}

func (t *term) refOf(object string) Ref {
	namespace, id, _ := store.ParseObjectDatabase(object)
	return Ref{t.key.Function, namespace, id}
}

// instances implements objectmove.Instances.
type instances struct{ *term }

func (t instances) InUse(object string) bool {
	s, ref := t.service, t.refOf(object)
	if s.inUse != nil && s.inUse(t.group, ref) {
		return true
	}
	s.mu.Lock()
	open := t.open[ref] != nil
	s.mu.Unlock()
	return open || s.cfg.Pages.IsWriting(t.group, object)
}

func (t instances) Stop(ctx context.Context, object string) error {
	t.failOpen(t.refOf(object), ErrMoved)
	for t.service.cfg.Pages.IsWriting(t.group, object) {
		if !backoff.Sleep(ctx, 2*time.Millisecond) {
			return context.Cause(ctx)
		}
	}
	return nil
}

func (t instances) CheckAlarms() { t.alarms.expect(longAgo) }

// moveWarnings implements group.Kind.Warnings.
func (s *Service) moveWarnings() (texts []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.terms {
		if s.view != nil && s.view().Desired.Functions[t.key.Function] == nil {
			continue
		}
		for _, problem := range t.cell.Problems() {
			texts = append(texts, fmt.Sprintf("cell %d of %s %s: see `perigee objects cells %[2]s`", t.key.Cell, t.key.Function, problem))
		}
	}
	slices.Sort(texts)
	return texts
}
