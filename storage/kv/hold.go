package kv

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
)

// The cells of a function are read at different moments, while objects move between them. A hold makes each cell keep the
// copies of the objects that have left it, so that every object is in at least one of the snapshots. A cell that is created
// after the snapshot of cell 0 is not needed for the same reason.

const (
	// holdLifetime bounds how long a reader that has crashed delays the deletion of such copies.
	holdLifetime = 3 * time.Minute
	holdRenewal  = 20 * time.Second
	// cellListAttempts limits how often a read starts again because the function has gained or lost a cell.
	cellListAttempts = 5
)

// Holder places holds in cells. See objectdb.Service for the methods. It is internal to Perigee.
type Holder interface {
	Hold(ctx context.Context, key group.Key, id string, d time.Duration) error
	RenewHold(ctx context.Context, key group.Key, id string, d time.Duration) error
	EndHold(ctx context.Context, key group.Key, id string) error
}

// HoldWith enables backups, copies and exports of functions that have cells. Call it before Handle.
func (s *Service) HoldWith(h Holder) { s.holder = h }

// cellHold is one reader's hold on the cells of a function.
type cellHold struct {
	cells  []group.Key         // all cells, beginning with cell 0
	failed map[group.Key]error // the cells that are not held, each with the reason
	stale  bool                // check has replaced cells

	holder Holder
	id     string
	mu     sync.Mutex // guards held
	held   map[group.Key]bool
}

var errCellsChanged = errors.New("its cells have changed meanwhile: try again")

// whileHeld calls read under a hold on the cells that admit accepts. read must begin with cell 0, pass its registry to
// cellHold.check before it has any effect, and release each cell whose snapshot it uses.
func (s *Service) whileHeld(ctx context.Context, function string, admit func(group.Key) error, read func(*cellHold) error) (err error) {
	cells := []group.Key{group.Main(function)}
	if claim := group.LatestPrimary(s.cfg.View(), function); claim != nil {
		cells = cellKeys(function, claim.Cells)
	}
	for range cellListAttempts {
		h := &cellHold{
			cells:  cells,
			failed: map[group.Key]error{},
			holder: s.holder,
			id:     rand.Text(),
			held:   map[group.Key]bool{},
		}
		err = h.run(ctx, admit, func(h *cellHold) error {
			if err := h.checkRetired(s.cfg.View()); err != nil {
				return err
			}
			return read(h)
		})
		if !h.stale {
			break
		}
		cells = h.cells
	}
	return err
}

func cellKeys(function string, r *perigee.CellRegistry) []group.Key {
	keys := []group.Key{group.Main(function)}
	for _, c := range r.Ready() {
		keys = append(keys, group.Key{Function: function, Cell: c.Number})
	}
	return keys
}

func (h *cellHold) run(ctx context.Context, admit func(group.Key) error, read func(*cellHold) error) error {
	if len(h.cells) == 1 {
		return read(h)
	}
	if h.holder == nil {
		return fmt.Errorf("%s has cells, but this process does not store Durable Objects", h.cells[0])
	}
	h.failed = inEachCell(h.cells, func(key group.Key) error {
		if err := admit(key); err != nil {
			return err
		}
		return h.holder.Hold(ctx, key, h.id, holdLifetime)
	})
	for _, key := range h.cells {
		if h.failed[key] == nil {
			h.held[key] = true
		}
	}
	renewing, stop := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() {
		for backoff.Sleep(renewing, holdRenewal) { // release finds out whether a failure has mattered
			inEachCell(h.remaining(), func(key group.Key) error { return h.holder.RenewHold(renewing, key, h.id, holdLifetime) })
		}
	})
	err := read(h)
	stop()
	renewer.Wait()
	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), holdRenewal)
	defer cancel()
	_ = h.release(ending, h.remaining()...) // these cells were not read, and their holds expire anyway
	return err
}

// inEachCell calls f concurrently, and returns its failures.
func inEachCell(cells []group.Key, f func(group.Key) error) map[group.Key]error {
	errs := make([]error, len(cells))
	var calls sync.WaitGroup
	for i, key := range cells {
		calls.Go(func() { errs[i] = f(key) })
	}
	calls.Wait()
	failures := map[group.Key]error{}
	for i, err := range errs {
		if err != nil {
			failures[cells[i]] = err
		}
	}
	return failures
}

func (h *cellHold) remaining() []group.Key {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.held))
}

// check compares the cells with the registry in the snapshot of cell 0, because the View may lag.
func (h *cellHold) check(r *perigee.CellRegistry) error {
	committed := cellKeys(h.cells[0].Function, r)
	if slices.Equal(committed, h.cells) {
		return nil
	}
	h.cells, h.stale = committed, true
	return fmt.Errorf("read the state of %s: %w", h.cells[0], errCellsChanged)
}

// checkRetired is like check for the cells that have retired before they could be held.
func (h *cellHold) checkRetired(v *perigee.View) error {
	for key := range h.failed {
		if key.IsDormant(v) {
			return h.check(group.LatestPrimary(v, key.Function).Cells)
		}
	}
	return nil
}

// release ends the hold in some cells once all snapshots have begun. After an error, the snapshots may lack objects.
func (h *cellHold) release(ctx context.Context, cells ...group.Key) error {
	h.mu.Lock()
	cells = slices.DeleteFunc(slices.Clone(cells), func(key group.Key) bool { return !h.held[key] })
	for _, key := range cells {
		delete(h.held, key)
	}
	h.mu.Unlock()
	failures := inEachCell(cells, func(key group.Key) error { return h.holder.EndHold(ctx, key, h.id) })
	return firstFailure(cells, failures)
}

func firstFailure(cells []group.Key, failures map[group.Key]error) (err error) {
	for _, key := range cells {
		err = cmp.Or(err, failures[key])
	}
	return err
}
