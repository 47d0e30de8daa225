package kv

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/store"
)

// Restore loads a function's dump into the running node and makes the node its primary. next returns the parts that Dump
// produced, then io.EOF. Without any parts, the function starts with empty buckets. Restore never replaces state that
// is in use, and nothing is visible until the whole dump is on disk. A further cell, such as chat@3, follows its function.
func (s *Service) Restore(ctx context.Context, function string, next func() ([]byte, error)) error {
	st, err := s.groups.AwaitStorage(ctx)
	if err != nil {
		return err
	}
	s.awaitVacancy(ctx, group.KeyNamed(function))
	if err := s.checkRestorable(function); err != nil {
		return err
	}
	db, err := s.stageDump(st, function, partsOf(next))
	if err != nil {
		return err
	}
	defer st.Replicas.Discard(db)
	if err := s.checkRestorable(function); err != nil {
		return err
	}
	return s.createGroupFromDump(ctx, st, function, db)
}

// dumpSource passes the parts of a dump to its argument.
type dumpSource func(part func([]byte) error) error

// partsOf adapts a function that returns each part and then io.EOF.
func partsOf(next func() ([]byte, error)) dumpSource {
	return func(add func([]byte) error) error {
		for {
			part, err := next()
			if err == io.EOF {
				return nil
			}
			if err == nil {
				err = add(part)
			}
			if err != nil {
				return err
			}
		}
	}
}

// stageDump loads a dump into a staged database, which the caller discards.
func (s *Service) stageDump(st *group.Storage, function string, dump dumpSource) (*store.DB, error) {
	db, err := st.Replicas.Stage()
	if err != nil {
		return nil, err
	}
	loader, empty := &dumpLoader{db: db}, true
	err = dump(func(part []byte) error {
		if err := s.cfg.Full(); err != nil {
			return err
		}
		empty = false
		return loader.add(part)
	})
	err = cmp.Or(err, loader.finish())
	if err == nil && empty {
		err = db.Update(store.NoSync, func(tx *store.Tx) error {
			tx.SetSettings(store.Settings{Chooser: store.ChosenAutomatically})
			return nil
		})
	}
	if err != nil {
		st.Replicas.Discard(db)
		return nil, fmt.Errorf("restore the state of %s: %w", function, err)
	}
	return db, nil
}

// vacancyWait is how long the news that a function's cell 0 was restored may take to reach the node of another cell.
const vacancyWait = 10 * time.Second

// awaitVacancy waits until this node knows that a further cell needs data.
func (s *Service) awaitVacancy(ctx context.Context, key group.Key) {
	if key.Cell == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, vacancyWait)
	defer cancel()
	for ; ctx.Err() == nil; backoff.Sleep(ctx, 10*time.Millisecond) {
		if v := s.cfg.View(); key.AwaitsRestore(v) || key.Lost(v) || s.groups.LostHere(key) {
			return
		}
	}
}

func (s *Service) checkRestorable(function string) error {
	v, key := s.cfg.View(), group.KeyNamed(function)
	if rule, ok := key.MayStore(v, s.cfg.Self); !ok {
		return fmt.Errorf("%s may not store the state of %s (%s)", s.cfg.Self.ID, function, rule)
	}
	if err := s.groups.EnsureOpen(key); err != nil {
		return err
	}

	var hasState bool
	if key.LatestPrimary(v) != nil {
		hasState = !group.KeyNamed(function).Lost(v) && !s.groups.LostHere(group.KeyNamed(function))
	} else {
		hasState = s.groups.CellReplica(v, key) != nil || pathExists(restoredPath(s.cfg.Dir, function))
	}
	if hasState {
		return fmt.Errorf("the state of %s still has a primary or a standby and was not replaced: see `perigee state ls %s`", function, function)
	}
	return nil
}

func pathExists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

func (s *Service) createGroupFromDump(ctx context.Context, st *group.Storage, function string, db *store.DB) error {
	key := group.KeyNamed(function)
	generation := group.NextGeneration(key.LatestPrimary(s.cfg.View()))
	if err := db.View(func(tx *store.Tx) error {
		generation = max(generation, tx.Settings().Number%group.GenerationLimit)
		return nil
	}); err != nil {
		return err
	}
	if err := s.groups.Reserve(ctx, key, db); err != nil {
		return err
	}
	if err := s.groups.CreateGroup(st, key, generation, db); err != nil {
		return err
	}
	s.groups.AnnounceNewGroup(ctx, key)
	return nil
}

