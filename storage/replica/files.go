package replica

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/storage/store"
)

// Subdirectories of Config.Dir.
const (
	dirGroups  = "groups"
	dirAside   = "aside"
	dirDamaged = "damaged"
	dirTemp    = "tmp"
)

// Stored is a database directory.
type Stored struct {
	Name    string
	Dir     string
	Since   time.Time // when it was moved to its present place
	Damaged bool
}

// list returns the databases in a subdirectory, oldest first.
func (h *Host) list(subdir string) (list []Stored, err error) {
	entries, err := os.ReadDir(filepath.Join(h.cfg.Dir, subdir))
	for _, e := range entries {
		suffix := filepath.Ext(e.Name())
		name := strings.TrimSuffix(e.Name(), suffix)
		if nanos, err := strconv.ParseInt(strings.TrimPrefix(suffix, "."), 10, 64); err == nil {
			list = append(list, Stored{name, filepath.Join(h.cfg.Dir, subdir, e.Name()), time.Unix(0, nanos).UTC(), subdir == dirDamaged})
		}
	}
	slices.SortFunc(list, func(a, b Stored) int { return a.Since.Compare(b.Since) })
	return list, err
}

// TempFile returns a file without a name on the disk of the replica. It disappears when it is closed.
func (g *Group) TempFile() (*os.File, error) {
	f, err := osfile.CreateTemp(filepath.Join(g.host.cfg.Dir, dirTemp), "spill")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Unused returns the databases that were set aside or found damaged. Nothing writes to them.
func (h *Host) Unused() ([]Stored, error) {
	aside, err := h.list(dirAside)
	damaged, errDamaged := h.list(dirDamaged)
	return append(aside, damaged...), cmp.Or(err, errDamaged)
}

// load finds the replicas on the disk.
func (h *Host) load() error {
	if err := os.RemoveAll(filepath.Join(h.cfg.Dir, dirTemp)); err != nil {
		return err
	}
	for _, subdir := range []string{dirGroups, dirAside, dirDamaged, dirTemp} {
		if err := os.MkdirAll(filepath.Join(h.cfg.Dir, subdir), 0o700); err != nil {
			return err
		}
	}
	if err := errors.Join(osfile.SyncDir(h.cfg.Dir), osfile.SyncDir(filepath.Dir(h.cfg.Dir))); err != nil {
		return err
	}

	stored, err := h.list(dirGroups)
	if err != nil {
		return err
	}

	copies := map[string][]Stored{}
	for _, s := range stored {
		copies[s.Name] = append(copies[s.Name], s)
	}
	for name := range copies {
		h.unopened[name] = &unopened{copies: copies[name], opening: make(chan struct{}, 1)}
	}
	maps.DeleteFunc(h.witness.Exposed, func(name string, _ perigee.NodeID) bool { return copies[name] == nil })

	// A few replicas are not worth postponing. Surplus copies must be set aside before anybody calls Unused.
	return h.EnsureAllOpen(func(name string) bool { return len(copies) <= concurrentOpens || len(copies[name]) > 1 })
}

// loadNewest starts the last of one database's copies, and disposes of the others.
func (h *Host) loadNewest(copies []Stored) error {
	var group uint64 // the ID in the newest copy; 0 if that is damaged
	for i, s := range slices.Backward(copies) {
		db := store.Open(s.Dir)
		state, err := readState(db)
		if err == nil && i == len(copies)-1 { // an older copy must not take the place of a damaged one
			group = state.Group
			h.startStored(s.Name, db, state)
			continue
		}

		db.Close()
		switch {
		case errors.Is(err, store.ErrDamaged):
			h.log.Error("cannot open a damaged replica", "function", s.Name, "err", err)
			h.noteRepair(s.Name, err)
			_, err = h.move(s.Dir, dirDamaged, s.Name)
		case err == nil && group == state.Group: // a crash interrupted the installation of a snapshot
			err = h.Delete(s.Dir)
		case err == nil:
			// This copy is from another group, or its replacement is damaged. It may hold data that no other copy has.
			_, err = h.move(s.Dir, dirAside, s.Name)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", s.Dir, err)
		}
	}
	return nil
}

// Stage returns an empty database for the caller to fill and pass to Found, KeepAside or Discard. It does not survive a
// restart.
func (h *Host) Stage() (*store.DB, error) {
	return store.Create(filepath.Join(h.cfg.Dir, dirTemp, strconv.FormatUint(newID(), 10)))
}

// Discard deletes a staged database.
func (h *Host) Discard(db *store.DB) {
	db.Close()
	_ = os.RemoveAll(db.Dir()) // the next start empties the directory
}

// KeepAside makes a staged database durable and lists it in Unused.
func (h *Host) KeepAside(name string, db *store.DB) error {
	_, err := h.install(db, dirAside, name, persistentState{})
	return err
}

// install writes the Raft state into a staged database, syncs it, and moves it into a subdirectory.
func (h *Host) install(db *store.DB, subdir, name string, state persistentState) (*store.DB, error) {
	err := db.Update(store.Sync, func(tx *store.Tx) error { tx.SetMeta(stateRecord, state); return nil })
	db.Close()
	if err != nil {
		return nil, err
	}
	if err := osfile.SyncDir(db.Dir()); err != nil {
		return nil, err
	}
	dir, err := h.move(db.Dir(), subdir, name)
	if err != nil && dir != "" { // the caller keeps its old database, which this one would replace at the next start
		err = errors.Join(err, osfile.Rename(dir, db.Dir()))
	}
	return store.Open(dir), err
}

// move renames a closed database. Its new name sorts after those of the other databases with that name, whatever the
// clock says.
func (h *Host) move(from, subdir, name string) (string, error) {
	others, err := h.list(subdir)
	if err != nil {
		return "", err
	}
	suffix := time.Now().UnixNano()
	for _, other := range others {
		if other.Name == name {
			suffix = max(suffix, other.Since.UnixNano()+1)
		}
	}
	to := filepath.Join(h.cfg.Dir, subdir, name+"."+strconv.FormatInt(suffix, 10))
	if err := osfile.Rename(from, to); err != nil {
		return "", err
	}
	return to, errors.Join(osfile.SyncDir(filepath.Dir(to)), osfile.SyncDir(filepath.Dir(from)))
}

// Delete removes a closed database. It renames the directory first, so that a crash cannot leave a part of it in place.
func (h *Host) Delete(dir string) error {
	temp := filepath.Join(h.cfg.Dir, dirTemp, strconv.FormatUint(newID(), 10))
	if err := osfile.Rename(dir, temp); err != nil {
		return err
	}
	return errors.Join(osfile.SyncDir(filepath.Dir(dir)), os.RemoveAll(temp))
}

// deleteDamaged removes the damaged copies of a database, once it has been replaced.
func (h *Host) deleteDamaged(name string) error {
	damaged, err := h.list(dirDamaged)
	for _, s := range damaged {
		if s.Name == name {
			err = errors.Join(err, h.Delete(s.Dir))
		}
	}
	return err
}
