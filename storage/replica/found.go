package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

// Group IDs are chosen by the caller and ordered: a replica gives way to a group with a higher ID, and is then set aside.
// Two groups are never merged.

func newID() uint64 { return 1 + rand.Uint64N(math.MaxInt64) }

// foundingState returns the state of the only member of a new group. Its log starts after index 1, so that every later
// member begins with a snapshot.
func (h *Host) foundingState(group uint64) persistentState {
	id := newID()
	return persistentState{
		Group:         group,
		ID:            id,
		Term:          1,
		Commit:        1,
		Applied:       1,
		AppliedTerm:   1,
		Compacted:     1,
		CompactedTerm: 1,
		HasLineage:    true,
		Config:        configuration{Voters: []uint64{id}, Nodes: map[uint64]perigee.NodeID{id: h.cfg.Self}},
	}
}

// Found starts a new group whose only member is this node. It takes over db, which must be on the same file system, and
// sets aside any replica of a lower group.
func (h *Host) Found(name string, group uint64, db *store.DB) error {
	return h.FoundAfter(Origin{}, name, group, db)
}

// FoundAfter is like Found, for a group that takes the place of a known one.
func (h *Host) FoundAfter(origin Origin, name string, group uint64, db *store.DB) error {
	return h.replacing(name, func() error {
		if old := h.Group(name); old != nil && old.group >= group {
			return fmt.Errorf("%s already has a replica of %s", h.cfg.Self, name)
		}
		state := h.foundingState(group)
		if err := db.Update(store.NoSync, func(tx *store.Tx) error { tx.SetMeta(lineageRecord, foundingLineage(state.ID, origin)); return nil }); err != nil {
			return err
		}
		return h.create(name, db, state)
	})
}

// replacing runs f, which creates or replaces a replica.
func (h *Host) replacing(name string, f func() error) error {
	if err := h.EnsureOpen(name); err != nil {
		return err
	}
	if !h.begin() {
		return ErrClosed
	}
	defer h.work.Done()
	h.lifecycle <- struct{}{}
	defer func() { <-h.lifecycle }()
	return f()
}

// create starts a replica. It sets the present one aside only once the new one is on the disk.
func (h *Host) create(name string, staged *store.DB, state persistentState) error {
	db, err := h.install(staged, dirGroups, name, state)
	if err != nil {
		return err
	}
	if old := h.Group(name); old != nil {
		old.SetAside()
		old.outlastPromise()
	}
	if state.Applied > 0 {
		h.noteReplaced(name)
	}
	h.start(name, db, state)
	return nil
}

// Promote makes this node's replica the only member of a new group, without the consent of the other members. It applies
// every entry in the local log, because any of them may have been acknowledged. number becomes the lowest possible
// store.Settings.Number. If the replica is damaged, Promote keeps the readable part and returns the number of lost keys.
func (h *Host) Promote(name string, group, number uint64) (lostKeys int, err error) {
	return h.promote(name, group, number, false)
}

// Renumber gives a working group a higher ID. It is like Promote, but only for the leader.
func (h *Host) Renumber(ctx context.Context, g *Group, group, number uint64) error {
	if err := g.Barrier(ctx); err != nil {
		return err
	}
	_, err := h.promote(g.name, group, number, true)
	return err
}

// promote implements Promote and Renumber. complete says that the replica is known to have every acknowledged write.
func (h *Host) promote(name string, group, number uint64, complete bool) (lostKeys int, err error) {
	err = h.replacing(name, func() error {
		g := h.Group(name)
		if g == nil || !g.Status().HasData || g.group >= group {
			return fmt.Errorf("%s has no current copy of the state of %s", h.cfg.Self, name)
		}

		g.end(keepFiles)
		if g.disposition != keepFiles { // it had already been ended for another purpose
			return ErrClosed
		}
		g.outlastPromise() // the old leader may still read under a lease that this replica has granted

		db, state := store.Open(g.db.Load().Dir()), h.foundingState(group)
		err := g.fault
		if !errors.Is(err, store.ErrDamaged) {
			// true makes the transaction survive a power cut.
			err = db.Update(store.Sync, func(tx *store.Tx) error {
				written := g.writtenPosition(tx)

				// The old leader may have acknowledged entries that this replica does not know to be committed.
				last, err := applyRemainingLog(tx, tx, g.state.Applied)
				if !complete {
					// Forking lets the Host's owner adapt the copy's settings, such as its preferred primary.
					// wasAside is false, because this copy has been in service until now.
					h.cfg.Forking(name, group, false, tx)
				}
				h.fork(tx, state, number, Origin{Group: g.group, Index: last, Written: written, Complete: complete})
				return err
			})
		}
		if err == nil {
			h.start(name, db, state)
			return nil
		}

		if errors.Is(err, store.ErrDamaged) {
			if lostKeys, err = h.salvage(name, db, state, number); err == nil {
				db.Close()
				if _, err := h.move(db.Dir(), dirDamaged, name); err != nil { // the next start tries again
					h.log.Warn("cannot move a damaged replica away", "function", name, "err", err)
				}
				// The damaged original must not be offered for salvage again.
				h.noteReplaced(name)
				return nil
			}
		}

		// The promotion has failed, so the replica returns to its old group.
		h.start(name, db, g.state)
		return err
	})
	return lostKeys, err
}

