package store

import (
	"slices"
	"time"
)

// The methods in this file prepare a copy for a new life. Use them only before the database is replicated.

// Renew makes a time the creation time of all stores. A store from before the end of a preview would be deleted.
func (tx *Tx) Renew(now time.Time) {
	for _, table := range tablesOf(tx.Settings().Uses) {
		switch table.name {
		case "buckets", "blob_stores", "namespaces":
			tx.exec("UPDATE "+table.name+" SET created = ?", now.UnixMilli())
		case "databases":
			tx.exec("UPDATE databases SET created = ? "+notObjects, now.UnixMilli())
		}
	}
}

// EnsureNamespace creates an empty namespace unless it exists.
func (tx *Tx) EnsureNamespace(name string, now time.Time) {
	if tx.Namespace(name) == nil {
		tx.createNamespace(Namespace{Name: name, Created: now})
	}
}

// Detach removes what must not pass to another function: alarms, the earlier versions of databases and objects, and moves of
// blob stores.
func (tx *Tx) Detach(now time.Time) {
	if tx.uses(Databases) { // as in forgetHistory, the next sweep deletes the rows
		tx.exec("UPDATE databases SET oldest = version, oldest_time = ?1, due = ?1 WHERE name IS NOT NULL", now.UnixMilli())
	}
	if tx.uses(Undo) {
		tx.exec("UPDATE undo_points SET expires = 0")
		tx.exec("DELETE FROM meta WHERE name = ?", trimsRecord)
	}
	if tx.uses(Objects) {
		tx.exec("DELETE FROM objects WHERE name = ''")
		tx.exec("UPDATE objects SET alarm = 0, token = 0, retries = 0, due = NULL")
		tx.exec("UPDATE namespaces SET alarms = 0")
	}
	if tx.uses(Blobs) {
		tx.exec("UPDATE blob_stores SET phase = 0, other = '', mover = '', paused_until = 0")
		tx.exec("DELETE FROM blob_changes")
	}
}

// DropSigningKeys invalidates all signed URLs, because a copy may lack a revocation. The next signature creates a new key.
func (tx *Tx) DropSigningKeys() {
	if slices.Contains(tx.tableNames(), "signing_keys") {
		tx.exec("DELETE FROM signing_keys")
	}
}
