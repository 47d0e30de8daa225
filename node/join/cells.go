package join

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// A backup has the state of each of a function's groups under the group's name, such as chat for cell 0 and chat@3.

// Cells returns the names of a function's further cells, whether or not the backup has their state. For a continuous backup, the
// result can grow when the function's cell 0 is rebuilt.
func (b *Backup) Cells(function string) (names []string) {
	for _, c := range b.registry(function).Ready() {
		names = append(names, group.Key{Function: function, Cell: c.Number}.String())
	}
	return names
}

// registry prefers the list in the state of cell 0, because that is the one that a restore puts into service.
func (b *Backup) registry(function string) *perigee.CellRegistry {
	if stored, ok := b.registries[function]; ok {
		return stored
	}
	return b.publishedRegistry(function)
}

func (b *Backup) publishedRegistry(function string) *perigee.CellRegistry {
	if h := group.LatestPrimary(b.view(), function); h != nil {
		return h.Cells
	}
	return nil
}

func (b *Backup) view() *perigee.View { return &perigee.View{Desired: b.Desired()} }

// MayHoldGroup is like MayHold for the name of a group, and also applies its jurisdiction.
func (b *Backup) MayHoldGroup(name string) bool {
	key := group.KeyNamed(name)
	fn := b.Desired().Functions[key.Function]
	_, allowed := key.MayHandle(b.view(), b.author)
	return allowed && (fn == nil || b.MayHold(fn))
}

// summarizeCells lists the missing cells of a function whose cell 0 is in the backup.
func (b *Backup) summarizeCells(function string) {
	for _, name := range b.Cells(function) {
		if b.HasState(name) {
			continue
		}
		b.Stateless = append(b.Stateless, name)
		if b.MayHoldGroup(name) {
			b.Unreached = append(b.Unreached, name)
		}
	}
}

// pendingCells returns the cells of a function that a restore has not put on the first node.
func (b *Backup) pendingCells(function string, first perigee.NodeClaims) (list []Pending) {
	for _, name := range b.Cells(function) {
		rule, allowed := group.KeyNamed(name).MayHandle(b.view(), first)
		if !allowed || !b.HasState(name) {
			list = append(list, Pending{Function: name, Kind: "state", Rule: rule})
		}
	}
	return list
}

// RebuildGroup is backup.Reader.Group with the checks that keep the streams of a function's cells consistent. Rebuild cell 0
// first. It is internal to Perigee, and not safe for concurrent use.
func (b *Backup) RebuildGroup(ctx context.Context, r *backup.Reader, name, dir string) (*store.DB, backup.GroupInfo, error) {
	key := group.KeyNamed(name)
	if b.pinned[key.Function] == nil {
		pinned, err := r.Pin(ctx, append(b.Cells(key.Function), key.Function))
		if err != nil {
			return nil, backup.GroupInfo{}, err
		}
		b.pinned[key.Function] = pinned
	}
	db, info, err := b.pinned[key.Function].Group(ctx, name, dir)
	if err != nil {
		return nil, info, err
	}
	if key.Cell == 0 {
		err = checkNotDeleted(b.Desired(), name, info.Group)
	} else {
		err = b.checkHistory(key, info.Group)
	}
	if err == nil && key.Cell == 0 {
		err = db.Update(store.NoSync, func(tx *store.Tx) error { b.completeRegistry(tx, name); return nil })
	}
	if err != nil {
		db.Close()
		return nil, info, errors.Join(err, os.RemoveAll(dir))
	}
	return db, info, nil
}

// checkNotDeleted refuses the cell 0 of an earlier function with the same name. Uploads stop when a function is removed, so
// its stream still ends with the deleted data until the next group has uploaded a full copy.
func checkNotDeleted(d *perigee.Desired, function string, id uint64) error {
	if markers := d.DeletedGroups[function]; len(markers) > 0 && id <= group.IDOf(markers[0]) {
		return fmt.Errorf("%w of the state of %s since it was deleted and the function was deployed again: choose another time with --at", backup.ErrNoCopy, function)
	}
	return nil
}

// completeRegistry adds the cells that only the records know, because the uploads of cell 0 were behind.
func (b *Backup) completeRegistry(tx *store.Tx, function string) {
	settings := tx.Settings()
	for _, c := range b.publishedRegistry(function).Ready() {
		if stored, known := settings.Cells.Find(c.Number); !known || (stored.Pending && stored.Group <= c.Group) { // a cell that has retired since has a higher one
			settings.Cells, settings.Uses = settings.Cells.With(c), settings.Uses|store.Cells
			tx.SetSettings(settings)
		}
	}
	b.registries[function] = settings.Cells
}

// checkHistory refuses a cell and a cell 0 that are on different sides of a restore of their function. Such a restore raises
// the lowest Raft group ID in each entry of the registry.
func (b *Backup) checkHistory(key group.Key, id uint64) error {
	stored, _ := b.registry(key.Function).Find(key.Cell)
	published, _ := b.publishedRegistry(key.Function).Find(key.Cell)
	if id < stored.Group || (stored.Group < published.Group && published.Group <= id) {
		return fmt.Errorf("%w of %s that matches the rest of %s, whose state had been replaced but was not fully uploaded: choose another time with --at", backup.ErrNoCopy, key, key.Function)
	}
	return nil
}

// Lag reports whether the uploads of a group to a continuous backup were failing. Its result is internal to Perigee.
func (b *Backup) Lag(name string) (backup.Lag, bool) {
	if h := group.KeyNamed(name).LatestPrimary(b.view()); h != nil && b.continuous {
		return b.uploads.Lag(name, h)
	}
	return backup.Lag{}, false
}
