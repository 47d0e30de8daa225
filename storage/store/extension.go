package store

import (
	"fmt"
	"time"
)

// Extension is a set of the kinds of data besides buckets. The tables of an extension are created by its first operation, which
// also raises the format of the file.
type Extension uint8

// The extensions. Their values are stored.
const (
	Databases Extension = 1 // SQL databases
	Blobs     Extension = 2
	Objects   Extension = 4 // Durable Objects, whose pages are in the tables of Databases
	Undo      Extension = 8 // undo points and limits for the history of Databases

	SigningKeys Extension = 16 // the keys of the signed URLs of Blobs
	Cells       Extension = 32 // the function has further groups, to which Objects may have moved
	Owners      Extension = 64 // the rows that say which of those groups owns an object
)

// extension implements an Extension. Except for apply, its methods with a Tx run only if the tables exist.
type extension interface {
	layout() *layout
	// validate returns an error if apply cannot execute an operation. It must not depend on the database.
	validate(*Op) error
	grows(*Op) bool
	isUserWrite(*Op) bool
	// apply executes an operation. If it fails, it must not have written anything.
	apply(tx *Tx, op *Op, now time.Time) (OpResult, Failure)
	// sweep does a bounded amount of the work that nextSweep has announced.
	sweep(tx *Tx, now time.Time)
	nextSweep(*Tx) time.Time
	// salvage copies what is readable, and returns the number of lost items.
	salvage(from, to *DB) (lost int, err error)
	// size returns the bytes that a new copy has to receive.
	size(*Tx) int64
}

// layout is the stored format of an extension.
type layout struct {
	bit             Extension
	firstOp, lastOp OpKind
	schema          string
	tables          []table
}

var extensions = []extension{databaseExtension{}, blobExtension{}, objectExtension{}, undoExtension{}, signingKeyExtension{}, cellExtension{}, ownerExtension{}}

// extensionOf returns the extension that defines a kind of operation, or nil.
func extensionOf(kind OpKind) extension {
	for _, e := range extensions {
		if l := e.layout(); kind >= l.firstOp && kind <= l.lastOp {
			return e
		}
	}
	return nil
}

// uses reports whether the tables of an extension exist.
func (tx *Tx) uses(e Extension) bool { return tx.Settings().Uses&e != 0 }

// use creates the tables of an extension, unless they exist.
func (tx *Tx) use(e Extension) {
	if s := tx.Settings(); s.Uses&e != e {
		s.Uses |= e
		tx.SetSettings(s)
	}
}

// createTables creates the missing tables of some extensions.
func (tx *Tx) createTables(set Extension) {
	for _, e := range extensions {
		l := e.layout()
		if set&l.bit == 0 {
			continue
		}

		exists := len(l.tables) > 0 && tx.queryInt("SELECT 1 FROM sqlite_schema WHERE name = ?", l.tables[0].name) != 0
		if !exists && tx.err == nil {
			version := max(extendedFormatVersion, tx.queryInt("PRAGMA user_version"))
			if l.bit >= Undo {
				version = undoFormatVersion
			}
			tx.fail(tx.conn.sqlite.Exec(fmt.Sprintf("%s; PRAGMA user_version = %d", l.schema, version)))
		}
	}
}

func (tx *Tx) usedExtensions() (used []extension) {
	for _, e := range extensions {
		if tx.uses(e.layout().bit) {
			used = append(used, e)
		}
	}
	return used
}

// Size returns the bytes of all kinds of data in the database.
func (tx *Tx) Size() (size int64) {
	for _, b := range tx.Buckets() {
		size += b.Bytes
	}
	for _, e := range tx.usedExtensions() {
		size += e.size(tx)
	}
	return size
}
