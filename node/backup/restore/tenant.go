package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
	"github.com/perigee-edge/perigee/storage/store"
)

// TenantDatabase is the database of one tenant in the running cluster, which may have been erased.
type TenantDatabase interface {
	// Create does nothing if the database exists with that jurisdiction, and fails if it has another.
	Create(ctx context.Context, jurisdiction string) error
	Import(ctx context.Context, file io.Reader) (sqlapi.Replacement, error)
}

// RestoreTenant is RestoreDatabase for one tenant. connect returns its database through a node in a jurisdiction.
func (c *Cluster) RestoreTenant(ctx context.Context, source *Source, o StoreOptions, connect func(jurisdiction string) (TenantDatabase, error)) (r sqlapi.Replacement, err error) {
	temp, err := os.MkdirTemp(osfile.ScratchDir(), "perigee-restore-")
	if err != nil {
		return r, err
	}
	defer os.RemoveAll(temp)

	c.Progress("unpacking the data of %s", o.Live.Name)
	saved := savedTenant{source: source, path: filepath.Join(temp, "database")}
	if err := saved.unpack(ctx, o); err != nil {
		return r, err
	}
	file, err := os.Open(saved.path)
	if err != nil {
		return r, err
	}
	defer file.Close()

	db, err := connect(saved.place.Jurisdiction)
	if err != nil {
		return r, err
	}
	if err := c.Confirm(fmt.Sprintf("the restore undoes all writes to database %s after %s, and creates it again if it was erased", o, source.Moment())); err != nil {
		return r, err
	}
	if err := db.Create(ctx, saved.place.Jurisdiction); err != nil {
		return r, err
	}
	return db.Import(ctx, file)
}

// savedTenant finds the database of a tenant in a backup. One that was moving can be in two cells, and the later epoch wins.
type savedTenant struct {
	source *Source
	path   string // the file with the best copy so far

	place tenant.Place
	best  *store.Owner // nil until a copy is found
}

func (t *savedTenant) unpack(ctx context.Context, o StoreOptions) error {
	function := o.Live.Name
	err := t.source.Rebuild(ctx, []string{function}, func(name string, data Data) error {
		if err := t.readCatalog(ctx, data, o); err != nil {
			return err
		}
		return t.search(ctx, name, data)
	})
	if err != nil {
		return err
	}

	// Only the cells of its jurisdiction are unpacked, so this machine need not be allowed to have the others.
	var saved, lacking []string
	for _, name := range t.source.Backup.Cells(function) {
		switch {
		case group.KeyNamed(name).Jurisdiction() != t.place.Ref.Jurisdiction():
		case t.source.Backup.HasState(name):
			saved = append(saved, name)
		default:
			lacking = append(lacking, name)
		}
	}
	if err := t.source.Rebuild(ctx, saved, func(name string, data Data) error { return t.search(ctx, name, data) }); err != nil {
		return err
	}

	switch {
	case (t.best == nil || t.best.HasLeft()) && len(lacking) > 0:
		return t.source.errLacks("state", lacking[0])
	case t.best == nil:
		return fmt.Errorf("the backup lists the database %s, but none of its cells has it, as during its creation or erasure: use another time", o)
	}
	return nil
}

func (t *savedTenant) readCatalog(ctx context.Context, data Data, o StoreOptions) error {
	if err := t.save(ctx, data, o.Stored); err != nil {
		return err
	}
	place, found, err := tenant.FindInFile(t.path, tenant.Target{Set: tenant.Set{Function: o.Live.Name, Database: o.Stored}, Name: o.Tenant})
	if err == nil && !found {
		return fmt.Errorf("the backup has no database %s: choose a time after its creation, and before its erasure", o)
	}
	t.place = place
	return err
}

// search saves a cell's copy of the database, if that is the best one so far.
func (t *savedTenant) search(ctx context.Context, cell string, data Data) error {
	ref := t.place.Ref
	var copies []store.Owner
	err := data.DB().Update(store.NoSync, func(tx *store.Tx) error {
		if n := tx.Namespace(ref.Namespace); n != nil {
			copies = tx.UncoverCopies(n, group.KeyNamed(cell).Cell)
		}
		return nil
	})
	i := slices.IndexFunc(copies, func(o store.Owner) bool { return o.ID() == ref.ID })
	if err != nil || i < 0 || (t.best != nil && copies[i].Epoch < t.best.Epoch) {
		return err
	}

	t.best = &copies[i]
	return t.save(ctx, data, t.best.Object)
}

// save replaces the file with a database.
func (t *savedTenant) save(ctx context.Context, data Data, database string) error {
	file, err := os.Create(t.path)
	if err != nil {
		return err
	}
	_, err = pagedb.OpenCopy(data.DB(), database, pagedb.Options{}).Export(ctx, file)
	return errors.Join(err, file.Close())
}
