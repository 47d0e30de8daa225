package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/kv"
)

// saveInterval bounds what a session loses if it is killed. Large stores are saved less often.
const saveInterval = 2 * time.Second

// keptStores keeps the databases, blob stores and Durable Objects of the project between sessions, as SQLite files and tar archives.
type keptStores struct {
	dir      string
	client   *admin.Client
	operator *admin.UserClient // client with its key, which can connect to other nodes
	stderr   io.Writer

	mu sync.Mutex // held while files are loaded or saved; guards the fields below
	// saved has the version in each file that has been loaded or did not exist. Other files are never overwritten.
	saved map[string]string
	locks dataLocks
}

func (k *keptStores) file(function, kind, name string) string {
	if kind == perigee.KindSQL {
		return filepath.Join(k.dir, function, name+".sqlite3")
	}
	if database, ok := perigee.TenantsOfNamespace(name); ok && kind == perigee.KindObjects {
		return filepath.Join(k.dir, function, "tenants", database) // a directory
	}
	if kind == perigee.KindObjects {
		return filepath.Join(k.dir, function, "objects", url.PathEscape(name)+".tar")
	}
	return filepath.Join(k.dir, function, name+".tar")
}

// keptOf returns the stores of a function that are kept. Buckets are not among them, and tenants take their catalog's place.
func keptOf(m *perigee.Manifest) []manifest.Store {
	stores := slices.DeleteFunc(manifest.OwnStores(m), func(s manifest.Store) bool { return s.Kind == manifest.Bucket })
	for i, s := range stores {
		if s.Kind.Listed == perigee.KindSQL && m.SQL[s.Name].Many {
			stores[i].Kind, stores[i].Stored = manifest.Objects, perigee.TenantNamespace(s.Stored)
		}
	}
	return stores
}

// awaitsLoad reports whether load has a file to load for a function.
func (k *keptStores) awaitsLoad(m *perigee.Manifest) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.ContainsFunc(keptOf(m), func(s manifest.Store) bool {
		path := k.file(m.Name, s.Kind.Listed, s.Stored)
		_, done := k.saved[path]
		_, err := os.Stat(path)
		return !done && err == nil
	})
}

// load fills the stores that a deployed project declares for the first time in this session.
func (k *keptStores) load(ctx context.Context, p *project.Project) {
	k.mu.Lock()
	defer k.mu.Unlock()
	m, before := p.Manifest, len(k.saved)
	if len(keptOf(m)) == 0 {
		return
	}

	dir := filepath.Join(k.dir, m.Name)
	k.locks.claim(dir)
	for _, s := range keptOf(m) {
		k.loadFile(k.file(m.Name, s.Kind.Listed, s.Stored), func(f *os.File) error { return k.loadStore(ctx, p, s, f) })
	}

	if k.locks.isForeign(dir) {
		fmt.Fprintf(k.stderr, "warning: another session was using %s, so this one works on a copy and saves nothing: to keep its changes, start it with --data DIR\n", dir)
	} else if before == 0 && len(k.saved) > 0 {
		fmt.Fprintf(k.stderr, "databases, blobs and objects are kept in %s; delete it between runs to start empty\n", dir)
	}
}

func (k *keptStores) loadFile(path string, load func(*os.File) error) {
	if _, done := k.saved[path]; done {
		return
	}
	f, err := os.Open(path)
	if err == nil {
		err = load(f)
		f.Close()
	} else if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err != nil {
		fmt.Fprintf(k.stderr, "load %s: %v\nthe file stays as it is, and changes in this run are not saved\n", path, err)
		return
	}
	k.saved[path] = ""
}

func (k *keptStores) loadStore(ctx context.Context, p *project.Project, s manifest.Store, f *os.File) error {
	function := p.Manifest.Name
	switch s.Kind {
	case manifest.Objects:
		if _, hasTenants := perigee.TenantsOfNamespace(s.Stored); hasTenants {
			return k.loadTenants(ctx, function, s.Name, f.Name())
		}
		return k.loadObjects(ctx, function, s.Name, f)
	case manifest.Blob:
		_, err := remote.ImportBlobs(ctx, k.client, function, s.Stored, f)
		return err
	}
	db := sqltool.Database{Client: k.client, Function: function, Name: s.Name}
	if err := loadDatabase(ctx, db, f.Name()); err != nil || p.MigrationsDir(s.Name) == "" {
		return err
	}
	if err := migrate(ctx, db, p); err != nil { // the deploy has only migrated the empty database
		fmt.Fprintf(k.stderr, "migrate the saved %s: %v\n", db, err)
	}
	return nil
}

// loadObjects imports each object through a node in its jurisdiction.
func (k *keptStores) loadObjects(ctx context.Context, function, class string, archive io.Reader) error {
	ctx, hangUpAll := context.WithCancel(ctx)
	defer hangUpAll()
	_, err := remote.ImportObjects(ctx, function, class, archive, k.connector(ctx, function))
	return err
}

