package store

import (
	"encoding/binary"
	"encoding/hex"
	"iter"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee"
)

// A Durable Object is a SQL database with an optional name and alarm. Its key is the ID of its namespace (four bytes, big
// endian) followed by its own ID. That key is a blob in the column databases.name. Blobs sort after all text, so the listing
// of SQL databases never reads an object. Each namespace counts its contents, so nothing else has to walk them either.
//
// An object has a row in the table objects only while it has a name or an alarm. Objects come and go too often for the range
// of database IDs, so those are reused.
const objectSchema = `
CREATE TABLE namespaces (
	id INTEGER PRIMARY KEY, name TEXT UNIQUE, created INTEGER NOT NULL, removed INTEGER NOT NULL, objects INTEGER NOT NULL,
	alarms INTEGER NOT NULL, bytes INTEGER NOT NULL, history_bytes INTEGER NOT NULL, changes INTEGER NOT NULL);
CREATE TABLE objects (
	key BLOB PRIMARY KEY, namespace INTEGER NOT NULL, name TEXT NOT NULL,
	alarm INTEGER NOT NULL, token INTEGER NOT NULL, retries INTEGER NOT NULL, due INTEGER) WITHOUT ROWID;
CREATE INDEX objects_due ON objects (namespace, due) WHERE due IS NOT NULL;
CREATE TABLE free_databases (id INTEGER PRIMARY KEY)`

const (
	// MaxObjects limits the objects of one function. The remaining IDs are for SQL databases.
	MaxObjects = 8_000_000

	objectPrefix   = "~" // the name of a SQL database cannot start with it
	namespaceBytes = 4
)

// ObjectID identifies an object within its namespace.
type ObjectID = [32]byte

// ObjectDatabase returns the name by which commands and Tx.Database refer to an object.
func ObjectDatabase(namespace string, id ObjectID) string {
	return objectPrefix + namespace + "/" + hex.EncodeToString(id[:])
}

// IsObject reports whether the name of a database is a result of ObjectDatabase.
func IsObject(name string) bool { return strings.HasPrefix(name, objectPrefix) }

// ParseObjectDatabase is the inverse of ObjectDatabase.
func ParseObjectDatabase(name string) (namespace string, id ObjectID, ok bool) {
	slash := len(name) - hex.EncodedLen(len(id)) - 1
	if !IsObject(name) || slash <= len(objectPrefix) || name[slash] != '/' {
		return "", id, false
	}
	_, err := hex.Decode(id[:], []byte(name[slash+1:]))
	return name[len(objectPrefix):slash], id, err == nil
}

// Namespace describes the objects of one class.
type Namespace struct {
	Name    string
	Created time.Time
	Removed time.Time // when the manifest stopped declaring the class; zero if it is declared

	Objects, Alarms     int64
	Bytes, HistoryBytes int64
	Changes             uint64    // rises whenever an object changes
	NextAlarm           time.Time // when the earliest alarm is due; only Tx.Namespaces sets it
	History             Limits    // as set by OpLimitHistory; only Tx.Namespaces reads it

	id int64
}

func (n *Namespace) key(id ObjectID) []byte { return append(firstKey(n.id), id[:]...) }

// firstKey sorts before the keys of a namespace, and after those of the previous one.
func firstKey(namespace int64) []byte {
	return binary.BigEndian.AppendUint32(make([]byte, 0, namespaceBytes+len(ObjectID{})), uint32(namespace))
}

func namespaceOf(key []byte) int64 { return int64(binary.BigEndian.Uint32(key)) }

func scanNamespace(row *sqlite3.Stmt) *Namespace {
	return &Namespace{
		id:           row.ColumnInt64(0),
		Name:         row.ColumnText(1),
		Created:      timeIn(row, 2),
		Removed:      timeIn(row, 3),
		Objects:      row.ColumnInt64(4),
		Alarms:       row.ColumnInt64(5),
		Bytes:        row.ColumnInt64(6),
		HistoryBytes: row.ColumnInt64(7),
		Changes:      uint64(row.ColumnInt64(8)),
	}
}

// Namespace returns the named namespace, or nil.
func (tx *Tx) Namespace(name string) *Namespace {
	if tx.uses(Objects) {
		for row := range tx.query("SELECT * FROM namespaces WHERE name = ?", name) {
			return scanNamespace(row)
		}
	}
	return nil
}

// Namespaces returns all namespaces, ordered by name.
func (tx *Tx) Namespaces() (list []*Namespace) {
	list = tx.namespaceRows()
	for _, n := range list {
		n.History = tx.storedHistoryLimits(-n.id)
		for a := range tx.Alarms(n) {
			n.NextAlarm = a.Due
			break
		}
	}
	return list
}

func (tx *Tx) namespaceRows() (list []*Namespace) {
	if tx.uses(Objects) {
		for row := range tx.query("SELECT * FROM namespaces WHERE name IS NOT NULL ORDER BY name") {
			list = append(list, scanNamespace(row))
		}
	}
	return list
}

