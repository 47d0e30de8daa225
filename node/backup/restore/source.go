package restore

import (
	"bufio"
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/backupfile"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/store"
)

// Source is a verified backup file, or a continuous backup as of a time.
type Source struct {
	Path      string       `json:"path"` // the file's absolute path, or the name of the destination
	CreatedAt time.Time    `json:"made"`
	Backup    *join.Backup `json:"-"`

	Offsite *backup.Reader `json:"-"` // Offsite is nil for a file.
	// Later has the backups from after the chosen time, newest first. They supply revocations and hard rules.
	Later []*join.Backup `json:"-"`
	// LaterErr says why Later may lack the newest records.
	LaterErr error   `json:"-"`
	Machine  Machine `json:"-"`
	// Bypassed collects the damaged objects that reading could do without.
	Bypassed []string `json:"-"`
	// Meter, if set, returns a writer that counts the bytes of one upload to a node. size is 0 if it is unknown.
	Meter func(label string, size int64) io.Writer `json:"-"`

	files        []*Source // see Unlock
	operators    []ed25519.PrivateKey
	nodeData     *backup.NodeData // nil until it is needed
	at           time.Time        // the chosen time of a continuous backup; zero = the newest
	rebuiltBytes map[string]int64 // the size of each group that was downloaded from a continuous backup
}

// Machine describes the place where a backup is unpacked.
type Machine struct {
	Claims  perigee.NodeClaims // its region is "" if it is unknown
	Cluster *perigee.Desired   // the functions and regions of the running cluster; optional
	Removed *perigee.Desired   // the restrictions of its removed functions; see Source.AddRemovals
}

// Open reads and verifies a backup file.
func Open(path string) (*Source, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	in, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	b, err := join.ReadBackup(bufio.NewReader(in))
	if err != nil {
		return nil, fmt.Errorf("verify %s: %w", path, err)
	}
	return &Source{Path: abs, CreatedAt: b.Made, Backup: b}, nil
}

// AddRemovals asks the running cluster for the restrictions of the backup's functions that it has removed. They may be stricter
// than those in any backup. Machine.Cluster must be set.
func (s *Source) AddRemovals(ctx context.Context, c *admin.Client) (err error) {
	removed := map[string]*perigee.Function{}
	for name := range s.Backup.Desired().Functions {
		if s.Machine.Cluster.Functions[name] != nil {
			continue
		}
		removed[name], err = c.Removed(ctx, name)
		if err != nil {
			return err
		}
	}
	s.Machine.Removed = &perigee.Desired{Functions: removed, Regions: s.Machine.Cluster.Regions}
	return nil
}

// Rules returns the newest known placement of a function.
func (s *Source) Rules(function string) (*perigee.Policy, *perigee.Regions) {
	fn, regions := s.Newest(function)
	if fn == nil {
		return &perigee.Policy{}, regions
	}
	return fn.Policy(), regions
}

// Newest returns the newest known form of a function, or nil.
func (s *Source) Newest(function string) (*perigee.Function, *perigee.Regions) {
	known := []*perigee.Desired{s.Machine.Cluster, s.Machine.Removed}
	for _, b := range s.Later {
		known = append(known, b.Desired())
	}
	for _, d := range append(known, s.Backup.Desired()) {
		if d != nil && d.Functions[function] != nil {
			return d.Functions[function], d.Regions
		}
	}
	return nil, s.Backup.Desired().Regions
}

// LaterOverrides returns the placement overrides with a hard rule that the backup lacks, by function. It leaves out those that
// only loosen the backup's rules, because the restore may be meant to undo them.
func (s *Source) LaterOverrides() map[string]*perigee.Policy {
	overrides := map[string]*perigee.Policy{}
	for name, saved := range s.Backup.Desired().Functions {
		newest, regions := s.Newest(name)
		if newest.Placement != nil && placement.Loosens(saved.Policy(), newest.Placement, regions) != "" {
			overrides[name] = newest.Placement
		}
	}
	return overrides
}

// CheckMachine returns an error unless a function's Rules allow its code and data on the Machine. For the name of a cell, its
// jurisdiction applies too.
func (s *Source) CheckMachine(function string) error {
	key, at := group.KeyNamed(function), s.Machine.Claims
	p, regions := s.Rules(key.Function)
	jurisdiction, within := key.MayHandle(&perigee.View{Desired: &perigee.Desired{Regions: regions}}, at)
	if at.Region == "" && !within {
		return fmt.Errorf("%s has the %s, and would be unpacked on this machine: say where it is with --region", function, jurisdiction)
	}
	if at.Region == "" && len(p.Residency)+len(p.Pin)+len(p.Forbid) > 0 {
		return fmt.Errorf("%s has hard placement rules, and would be unpacked on this machine: say where it is with --region", function)
	}
	if _, ok := regions.Lookup(at.Region); !ok && at.Region != "" {
		return fmt.Errorf("unknown region %.40q: `perigee region ls` lists the regions", at.Region)
	}
	if rule, ok := placement.Allowed(p, at, regions); !ok || !within {
		return fmt.Errorf("%s may not be unpacked on this machine in %s (%s): run the command on an allowed one", function, at.Region, cmp.Or(rule, jurisdiction))
	}
	return nil
}

