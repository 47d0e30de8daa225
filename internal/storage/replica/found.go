package replica

import (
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
	"github.com/perigee-edge/perigee/internal/storage/store"
)

// Group IDs are chosen by the caller and ordered: a replica gives way to a group with a higher ID, and is then set aside.
// Two groups are never merged.

func newID() uint64 { return 1 + rand.Uint64N(math.MaxInt64) }

// foundingState returns the state of the only member of a new group. Its log starts after index 1, so that every later
// member begins with a snapshot.
func (h *Host) foundingState(group uint64) persistentState {
	id := newID()
	return persistentState{
		Group: group, ID: id, Term: 1, Commit: 1, Applied: 1, AppliedTerm: 1, Compacted: 1, CompactedTerm: 1,
		Config: configuration{Voters: []uint64{id}, Nodes: map[uint64]perigee.NodeID{id: h.cfg.Self}},
	}
}

// Found starts a new group whose only member is this node. It takes over db, which must be on the same file system, and
// sets aside any replica of a lower group.
func (h *Host) Found(name string, group uint64, db *store.DB) error {
	return h.replacing(func() error {
		if old := h.Group(name); old != nil {
			if old.group >= group {
				return fmt.Errorf("%s already has a replica of %s", h.cfg.Self, name)
			}
			old.SetAside()
		}
		return h.create(name, db, h.foundingState(group))
	})
}

// replacing runs f, which creates or replaces a replica.
func (h *Host) replacing(f func() error) error {
	if !h.begin() {
		return ErrClosed
	}
	defer h.work.Done()
	h.lifecycle <- struct{}{}
	defer func() { <-h.lifecycle }()
	return f()
}

func (h *Host) create(name string, staged *store.DB, state persistentState) error {
	db, err := h.install(staged, dirGroups, name, state)
	if err == nil {
		h.start(name, db, state)
	}
	return err
}

// Promote makes this node's replica the only member of a new group, without the consent of the other members. It applies
// every entry in the local log, because any of them may have been acknowledged. number becomes the lowest possible
// store.Settings.Number. If the replica is damaged, Promote keeps the readable part and returns the number of lost keys.
func (h *Host) Promote(name string, group, number uint64) (lostKeys int, err error) {
	err = h.replacing(func() error {
		g := h.Group(name)
		if g == nil || !g.Status().HasData || g.group >= group {
			return fmt.Errorf("%s has no current copy of the state of %s", h.cfg.Self, name)
		}
		if g.end(keepFiles); g.disposition != keepFiles {
			return ErrClosed
		}
		db, state := store.Open(g.db.Load().Dir()), h.foundingState(group)
		fork := func(tx *store.Tx) error {
			tx.Fork(number, time.Now())
			settings := tx.Settings()
			settings.Primary = string(h.cfg.Self)
			tx.SetSettings(settings)
			return nil
		}
		err := g.fault
		if !errors.Is(err, store.ErrDamaged) {
			err = db.Update(true, func(tx *store.Tx) error {
				err := applyRemainingLog(tx, g.state.Applied)
				tx.SetMeta(stateRecord, state)
				return errors.Join(err, fork(tx))
			})
		}
		if err == nil {
			h.start(name, db, state)
			return nil
		}
		if errors.Is(err, store.ErrDamaged) {
			if lostKeys, err = h.salvage(name, db, state, fork); err == nil {
				return nil
			}
		}
		h.start(name, db, g.state)
		return err
	})
	return lostKeys, err
}

func applyRemainingLog(tx *store.Tx, applied uint64) error {
	for _, e := range tx.ReadLog(applied+1, math.MaxInt64, math.MaxInt64) {
		if isCommand(e.Type, e.Data) {
			c, err := store.DecodeCommand(e.Data)
			if err != nil {
				return err
			}
			tx.Apply(e.Index, c)
		}
	}
	tx.DeleteLog(0, math.MaxInt64)
	return nil
}

// salvage founds a group on the readable part of a damaged database.
func (h *Host) salvage(name string, damaged *store.DB, state persistentState, fork func(*store.Tx) error) (lostKeys int, err error) {
	staged, err := h.Stage()
	if err != nil {
		return 0, err
	}
	defer h.Discard(staged)
	if lostKeys, err = store.Salvage(damaged, staged); err != nil {
		return 0, err
	}
	if err := staged.Update(false, fork); err != nil {
		return 0, err
	}
	if err := h.create(name, staged, state); err != nil {
		return 0, err
	}
	damaged.Close()
	if _, err := h.move(damaged.Dir(), dirDamaged, name); err != nil { // the next start tries again
		h.log.Warn("cannot move a damaged replica away", "function", name, "err", err)
	}
	return lostKeys, nil
}

// joinRequest asks a node for the ID of a replica that the leader can add to its group.
type joinRequest struct {
	Group   uint64   `json:"group"`
	Applied uint64   `json:"applied"` // the leader's
	Members []uint64 `json:"members"` // as of Applied
}

func (h *Host) serveJoin(leader perigee.NodeID, name string, body io.Reader) (response []byte, err error) {
	var r joinRequest
	if err := json.NewDecoder(io.LimitReader(body, 1<<16)).Decode(&r); err != nil {
		return nil, fmt.Errorf("invalid join request: %w", err)
	}
	if filepath.Base(name) != name {
		return nil, fmt.Errorf("invalid database name %.80q", name)
	}
	var id uint64
	err = h.replacing(func() error {
		switch old := h.Group(name); {
		case old == nil:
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
		defer h.Discard(db)
		id = newID()
		return h.create(name, db, persistentState{Group: r.Group, ID: id, Inviter: leader})
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(id)
}
