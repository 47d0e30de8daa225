package join

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/store"
)

// ReadOffsite is ReadBackup for a continuous backup. It verifies only the records, and assumes that the listed files and
// groups are complete. Its argument is internal to Perigee.
func ReadOffsite(ctx context.Context, r *backup.Reader) (*Backup, error) {
	c := r.Cluster
	b := &Backup{
		Cluster:    c.ID,
		Epoch:      c.Epoch,
		Node:       c.Node,
		Made:       c.Time.UTC(),
		Missing:    []string{}, // [] instead of null in JSON
		Fallbacks:  slices.Clone(c.Fallbacks),
		Services:   slices.Clone(c.Services),
		genesis:    c.Genesis,
		addresses:  c.Addresses,
		continuous: true,
		author:     perigee.NodeClaims{Region: c.Region},
		journal:    c.Journal,
		registries: map[string]*perigee.CellRegistry{},
		uploads:    c.Uploads,
		pinned:     map[string]*backup.Reader{},
	}
	if err := b.openRecords(c.Records); err != nil {
		return nil, err
	}

	// The records describe every backup destination of the cluster. Take the settings of the one that is being read.
	for _, d := range b.metadataHistory.Backups() {
		if d.Service == c.Service {
			b.WithSecrets = d.Secrets
		}
		if d.Off && d.Service == c.Service {
			b.Disabled = d.Since
		}
	}

	groups, err := r.Groups(ctx)
	if err != nil {
		return nil, err
	}
	files, kept := map[perigee.Digest]bool{}, map[string]bool{}
	for _, name := range groups {
		// Outdated state must not be restored, because it would keep out the current state from another destination. A copy
		// counts as outdated if the hard rules or the group's jurisdiction exclude this destination's region (b.author).
		if !b.MayHoldGroup(name) {
			b.Stranded = append(b.Stranded, name)
			continue
		}

		// A group counts as restorable state only if the records name a primary for its function.
		kept[name] = len(b.Desired().Primaries[group.KeyNamed(name).Function]) > 0
	}

	for _, fn := range b.Desired().Functions {
		for _, d := range FilesOf(append([]*perigee.Revision{fn.Live}, fn.Kept...)...) {
			if r.HasFile(d) {
				files[d] = true
			}
		}
	}

	b.listMissingContents(files, kept)
	return b, nil
}

// FilesOf lists the bundles, engines and image layers of revisions, each once.
func FilesOf(revisions ...*perigee.Revision) (files []perigee.Digest) {
	add := func(d perigee.Digest) {
		if !d.IsZero() && !slices.Contains(files, d) {
			files = append(files, d)
		}
	}
	for _, rev := range revisions {
		add(rev.Bundle)
		add(rev.Manifest.Engine)
		for _, layer := range rev.Manifest.Layers() {
			add(layer.Digest)
		}
	}
	return files
}

// download passes the files of some functions to put, and rebuilds their state in the node's directory. Damage leaves that part
// of a function pending, so that it does not hold up the others.
func (cfg RestoreConfig) download(ctx context.Context, functions []*perigee.Function, out *Restored, put func(perigee.Digest, int64, io.Reader) error) error {
	restorer, err := kv.OpenRestorer(cfg.Dir.Path("buckets"))
	if err != nil {
		return err
	}
	defer restorer.Close()
	b, tried := out.Backup, map[perigee.Digest]bool{}
	for _, fn := range functions {
		if cfg.Progress != nil {
			cfg.Progress(fn.Name)
		}
		for _, d := range FilesOf(append([]*perigee.Revision{fn.Live}, fn.Kept...)...) {
			if tried[d] || !b.HasBundle(d) {
				continue
			}
			r, size, err := cfg.Offsite.File(ctx, d)
			if err == nil {
				err = errors.Join(put(d, size, r), r.Close())
			}
			tried[d], b.bundles[d], b.Bytes = true, err == nil, b.Bytes+size
			if err != nil && !out.tolerate(fmt.Errorf("code of %s: %w", fn.Name, err)) {
				return err
			}
		}
		if err := cfg.downloadGroup(ctx, restorer, fn.Name, out); err != nil {
			return err
		}
		for _, name := range b.Cells(fn.Name) {
			if err := cfg.downloadGroup(ctx, restorer, name, out); err != nil {
				return err
			}
		}
	}
	return nil
}

func (cfg RestoreConfig) downloadGroup(ctx context.Context, restorer *kv.Restorer, name string, out *Restored) error {
	b := out.Backup
	if !out.takes(name) {
		return nil
	}
	err := restorer.Rebuild(name, func(dir string) (*store.DB, error) {
		db, info, err := b.RebuildGroup(ctx, cfg.Offsite, name, dir)
		if info.Time.After(b.Made) {
			b.Made = info.Time.UTC()
		}
		for _, damage := range info.Damaged {
			out.Bypassed = append(out.Bypassed, damage.Object)
		}
		return db, err
	})
	b.functionsWithState[name] = err == nil
	if err != nil && !out.tolerate(err) {
		return err
	}
	return nil
}

// tolerate notes an error that another attempt would not cure, and reports whether err is one.
func (r *Restored) tolerate(err error) bool {
	lasting := errors.Is(err, backup.ErrNoCopy) || errors.Is(err, backup.ErrWrongKey) || errors.As(err, new(*backup.DamageError))
	if lasting {
		r.Unreadable = append(r.Unreadable, err.Error())
	}
	return lasting
}
