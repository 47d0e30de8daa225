package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/admin"
)

// The tenants of a declaration are kept in one directory, as NAME.sqlite3 or NAME.JURISDICTION.sqlite3.
const tenantFileSuffix = ".sqlite3"

// tenantOpener returns a function that reaches a tenant's database through a node in its jurisdiction, until ctx ends.
func (k *keptStores) tenantOpener(ctx context.Context, function, database string) func(name, jurisdiction string) (sqltool.Database, error) {
	connect, clients := k.connector(ctx, function), map[objectid.Jurisdiction]*admin.Client{objectid.Anywhere: k.client}
	return func(name, jurisdiction string) (sqltool.Database, error) {
		j, err := objectid.ParseJurisdiction(jurisdiction)
		if err == nil && clients[j] == nil {
			var via *admin.UserClient
			if via, err = connect(j); err == nil {
				clients[j] = via.Client
			}
		}
		return sqltool.Database{Client: clients[j], Function: function, Name: database + "/" + name}, err
	}
}

// loadTenants creates the tenants in a directory. The nodes then apply the migrations that they lack.
func (k *keptStores) loadTenants(ctx context.Context, function, database, dir string) error {
	ctx, hangUpAll := context.WithCancel(ctx)
	defer hangUpAll()
	open := k.tenantOpener(ctx, function, database)

	files, err := os.ReadDir(dir)
	for _, file := range files {
		base, isTenant := strings.CutSuffix(file.Name(), tenantFileSuffix)
		if !isTenant {
			continue
		}

		name, jurisdiction, _ := strings.Cut(base, ".")
		db, err := open(name, jurisdiction)
		if err == nil {
			err = db.Create(ctx, jurisdiction)
		}
		if err == nil {
			err = loadDatabase(ctx, db, filepath.Join(dir, file.Name()))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", file.Name(), err)
		}
	}
	return err
}

// saveTenants writes all tenants into a directory, and deletes the files of those that were erased.
func (k *keptStores) saveTenants(ctx context.Context, function, database, dir string) error {
	ctx, hangUpAll := context.WithCancel(ctx)
	defer hangUpAll()
	open := k.tenantOpener(ctx, function, database)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	catalog, written := sqltool.Database{Client: k.client, Function: function, Name: database}, map[string]bool{}
	for after, more := "", true; more; more = after != "" {
		page, err := catalog.Tenants(ctx, url.Values{"after": {after}})
		if err != nil {
			return err
		}
		after = page.Next

		for _, t := range page.Databases {
			file := strings.TrimSuffix(t.Name+"."+t.Jurisdiction, ".") + tenantFileSuffix
			written[file] = true
			db, err := open(t.Name, t.Jurisdiction)
			if err == nil {
				err = saveDatabase(ctx, db, filepath.Join(dir, file))
			}
			if err != nil {
				return err
			}
		}
	}

	files, err := os.ReadDir(dir)
	for _, file := range files {
		if strings.HasSuffix(file.Name(), tenantFileSuffix) && !written[file.Name()] {
			err = errors.Join(err, os.Remove(filepath.Join(dir, file.Name())))
		}
	}
	return err
}

func saveDatabase(ctx context.Context, db sqltool.Database, path string) error {
	contents, err := db.Export(ctx, "")
	if err != nil {
		return err
	}
	return saveContents(path, contents)
}

// saveContents writes a file durably, and closes its source.
func saveContents(path string, contents io.ReadCloser) error {
	defer contents.Close()
	return osfile.WriteAtomicFunc(path, func(f *os.File) error {
		_, err := io.Copy(f, contents)
		return errors.Join(err, f.Sync())
	})
}