func (tx *Tx) createNamespace(from Namespace) *Namespace {
	tx.use(Databases | Objects)
	if _, ok := perigee.TenantsOfNamespace(from.Name); ok {
		tx.zeroFreedPages()
	}

	n := &Namespace{
		id:      tx.queryInt("SELECT max(id) FROM namespaces") + 1,
		Name:    from.Name,
		Created: from.Created,
		Removed: from.Removed,
	}
	tx.exec("INSERT INTO namespaces VALUES (?, ?, ?, ?, 0, 0, 0, 0, 0)", n.id, n.Name, storedTime(n.Created), storedTime(n.Removed))
	return n
}

// Alarm is the time at which an object wants to run. The zero Alarm stands for none.
type Alarm struct {
	Time  int64 `cbor:"1,keyasint,omitempty"` // in Unix milliseconds
	Token int64 `cbor:"2,keyasint,omitempty"` // differs each time that an alarm is set
}

// At returns the time, which is zero for the zero Alarm.
func (a Alarm) At() time.Time { return timeAt(a.Time) }

// ObjectDetails is what an object has besides its database.
type ObjectDetails struct {
	ID      ObjectID
	Name    string // name from which the ID was derived; "" if there is none
	Alarm   Alarm
	Retries int       // failed attempts at the alarm
	Due     time.Time // time of the next attempt; zero without an alarm
}

const selectObjects = "SELECT key, name, alarm, token, retries, due FROM objects "

func scanObjectDetails(row *sqlite3.Stmt) (o ObjectDetails) {
	copy(o.ID[:], row.ColumnRawBlob(0)[namespaceBytes:])
	o.Name, o.Alarm, o.Retries, o.Due = row.ColumnText(1), Alarm{row.ColumnInt64(2), row.ColumnInt64(3)}, row.ColumnInt(4), timeIn(row, 5)
	return o
}

// ObjectDetails returns the details of an object's database, which may be nil or empty.
func (tx *Tx) ObjectDetails(d *Database) (o ObjectDetails) {
	if d == nil || d.object == nil {
		return o
	}
	for row := range tx.query(selectObjects+"WHERE key = ?", d.object) {
		return scanObjectDetails(row)
	}
	return ObjectDetails{ID: ObjectID(d.object[namespaceBytes:])}
}

// setObjectDetails replaces the details that ObjectDetails has returned.
func (tx *Tx) setObjectDetails(key []byte, before, after ObjectDetails) {
	switch {
	case before == after:
		return
	case after.Name == "" && after.Due.IsZero():
		tx.exec("DELETE FROM objects WHERE key = ?", key)
	default:
		tx.exec("INSERT OR REPLACE INTO objects VALUES (?, ?, ?, ?, ?, ?, nullif(?, 0))",
			key, namespaceOf(key), after.Name, after.Alarm.Time, after.Alarm.Token, after.Retries, storedTime(after.Due))
	}
	if before.Due.IsZero() != after.Due.IsZero() {
		tx.exec("UPDATE namespaces SET alarms = alarms + iif(?, -1, 1), changes = changes + 1 WHERE id = ?", after.Due.IsZero(), namespaceOf(key))
	}
}

// Alarms yields the objects of a namespace that have an alarm, in the order in which they are due.
func (tx *Tx) Alarms(n *Namespace) iter.Seq[ObjectDetails] {
	return func(yield func(ObjectDetails) bool) {
		for row := range tx.query(selectObjects+"INDEXED BY objects_due WHERE namespace = ? AND due IS NOT NULL ORDER BY due", n.id) {
			if !yield(scanObjectDetails(row)) {
				return
			}
		}
	}
}

// Objects yields the databases of a namespace in the order of their IDs. It starts after an ID, unless that is nil.
func (tx *Tx) Objects(n *Namespace, after *ObjectID) iter.Seq[*Database] {
	first := firstKey(n.id)
	if after != nil {
		first = n.key(*after)
	}
	return func(yield func(*Database) bool) {
		for row := range tx.query(selectDatabases+"WHERE name > ? AND name < ? ORDER BY name", first, firstKey(n.id+1)) {
			if !yield(scanDatabase(row)) {
				return
			}
		}
	}
}

// countObject adds a number of objects to a database's namespace, and the change of its size since it was last counted.
func (tx *Tx) countObject(d *Database, objects int, bytes, historyBytes int64) {
	tx.exec("UPDATE namespaces SET objects = objects + ?, bytes = bytes + ?, history_bytes = history_bytes + ?, changes = changes + 1 WHERE id = ?",
		objects, bytes-d.countedBytes, historyBytes-d.countedHistory, namespaceOf(d.object))
	d.countedBytes, d.countedHistory = bytes, historyBytes
}
