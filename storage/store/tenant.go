package store

import (
	"io"
	"time"

	"github.com/perigee-edge/perigee"
)

// The database of a tenant is stored as an object, but each copy of it that is deleted is also erased from the file. Apps do
// that too often for a rewrite of the file, so a file with tenants leaves nothing behind in the first place: SQLite overwrites
// the pages that it frees, and the VFS clears the unused space in the others (scrub.go).

// tenantNamespaces is the GLOB pattern for the names of the namespaces of tenants.
var tenantNamespaces = perigee.TenantNamespace("*")

// isTenant reports whether a key is that of a tenant's database, or of a sealed or arriving copy of one.
func (tx *Tx) isTenant(key []byte) bool {
	if namespaceOf(key) >= sealedPrefix {
		key = key[namespaceBytes+len(ObjectID{}):]
	}
	return tx.queryInt("SELECT name GLOB ? FROM namespaces WHERE id = ?", tenantNamespaces, namespaceOf(key)) != 0
}

// MayHaveTenants reports whether there is a namespace of tenants, or a dropped one, which has lost its name.
func (tx *Tx) MayHaveTenants() bool {
	return tx.uses(Objects) && tx.queryInt("SELECT 1 FROM namespaces WHERE name IS NULL OR name GLOB ? LIMIT 1", tenantNamespaces) != 0
}

// zeroFreedPages makes the connection overwrite each page that it frees. Otherwise a row that reuses the page can keep the
// rest of its old contents alive.
func (tx *Tx) zeroFreedPages() {
	tx.fail(tx.conn.sqlite.Exec("PRAGMA secure_delete = ON"))
	tx.conn.zeroesPages = true
}

// HasTenantRemains reports whether rows of an erased tenant may be left. Sweeps delete a large database in steps, and a cell
// keeps the invisible copies of a move until that has ended.
func (tx *Tx) HasTenantRemains() bool {
	if !tx.MayHaveTenants() {
		return false
	}
	for row := range tx.query("SELECT name FROM databases WHERE name > ?", firstKey(sealedPrefix)) {
		if tx.isTenant(row.ColumnBlob(0, nil)) {
			return true
		}
	}
	return tx.queryInt("SELECT 1 FROM databases WHERE name IS NULL AND erasing LIMIT 1") != 0
}

// PurgeDropped deletes the objects of dropped namespaces at once, so that no tenant among them reaches another node or the log.
// Use it only before the database is replicated.
func (db *DB) PurgeDropped() error {
	return db.Load(func(tx *Tx) (size int, err error) {
		if !tx.uses(Objects) {
			return 0, io.EOF
		}
		var dropped *Database
		for row := range tx.query(selectDatabases + "WHERE name IS NULL LIMIT 1") {
			dropped = scanDatabase(row)
		}

		switch objects := (objectExtension{}); {
		case dropped != nil:
			tx.deleteDatabase(dropped, tidyBytes)
		case !objects.nextSweep(tx).IsZero():
			objects.sweep(tx, time.Now())
		default:
			return 0, io.EOF
		}
		return tidyBytes, nil
	})
}
