package store

import "strings"

// The database of a tenant is stored as an object, but each copy of it that is deleted is also erased from the file. Apps do
// that too often for a rewrite of the file, so a file with tenants leaves nothing behind in the first place: SQLite overwrites
// the pages that it frees, and the VFS clears the unused space in the others (scrub.go).

// tenantPrefix begins the name of a namespace of tenants. The name of a class cannot contain it.
const tenantPrefix = "sql-"

// HoldsTenants reports whether the objects of a namespace are the databases of tenants.
func HoldsTenants(namespace string) bool { return strings.HasPrefix(namespace, tenantPrefix) }

// isTenant reports whether a key is that of a tenant's database, or of a sealed or arriving copy of one.
func (tx *Tx) isTenant(key []byte) bool {
	if namespaceOf(key) >= sealedPrefix {
		key = key[namespaceBytes+len(ObjectID{}):]
	}
	return tx.queryInt("SELECT name GLOB ? FROM namespaces WHERE id = ?", tenantPrefix+"*", namespaceOf(key)) != 0
}

// MayHaveTenants reports whether there is a namespace of tenants, or a dropped one, which has lost its name.
func (tx *Tx) MayHaveTenants() bool {
	return tx.uses(Objects) && tx.queryInt("SELECT 1 FROM namespaces WHERE name IS NULL OR name GLOB ? LIMIT 1", tenantPrefix+"*") != 0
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
