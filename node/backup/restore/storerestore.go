package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// StoreOptions selects a store, or one of its items.
type StoreOptions struct {
	Live         *perigee.Manifest
	Kind         string // see perigee.KeptStore
	Name, Stored string // the declared and the stored name
	Tenant       string // the name of one tenant, for a database with many = true
	Item         string // the key of one value or blob; "" = all
	UndoPath     string // a new file for the replaced values or blobs; "" = none
}

// ErrAmbiguous means that several stores have a name.
var ErrAmbiguous = errors.New("ambiguous")

// SelectStore finds the store with a name such as main, sql.main or tenants/acme.
func SelectStore(m *perigee.Manifest, selector string) (o StoreOptions, err error) {
	declared, tenant, namesTenant := strings.Cut(selector, "/")
	table, name, qualified := strings.Cut(declared, ".")
	if !qualified {
		name = table
	}
	var matches []string
	for _, s := range manifest.Stores(m) {
		isOtherKind := (qualified && s.Kind.Table != table) || (namesTenant && s.Kind.Listed != perigee.KindSQL)
		if s.Name != name || s.Kind == manifest.Objects || isOtherKind {
			continue
		}
		matches, o = append(matches, s.Key()), StoreOptions{Live: m, Kind: s.Kind.Listed, Name: name, Stored: s.Stored, Tenant: tenant}
		if s.Owner != "" {
			err = fmt.Errorf("%s belongs to %s: name that function with --function", name, s.Owner)
		}
	}
	switch many := o.Kind == perigee.KindSQL && m.SQL[name].Many; {
	case len(matches) == 0:
		err = fmt.Errorf("%s declares no database, bucket or blob store %s: deploy it first, or leave out --store, which also restores queues and Durable Objects", m.Name, selector)
	case len(matches) > 1:
		err = fmt.Errorf("--store %s is %w: write %s", name, ErrAmbiguous, strings.Join(matches, " or "))
	case many && !namesTenant: // its catalog alone would not match the databases
		err = fmt.Errorf("%s has a database for each tenant: name one, as in --store %[1]s/acme, or leave out --store to restore the whole function", name)
	case many:
		err = perigee.CheckTenantName(tenant)
	case namesTenant && err == nil:
		err = fmt.Errorf("the database %s has no tenants: write --store %[1]s", name)
	}
	return o, err
}

// String names the selection.
func (o StoreOptions) String() string {
	if o.Item != "" {
		return fmt.Sprintf("%q in %s of %s", o.Item, o.Name, o.Live.Name)
	}
	return path.Join(o.Name, o.Tenant) + " of " + o.Live.Name
}

func (c *Cluster) withStore(ctx context.Context, source *Source, o StoreOptions, use func(Store) error) error {
	c.Progress("unpacking the data of %s", o.Live.Name)
	return source.Rebuild(ctx, []string{o.Live.Name}, func(_ string, data Data) error {
		saved, err := data.Store(o.Kind, o.Stored)
		if err != nil {
			return err
		}
		return use(saved)
	})
}

// Database is a SQL database of the running cluster.
type Database interface {
	Bookmark(ctx context.Context, point string) (string, error)
	Import(ctx context.Context, file io.Reader) (sqlapi.Replacement, error)
}

// RestoreDatabase replaces one database in a transaction. The function keeps running, and its other stores are not touched.
func (c *Cluster) RestoreDatabase(ctx context.Context, source *Source, o StoreOptions, db Database) (restored perigee.KeptStore, r sqlapi.Replacement, err error) {
	err = c.withStore(ctx, source, o, func(saved Store) error {
		restored = saved.KeptStore
		if _, err := db.Bookmark(ctx, ""); err != nil { // so that no data is sent to a node that refuses it
			return err
		}
		if err := c.Confirm(fmt.Sprintf("the restore undoes all writes to database %s after %s", o, source.Moment())); err != nil {
			return err
		}
		return saved.Export(func(file io.Reader) (err error) {
			r, err = db.Import(ctx, file)
			return err
		})
	})
	return restored, r, err
}

// RestoredItems is the result of Cluster.RestoreItems. After an error, it describes the changes so far.
type RestoredItems struct {
	Written  int    `json:"written"`
	Deleted  int    `json:"deleted"`
	UndoFile string `json:"undo_file,omitempty"`
}

// RestoreItems rewrites the keys of a bucket or a blob store that differ from the backup.
func (c *Cluster) RestoreItems(ctx context.Context, source *Source, o StoreOptions) (r RestoredItems, err error) {
	err = c.withStore(ctx, source, o, func(saved Store) error {
		revert := c.revertBucket
		if o.Kind == perigee.KindBlob {
			revert = c.revertBlobs
		} else if ttl := o.Live.State[o.Name].TTL; isShorter(ttl, perigee.Duration(saved.Limits.Age)) {
			c.Warn("the live revision gives the bucket %s a shorter ttl, so the restored values expire after %v: deploy another ttl first, or leave out --store", o.Name, ttl)
		}
		if err := c.Confirm(fmt.Sprintf("the restore undoes all writes to %s after %s", o, source.Moment())); err != nil {
			return err
		}
		present, err := c.Admin.State(ctx, o.Live.Name)
		if err != nil {
			return err
		}
		undo, err := CreateUndoFile(o.UndoPath)
		if err != nil {
			return fmt.Errorf("create the undo file: %w: choose another with --undo-file, or none with --no-undo", err)
		}
		c.Progress("restoring %s", o)
		r, err = revert(ctx, saved, o, SpaceOf(present, o.Live, o.Kind, o.Stored), undo)
		undoPath, errClose := CloseUndoFile(undo)
		r.UndoFile = undoPath
		if err := errors.Join(err, errClose); err != nil {
			return fmt.Errorf("restore %s (%d written, %d deleted): %w", o, r.Written, r.Deleted, err)
		}
		return nil
	})
	return r, err
}

func (c *Cluster) revertBlobs(ctx context.Context, saved Store, o StoreOptions, space Space, undo *os.File) (RestoredItems, error) {
	if err := space.Check(saved.Bytes); err != nil && o.Item == "" { // the store refuses a single blob as a whole
		return RestoredItems{}, err
	}
	r := &blob.Reverter{Undo: undo, Send: func(r *http.Request) (*http.Response, error) { return c.Admin.Blob(ctx, o.Live.Name, o.Name, r) }}
	err := saved.RevertBlobs(r, o.Item)
	return RestoredItems{Written: r.Written, Deleted: r.Deleted}, err
}

func (c *Cluster) revertBucket(ctx context.Context, saved Store, o StoreOptions, space Space, undo *os.File) (RestoredItems, error) {
	const keysPerReport = 1000
	b := &BucketImport{
		Bucket:       kv.Via(c.Admin, o.Live.Name, o.Name),
		Space:        space,
		KeepsHistory: o.Live.State[o.Name].History > 0,
		Undo:         undo,
		SkipEqual:    true,
		Progress: func(changed int) {
			if changed%keysPerReport == 0 {
				c.Progress("%d keys written", changed)
			}
		},
	}
	err := saved.BucketChanges(ctx, b.Bucket, o.Item, func(changes io.Reader) error { return b.Import(ctx, changes) })
	return RestoredItems{Written: b.Written, Deleted: b.Deleted}, err
}