// writtenPosition returns the Origin.Written of a replica that is about to apply the rest of its log.
func (g *Group) writtenPosition(tx *store.Tx) position {
	p := g.lineage.at(g.state.LastWrite)
	for _, e := range tx.ReadLog(g.state.Applied+1, math.MaxInt64, math.MaxInt64) {
		if e.Term == p.Term {
			p.Index = e.Index
		}
	}
	return p
}

// fork turns a copy into the start of a new group.
func (h *Host) fork(tx *store.Tx, state persistentState, number uint64, origin Origin) {
	tx.Fork(number, time.Now())
	tx.SetMeta(stateRecord, state)
	tx.SetMeta(lineageRecord, foundingLineage(state.ID, origin))
}

// applyRemainingLog applies the entries that follow an index in the log of from. It returns the index of the last one.
func applyRemainingLog(from, tx *store.Tx, applied uint64) (uint64, error) {
	for _, e := range from.ReadLog(applied+1, math.MaxInt64, math.MaxInt64) {
		applied = e.Index
		if isCommand(e.Type, e.Data) {
			c, err := store.DecodeCommand(e.Data)
			if err != nil {
				return 0, err
			}
			tx.Apply(e.Index, c)
		}
	}
	tx.DeleteLog(0, math.MaxInt64)
	return applied, nil
}

// salvage founds a group on the readable part of a damaged database.
func (h *Host) salvage(name string, damaged *store.DB, state persistentState, number uint64) (lostKeys int, err error) {
	staged, err := h.Stage()
	if err != nil {
		return 0, err
	}
	defer h.Discard(staged)
	if lostKeys, err = store.Salvage(damaged, staged); err != nil {
		return 0, err
	}
	if err := staged.Update(store.NoSync, func(tx *store.Tx) error {
		h.cfg.Forking(name, state.Group, false, tx)
		h.fork(tx, state, number, Origin{})
		return nil
	}); err != nil {
		return 0, err
	}
	return lostKeys, h.create(name, staged, state)
}

// joinRequest asks a node for the ID of a replica that the leader can add to its group.
type joinRequest struct {
	Group   uint64          `json:"group"`
	Applied uint64          `json:"applied"`           // the leader's
	Members []uint64        `json:"members"`           // as of Applied
	History json.RawMessage `json:"history,omitempty"` // the leader's
}

// serveJoin answers a leader's invitation with the member ID of this node's replica. It creates an empty replica unless
// the present one can stay.
func (h *Host) serveJoin(leader perigee.NodeID, name string, body io.Reader) (response []byte, err error) {
	var r joinRequest
	if err := json.NewDecoder(io.LimitReader(body, 1<<16)).Decode(&r); err != nil {
		return nil, fmt.Errorf("invalid join request: %w", err)
	}
	if filepath.Base(name) != name { // the name becomes part of a path
		return nil, fmt.Errorf("invalid database name %.80q", name)
	}

	var id uint64
	err = h.replacing(name, func() error {
		if old := h.Group(name); old != nil && old.group == r.Group {
			// The leader learns the verdict by comparing the copies after this refusal.
			if err := old.call(h.ctx, func() error {
				if old.isForkOf(old.decodeHistory(r.History)) {
					return ErrForked
				}
				return nil
			}); err != nil {
				return fmt.Errorf("the replica of %s on %s cannot follow %s: %w", name, h.cfg.Self, leader, err)
			}
		}

		switch old := h.Group(name); {
		case old == nil:
		case old.group < r.Group && h.cfg.Resists != nil && h.cfg.Resists(name, old.Status(), r.Group):
			return fmt.Errorf("the replica of %s on %s belongs to a larger group than that of %s", name, h.cfg.Self, leader)
		case old.group < r.Group:
			old.SetAside()
		case old.group > r.Group || old.Status().Applied > r.Applied:
			return fmt.Errorf("%s has a newer replica of %s than %s", h.cfg.Self, name, leader)
		case !old.Status().HasData || slices.Contains(r.Members, old.id):
			id = old.id
			return nil
		case old.Status().Leader != "": // the caller may be a restored copy of a former sole voter
			if old.Status().Asleep {
				old.enqueue(old.wake) // if the replica was removed after all, it soon has no leader
			}
			return fmt.Errorf("the replica of %s on %s follows another leader than %s", name, h.cfg.Self, leader)
		default: // it was removed while it was away
			old.end(deleteFiles)
		}

		db, err := h.Stage()
		if err != nil {
			return err
		}
		// After a successful create, the files have moved and Discard finds nothing to delete.
		defer h.Discard(db)
		id = newID()
		// An empty replica knows no members, so it contacts its Inviter if no leader turns up.
		return h.create(name, db, persistentState{Group: r.Group, ID: id, Inviter: leader})
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(id)
}
