package replica

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/storage/store"
)

// noteFile holds the Note in the directory of a replica that was set aside.
const noteFile = "aside.json"

// Note says which writes a set-aside replica may have that are nowhere else. It is zero if that is unknown.
type Note struct {
	Group uint64 `json:"group,omitempty"`
	// LastWrite is the index of its last write. It is 0 if it has none, or none that the other side of its fork lacks.
	LastWrite uint64 `json:"last_write,omitempty"`
	Forked    bool   `json:"forked,omitempty"`   // it gave way to another copy of the same group
	Replaced  bool   `json:"replaced,omitempty"` // it is damaged, and a new group has started on this node since

	// Settled is set if its log has no command that it has not applied. Written is then the position of LastWrite.
	Settled bool     `json:"settled,omitempty"`
	Written position `json:"written,omitzero"`

	// Only the groups of a function with further cells have these fields.
	Era     int64  `json:"era,omitempty"`     // see store.Settings.Era
	Applied uint64 `json:"applied,omitempty"` // the index of its last applied entry
}

// HasOwnWrites reports whether the replica is known to have writes that a group with the given origin lacks.
func (n Note) HasOwnWrites(o Origin) bool {
	missingFromOrigin := n.Forked || n.Group != o.Group || n.LastWrite > o.Index
	return n.LastWrite > 0 && missingFromOrigin
}

// IsContainedIn reports whether a promotion is proved to have kept every write of the replica. Indexes alone prove nothing, because
// the promoted copy may have had other entries there. Two copies with entries from one leader agree up to the earlier of them.
func (n Note) IsContainedIn(o Origin) bool {
	if !n.Settled || n.Forked || o.Restored || n.Group != o.Group {
		return false
	}

	own, kept := n.Written, o.Written
	hasSameLeader := own.Term == kept.Term && own.Start == kept.Start && own.Mark == kept.Mark && own.Mark > markUnknown
	return n.LastWrite == 0 || (hasSameLeader && own.Index <= kept.Index)
}

// writeNote is called just before the replica is set aside, when its database is closed.
func (g *Group) writeNote(dir string) {
	note := Note{Group: g.group, LastWrite: g.state.LastWrite, Forked: g.winner != nil}
	if isSettled(dir, g.state.Applied) {
		note.Settled, note.Written = true, g.lineage.at(note.LastWrite)
	}
	if era := g.settings.Era(); era != 0 {
		note.Era, note.Applied = era, g.state.Applied
	}
	if note.Forked {
		if last := g.lineage.at(note.LastWrite); g.winner.has(last) && g.winner.Lineage.at(last.Index).Term != 0 {
			note.LastWrite = 0
		}
	}
	g.host.storeNote(dir, note)
}

// isSettled reports whether a database is known to have no command after an index. Its leader may have acknowledged one.
func isSettled(dir string, applied uint64) (settled bool) {
	db := store.Open(dir)
	defer db.Close()
	err := db.View(func(tx *store.Tx) error {
		rest := tx.ReadLog(applied+1, math.MaxInt64, math.MaxInt64)
		settled = !slices.ContainsFunc(rest, func(e store.LogEntry) bool { return isCommand(e.Type, e.Data) })
		return nil
	})
	return err == nil && settled
}

func (h *Host) storeNote(dir string, note Note) {
	data, _ := json.Marshal(note) // only numbers
	if err := osfile.WriteSync(filepath.Join(dir, noteFile), data); err != nil {
		h.log.Warn("cannot record why a replica is out of service", "dir", dir, "err", err)
	}
}

// noteReplaced keeps the damaged copies of a database from being offered for salvage again.
func (h *Host) noteReplaced(name string) {
	h.replaceRepairs(name)           // it was not copied from another node
	damaged, _ := h.list(dirDamaged) // a copy without the note is merely offered again
	for _, s := range damaged {
		if s.Name == name && !s.Note().Replaced {
			h.storeNote(s.Dir, Note{Replaced: true})
		}
	}
}

// Note reads the note of a set-aside database.
func (s Stored) Note() (n Note) {
	if data, err := os.ReadFile(filepath.Join(s.Dir, noteFile)); err == nil {
		_ = json.Unmarshal(data, &n) // a damaged note says nothing
	}
	return n
}

// withUnused runs f unless a concurrent call has taken a database out of Unused.
func (h *Host) withUnused(s Stored, f func() error) error {
	return h.replacing(s.Name, func() error {
		unused, err := h.Unused()
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(unused, func(other Stored) bool { return other.Dir == s.Dir }) {
			return fmt.Errorf("%s no longer has that copy of the state of %s", h.cfg.Self, s.Name)
		}
		return f()
	})
}

// DeleteUnused deletes a database that Unused has listed.
func (h *Host) DeleteUnused(s Stored) error {
	return h.withUnused(s, func() error { return h.Delete(s.Dir) })
}

// ReinstateOptions apply only to an intact database.
type ReinstateOptions struct {
	KeepOriginal bool          // by default, the original is deleted once its copy is in service
	Restore      store.Restore // becomes the copy's Settings.Restore
}

// Reinstate starts a new group from a database that Unused has listed, as Promote does from a replica. Any present replica
// is set aside. Of a damaged database, it keeps the readable part and returns the number of lost keys. group is the ID of
// the new group. number is its lowest possible Settings.Number, which begins the version of every new write, so that no
// ETag is used twice.
func (h *Host) Reinstate(s Stored, group, number uint64, options ReinstateOptions) (lostKeys int, err error) {
	err = h.withUnused(s, func() error {
		if old := h.Group(s.Name); old != nil && old.group >= group {
			return fmt.Errorf("the state of %s was replaced in the meantime", s.Name)
		}

		db, state := store.Open(s.Dir), h.foundingState(group) // this node is the only member
		defer db.Close()
		if s.Damaged {
			lostKeys, err = h.salvage(s.Name, db, state, number) // also starts the group
			return err
		}

		// A copy is made so that a failure leaves the original as it was.
		staged, err := h.Stage()
		if err != nil {
			return err
		}
		defer h.Discard(staged) // deletes nothing once create has moved the files
		if err := store.Copy(db, staged); err != nil {
			return err
		}

		// Copy omits the log. As in Promote, any entry in it may have been acknowledged, so the remaining ones are
		// applied. The update need not be durable, because create syncs the database.
		if err := db.View(func(original *store.Tx) error {
			return staged.Update(store.NoSync, func(tx *store.Tx) error {
				var old persistentState
				original.Meta(stateRecord, &old)
				_, err := applyRemainingLog(original, tx, old.Applied)
				tx.SetRestore(options.Restore)
				h.cfg.Forking(s.Name, group, true, tx) // lets the caller edit the copy, which has been out of service
				h.fork(tx, state, number, Origin{})    // unlike a promotion, this records no Origin
				return err
			})
		}); err != nil {
			return err
		}

		if err := h.create(s.Name, staged, state); err != nil || options.KeepOriginal {
			return err
		}
		db.Close()
		if err := h.Delete(s.Dir); err != nil {
			h.log.Warn("cannot delete the original of a reinstated copy", "function", s.Name, "err", err)
		}
		return nil
	})
	return lostKeys, err
}