// connector returns a function that connects to a node in a jurisdiction until ctx ends.
func (k *keptStores) connector(ctx context.Context, function string) func(objectid.Jurisdiction) (*admin.UserClient, error) {
	return func(j objectid.Jurisdiction) (*admin.UserClient, error) {
		nodes, err := remote.JurisdictionNodes(ctx, k.client, function, j)
		if err != nil {
			return nil, err
		}
		via, hangUp, err := k.operator.Via(ctx, nodes[0])
		if err == nil {
			context.AfterFunc(ctx, hangUp)
		}
		return via, err
	}
}

// loadDatabase converts the file, because its owner may have edited or replaced it.
func loadDatabase(ctx context.Context, db sqltool.Database, path string) error {
	return sqltool.WithScratchFile(func(scratch string) error {
		if _, err := sqltool.Convert(ctx, path, nil, scratch); err != nil {
			return err
		}
		f, err := os.Open(scratch)
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = db.Import(ctx, f)
		return err
	})
}

func migrate(ctx context.Context, db sqltool.Database, p *project.Project) error {
	all, err := p.Migrations(db.Name)
	if len(all) > 0 {
		_, err = db.Migrate(ctx, all)
	} else if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// savePeriodically saves the changed stores until stop is called, which saves them once more.
func (k *keptStores) savePeriodically(ctx context.Context) (stop func() error) {
	periodic, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for wait := saveInterval; backoff.Sleep(periodic, wait); {
			began := time.Now()
			_ = k.save(periodic, false) // a region may be stopped for now; the last save reports a lasting error
			wait = max(saveInterval, 10*time.Since(began))
		}
	})
	return func() error {
		cancel()
		running.Wait()
		defer k.unlock()
		return k.save(context.WithoutCancel(ctx), true)
	}
}

func (k *keptStores) unlock() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.locks.release()
}

// save writes the stores that have changed. An object that was replaced by one of the same size does not show as a change, so
// the last save writes all blob stores.
func (k *keptStores) save(ctx context.Context, last bool) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.saved) == 0 {
		return nil
	}
	s, err := k.client.State(ctx, "")
	for _, store := range slices.Concat(s.Databases, s.Blobs, s.Objects) {
		if k.locks.isForeign(filepath.Join(k.dir, store.Function)) {
			continue
		}

		path, version := k.file(store.Function, store.Kind, store.Bucket), versionOf(s, store)
		saved, loaded := k.saved[path]
		if !loaded || store.Location != "" || !isAtPrimary(store) || (saved == version && !(last && store.Kind == perigee.KindBlob)) {
			continue
		}
		if failure := k.saveFile(ctx, s, store, path); failure != nil {
			err = errors.Join(err, fmt.Errorf("save %s: %w", path, failure))
		} else {
			k.saved[path] = version
		}
	}
	for function, h := range s.Groups() {
		if h.Trouble != "" {
			err = errors.Join(err, fmt.Errorf("the last changes to the stores of %s were not saved: %s", function, h.Trouble))
		}
	}
	return err
}

func isAtPrimary(k perigee.KeptStore) bool {
	return k.Role == kv.KeptPrimary || k.Role == kv.KeptRemoved
}

// versionOf returns a text that changes with a store, in any of its cells. Tenants also change with their catalog.
func versionOf(s admin.State, store perigee.KeptStore) (version string) {
	for _, k := range s.All() {
		isCatalog := k.Many && perigee.TenantNamespace(k.Bucket) == store.Bucket
		if k.Function == store.Function && (k.ID == store.ID || isCatalog) && isAtPrimary(k) {
			version += fmt.Sprintln(k.Cell, k.Bookmark, k.Keys, k.Bytes)
		}
	}
	return version
}

func (k *keptStores) saveFile(ctx context.Context, s admin.State, store perigee.KeptStore, path string) error {
	if store.Kind == perigee.KindSQL && store.Bytes == 0 {
		return nil // nothing was ever written
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	if database, ok := perigee.TenantsOfNamespace(store.Bucket); ok && store.Kind == perigee.KindObjects {
		return k.saveTenants(ctx, store.Function, database, path)
	}
	if store.Kind == perigee.KindObjects {
		ctx, hangUpAll := context.WithCancel(ctx)
		defer hangUpAll()
		export := remote.ObjectExport{
			Function:  store.Function,
			Namespace: store.Bucket,
			State:     s,
			Connect:   k.connector(ctx, store.Function),
		}
		return osfile.WriteAtomicFunc(path, func(f *os.File) error { return errors.Join(export.Write(ctx, f), f.Sync()) })
	}
	contents, err := k.client.ExportBucket(ctx, store)
	if err != nil {
		return err
	}
	return saveContents(path, contents)
}