// scan passes some files and the dumps of some functions to h. They are unverified until it has returned nil.
func (s *Source) scan(ctx context.Context, files []perigee.Digest, functions []string, h backupfile.Handler) error {
	if s.Offsite == nil {
		return s.scanFile(ctx, files, functions, h)
	}
	for _, d := range files {
		if !s.Backup.HasBundle(d) {
			continue
		}
		if err := s.downloadFile(ctx, d, h); err != nil {
			return err
		}
	}
	return s.Rebuild(ctx, functions, func(function string, data Data) error {
		return data.Dump(func(part []byte) error { return h.State(function, part) })
	})
}

func (s *Source) scanFile(ctx context.Context, files []perigee.Digest, functions []string, h backupfile.Handler) error {
	in, err := os.Open(s.Path)
	if err != nil {
		return err
	}
	defer in.Close()
	return backupfile.Read(bufio.NewReader(in), backupfile.Handler{
		Head:   s.Backup.SameHead,
		Record: func([]byte) error { return nil },
		Bundle: func(d perigee.Digest, size int64, r io.Reader) error {
			if ctx.Err() != nil || !slices.Contains(files, d) {
				return ctx.Err()
			}
			return h.Bundle(d, size, r)
		},
		State: func(function string, part []byte) error {
			if ctx.Err() != nil || !slices.Contains(functions, function) {
				return ctx.Err()
			}
			return h.State(function, part)
		},
	})
}

func (s *Source) downloadFile(ctx context.Context, d perigee.Digest, h backupfile.Handler) error {
	r, size, err := s.Offsite.File(ctx, d)
	if err != nil {
		return err
	}
	defer r.Close()
	hash := digest.New()
	if err := h.Bundle(d, size, io.TeeReader(r, hash)); err != nil {
		return err
	}
	if _, err := io.Copy(hash, r); err != nil {
		return err
	}
	if got := digest.FromHash(hash); got != d {
		return fmt.Errorf("the backup of the file %s has the digest %s", d, got)
	}
	return nil
}

// Data is a function's state, rebuilt in the temporary directory.
type Data struct {
	*kv.Offline
	Time time.Time // the time of the backup file, or of the newest change in a continuous backup
}

// Rebuild unpacks the state of each function or cell in turn, passes it to use, and deletes it.
func (s *Source) Rebuild(ctx context.Context, functions []string, use func(function string, data Data) error) error {
	for _, function := range functions {
		if err := s.checkReadable(function); err != nil {
			return err
		}
	}
	temp, err := os.MkdirTemp(osfile.ScratchDir(), "perigee-restore-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	dir := filepath.Join(temp, "state")
	if s.Offsite == nil {
		return s.rebuildFromFile(ctx, dir, functions, use)
	}
	for _, function := range functions {
		data, err := s.download(ctx, function, dir)
		if err != nil {
			return err
		}
		if err := errors.Join(use(function, data), data.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (s *Source) checkReadable(name string) error {
	if err := s.CheckMachine(name); err != nil || s.Backup.HasState(name) {
		return err
	}
	return s.errLacks("state", name)
}

// download rebuilds a group of a continuous backup in a new directory.
func (s *Source) download(ctx context.Context, name, dir string) (Data, error) {
	db, info, err := s.Backup.RebuildGroup(ctx, s.Offsite, name, dir)
	if err != nil {
		return Data{}, err
	}
	s.noteBypassed(info.Damaged)

	if s.rebuiltBytes == nil {
		s.rebuiltBytes = map[string]int64{}
	}
	err = db.View(func(tx *store.Tx) error {
		s.rebuiltBytes[name] = tx.StoredBytes()
		return nil
	})
	if err != nil {
		db.Close()
		return Data{}, err
	}
	return Data{kv.NewOffline(name, db), info.Time.UTC()}, nil
}

// rebuildFromFile makes one pass over the file, in which the parts of a function are consecutive.
func (s *Source) rebuildFromFile(ctx context.Context, dir string, functions []string, use func(string, Data) error) error {
	var current *kv.Offline
	var name string
	finish := func(err error) error {
		if current == nil {
			return err
		}
		data := Data{current, s.CreatedAt}
		current, err = nil, cmp.Or(err, data.Finish())
		if err == nil {
			err = use(name, data)
		}
		return errors.Join(err, data.Close())
	}
	return finish(s.scanFile(ctx, nil, functions, backupfile.Handler{State: func(function string, part []byte) error {
		if function != name {
			if err := finish(nil); err != nil {
				return err
			}
			db, err := store.Create(dir)
			if err != nil {
				return err
			}
			name, current = function, kv.NewOffline(function, db)
		}
		return current.Add(part)
	}}))
}

func (s *Source) noteBypassed(damaged []*backup.DamageError) {
	for _, d := range damaged {
		s.Bypassed = append(s.Bypassed, d.Object)
	}
}

func (s *Source) errLacks(kind, function string) error {
	return fmt.Errorf("%s lacks the %s of %s: use another time, or a backup from a place that its hard rules allow", s.Path, kind, function)
}