// loadDumpPart adds a part of a bucket dump to a database that is not in service yet.
func loadDumpPart(db *store.DB, part []byte, mode store.SyncMode) error {
	in := bufio.NewReader(bytes.NewReader(part))
	line, err := in.ReadBytes('\n')
	var header dumpHeader
	if err := errors.Join(err, json.Unmarshal(line, &header)); err != nil {
		return err
	}
	return db.Update(mode, func(tx *store.Tx) error {
		tx.SetSettings(store.Settings{
			Number:  max(tx.Settings().Number, header.Number+1),
			Chooser: header.Chooser,
		})
		for _, one := range header.Buckets {
			b := tx.Bucket(one.Name)
			if b == nil {
				b = tx.CreateBucket(store.Bucket{
					Name:    one.Name,
					Limits:  nats.DecodeLimits(one.Name, one.Limits),
					Created: time.Now(),
				})
			}
			for range one.Entries {
				e, err := nats.Read(in)
				if err != nil {
					return err
				}
				tx.Import(b, *e)
			}
		}
		return nil
	})
}

// restoredDir holds the databases that a Restorer has written, until the node starts them.
const restoredDir = "restored"

func restoredPath(dir, function string) string { return filepath.Join(dir, restoredDir, function) }

// Restorer writes dumps into the state directory of a node that is not running. When the node starts, it becomes the
// primary of those functions.
type Restorer struct {
	dir       string
	lock      *os.File
	databases map[string]*dumpLoader // databases being restored, by function name
}

// OpenRestorer opens a state directory, and creates it if necessary.
func OpenRestorer(dir string) (*Restorer, error) {
	r := &Restorer{dir: dir, databases: map[string]*dumpLoader{}}
	var err error
	if r.lock, err = group.LockDir(dir); err == nil {
		err = os.MkdirAll(filepath.Join(dir, restoredDir), 0o700)
	}
	return r, err
}

// Close releases the directory. Every dump whose last part Add has accepted is on the disk.
func (r *Restorer) Close() {
	for _, l := range r.databases {
		incomplete := l.snapshot != nil
		_ = l.close() // fails only for an incomplete snapshot
		l.db.Close()
		if incomplete {
			_ = os.RemoveAll(l.db.Dir()) // the caller is already reporting why the restore failed
		}
	}
	if r.lock != nil {
		r.lock.Close()
	}
}

// Add writes a part of a function's dump.
func (r *Restorer) Add(function string, part []byte) error {
	if err := r.add(function, part); err != nil {
		return fmt.Errorf("restore the state of %s: %w", function, err)
	}
	return nil
}

func (r *Restorer) add(function string, part []byte) error {
	if _, err := group.ParseKey(function); err != nil {
		return err
	}
	if r.databases[function] == nil {
		for name, other := range r.databases {
			if other.snapshot != nil {
				return fmt.Errorf("the last part of the snapshot of %s is missing", name)
			}
			other.db.Release()
		}
		db, err := store.Create(restoredPath(r.dir, function))
		if err != nil {
			return err
		}
		r.databases[function] = &dumpLoader{db: db, syncMode: store.Sync}
		if err := r.syncDirs(); err != nil {
			return err
		}
	}
	return r.databases[function].add(part)
}

// Rebuild is the alternative to Add for a source that creates a function's whole database in a directory. Its argument is
// internal to Perigee.
func (r *Restorer) Rebuild(function string, create func(dir string) (*store.DB, error)) error {
	if _, err := group.ParseKey(function); err != nil {
		return err
	}
	db, err := create(restoredPath(r.dir, function))
	if err != nil {
		return err
	}
	defer db.Close()
	return errors.Join(db.Update(store.Sync, forkSnapshot), r.syncDirs())
}

func (r *Restorer) syncDirs() error {
	return errors.Join(osfile.SyncDir(filepath.Join(r.dir, restoredDir)), osfile.SyncDir(r.dir), osfile.SyncDir(filepath.Dir(r.dir)))
}

// startRestoredGroups starts the databases that a Restorer has written. The name of a function sorts before those of its cells.
func (s *Service) startRestoredGroups(ctx context.Context, st *group.Storage) error {
	entries, _ := os.ReadDir(filepath.Join(s.cfg.Dir, restoredDir)) // usually there is no such directory
	var errs []error
	for _, e := range entries {
		v, function := s.cfg.View(), e.Name()
		db := store.Open(restoredPath(s.cfg.Dir, function))
		switch key := group.KeyNamed(function); {
		case key.LatestPrimary(v) != nil:
			errs = append(errs, st.Replicas.KeepAside(function, db))
		case v.Desired.Functions[key.Function] != nil:
			errs = append(errs, s.createGroupFromDump(ctx, st, function, db))
		}
		db.Close()
	}
	return errors.Join(errs...)
}

// HasRestored reports whether a Restorer has written the state of a function or a cell that the node has yet to start.
func (s *Service) HasRestored(name string) bool {
	_, err := os.Stat(restoredPath(s.cfg.Dir, name))
	return err == nil
}
