package store

import (
	"bytes"
	"iter"
	"time"

	"github.com/ncruces/go-sqlite3"
)

// The pages of a function's SQL databases are rows. This package never interprets them, so no page can damage the store.
//
// The position of a page is its database's ID, one bit for the overlay, and the page's number from 0. A page of zeros has
// no row, which includes all pages beyond the end. A nearly empty page is stored as Runs, so a small database takes a few
// hundred bytes. The position of a change is its database's ID followed by a counter.
const databaseSchema = `
CREATE TABLE databases (
	id INTEGER PRIMARY KEY, name TEXT UNIQUE, version INTEGER NOT NULL, pages INTEGER NOT NULL, max_size INTEGER NOT NULL,
	created INTEGER NOT NULL, modified INTEGER NOT NULL, removed INTEGER NOT NULL,
	oldest INTEGER NOT NULL, oldest_time INTEGER NOT NULL, history_bytes INTEGER NOT NULL, next_change INTEGER NOT NULL,
	staged INTEGER NOT NULL, staged_time INTEGER NOT NULL, merging INTEGER NOT NULL, erasing INTEGER NOT NULL, due INTEGER);
CREATE INDEX databases_due ON databases (due) WHERE due IS NOT NULL;
CREATE TABLE pages (position INTEGER PRIMARY KEY, data BLOB NOT NULL);
CREATE TABLE changes (position INTEGER PRIMARY KEY, version INTEGER NOT NULL, time INTEGER NOT NULL, pages INTEGER NOT NULL, diff BLOB NOT NULL)`

// changeBits leaves room for a trillion commits in each of eight million databases.
const changeBits = 40

// Database describes a SQL database.
type Database struct {
	Name     string
	Version  uint64 // counts the commits
	Pages    uint32
	MaxSize  int64 // the limit in the manifest, or 0; writers enforce it
	Created  time.Time
	Modified time.Time
	Removed  time.Time // when the manifest stopped declaring the database; zero if it is declared

	Oldest       uint64    // the earliest version that the history can restore
	OldestTime   time.Time // the earliest time that it can restore
	HistoryBytes int64     // including the undo points
	History      Limits    // as set by OpLimitHistory; only Tx.Databases reads it

	object                       []byte // the key of a Durable Object; nil for any other database
	countedBytes, countedHistory int64  // the object's share of its namespace's counters

	id         int64
	dropped    bool
	nextChange int64
	staged     int // the parts of an unpublished transaction, or discarding
	stagedTime time.Time
	merging    bool      // the overlay has published pages
	erasing    bool      // the file is erased once the changes up to Oldest, or the dropped database, are deleted
	due        time.Time // when sweep has work; zero if never
	storedDue  time.Time
}

// discarding is the value of Database.staged while an abandoned transaction is being deleted.
const discarding = -1

// Size returns the bytes of the database as a file.
func (d *Database) Size() int64 { return int64(d.Pages) * PageSize }

// IsStaging reports whether the database has parts of an unpublished transaction. Before another transaction, they must
// be deleted with OpTidyDatabase.
func (d *Database) IsStaging() bool { return d.staged != 0 }

// IsMerging reports whether OpTidyDatabase must move pages out of the overlay before the next OpStagePages.
func (d *Database) IsMerging() bool { return d.merging }

func (d *Database) pageRow(number uint32) int64    { return d.id<<(pageBits+1) + int64(number) }
func (d *Database) overlayRow(number uint32) int64 { return d.pageRow(number) + MaxPages }
func (d *Database) changeRow(counter int64) int64  { return d.id<<changeBits + counter }

const selectDatabases = "SELECT * FROM databases "

func scanDatabase(row *sqlite3.Stmt) *Database {
	at := func(column int) time.Time { return timeIn(row, column) }
	d := &Database{
		id:           row.ColumnInt64(0),
		Version:      uint64(row.ColumnInt64(2)),
		Pages:        uint32(row.ColumnInt64(3)),
		MaxSize:      row.ColumnInt64(4),
		Created:      at(5),
		Modified:     at(6),
		Removed:      at(7),
		Oldest:       uint64(row.ColumnInt64(8)),
		OldestTime:   at(9),
		HistoryBytes: row.ColumnInt64(10),
		nextChange:   row.ColumnInt64(11),
		staged:       row.ColumnInt(12),
		stagedTime:   at(13),
		merging:      row.ColumnBool(14),
		erasing:      row.ColumnBool(15),
		due:          at(16),
		storedDue:    at(16),
	}
	switch row.ColumnType(1) {
	case sqlite3.NULL:
		d.dropped = true
	case sqlite3.BLOB:
		d.object, d.countedBytes, d.countedHistory = row.ColumnBlob(1, nil), d.Size(), d.HistoryBytes
	default:
		d.Name = row.ColumnText(1)
	}
	return d
}

func timeIn(row *sqlite3.Stmt, column int) time.Time { return timeAt(row.ColumnInt64(column)) }

// timeAt is the inverse of storedTime.
func timeAt(milliseconds int64) time.Time {
	if milliseconds == 0 {
		return time.Time{}
	}
	return time.UnixMilli(milliseconds).UTC()
}

// storedTime returns a time in Unix milliseconds, or 0 for the zero time.
func storedTime(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// Database returns the named SQL database or object, or nil.
func (tx *Tx) Database(name string) *Database {
	var stored any = name
	if namespace, id, ok := ParseObjectDatabase(name); ok {
		n := tx.Namespace(namespace)
		if n == nil {
			return nil
		}
		stored = n.key(id)
	}
	if tx.uses(Databases) {
		for row := range tx.query(selectDatabases+"WHERE name = ?", stored) {
			return scanDatabase(row)
		}
	}
	return nil
}

// notObjects selects the rows of the table databases whose names are text, using the index.
const notObjects = "WHERE name >= '' AND name < x''"

// Databases returns all SQL databases, ordered by name. Objects are not among them.
func (tx *Tx) Databases() (list []*Database) {
	if tx.uses(Databases) {
		for row := range tx.query(selectDatabases + notObjects + " ORDER BY name") {
			list = append(list, scanDatabase(row))
		}
	}
	for _, d := range list {
		d.History = tx.configuredHistory(d)
	}
	return list
}

// CreateDatabase adds a database without history, whose pages are zero. Outside a Command, use it only before the store is
// replicated.
func (tx *Tx) CreateDatabase(from Database) *Database {
	tx.use(Databases)
	d := &Database{
		id:         tx.takeDatabaseID(),
		object:     from.object,
		Name:       from.Name,
		Version:    from.Version,
		Pages:      from.Pages,
		MaxSize:    from.MaxSize,
		Created:    from.Created,
		Modified:   from.Modified,
		Removed:    from.Removed,
		Oldest:     from.Version,
		OldestTime: from.Modified,
	}
	var name any = d.Name
	if d.object != nil {
		name = d.object
		tx.countObject(d, 1, d.Size(), 0)
	}
	tx.exec("INSERT INTO databases VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, 0, 0, 0, 0, 0, 0, NULL)", d.id, name, d.Version, int64(d.Pages), d.MaxSize,
		storedTime(d.Created), storedTime(d.Modified), storedTime(d.Removed), d.Oldest, storedTime(d.OldestTime))
	return d
}

func (tx *Tx) takeDatabaseID() int64 {
	if tx.uses(Objects) {
		if id := tx.queryInt("SELECT min(id) FROM free_databases"); id != 0 {
			tx.exec("DELETE FROM free_databases WHERE id = ?", id)
			return id
		}
	}
	return tx.queryInt("SELECT max(id) FROM databases") + 1
}

func (tx *Tx) saveDatabase(d *Database) {
	tx.exec(`UPDATE databases SET version = ?, pages = ?, max_size = ?, modified = ?, removed = ?, oldest = ?, oldest_time = ?, history_bytes = ?,
		next_change = ?, staged = ?, staged_time = ?, merging = ?, erasing = ? WHERE id = ?`,
		d.Version, int64(d.Pages), d.MaxSize, storedTime(d.Modified), storedTime(d.Removed), d.Oldest, storedTime(d.OldestTime), d.HistoryBytes,
		d.nextChange, d.staged, storedTime(d.stagedTime), d.merging, d.erasing, d.id)
	if !d.due.Equal(d.storedDue) { // most commits leave the index alone
		tx.exec("UPDATE databases SET due = nullif(?, 0) WHERE id = ?", storedTime(d.due), d.id)
		d.storedDue = d.due
	}
	if d.object != nil {
		tx.countObject(d, 0, d.Size(), d.HistoryBytes)
	}
}

// ReadPage fills page, which has PageSize bytes. Pages beyond the end are zero.
func (tx *Tx) ReadPage(d *Database, number uint32, page []byte) {
	if number >= d.Pages || (!(d.merging && tx.readPageRow(d.overlayRow(number), page)) && !tx.readPageRow(d.pageRow(number), page)) {
		clear(page)
	}
}

func (tx *Tx) readPageRow(position int64, page []byte) (found bool) {
	for row := range tx.query("SELECT data FROM pages WHERE position = ?", position) {
		if data := row.ColumnRawBlob(0); len(data) == PageSize {
			copy(page, data)
		} else {
			clear(page)
			Runs(data).Apply(page)
		}
		return true
	}
	return false
}

// ImportPage sets a page of a database that CreateDatabase has made, before the store is replicated.
func (tx *Tx) ImportPage(d *Database, number uint32, page []byte) {
	if number < min(d.Pages, MaxPages) {
		tx.writePage(d, number, page)
	}
}

// writePage writes outside the overlay.
func (tx *Tx) writePage(d *Database, number uint32, page []byte) {
	if d.merging {
		tx.exec("DELETE FROM pages WHERE position = ?", d.overlayRow(number))
	}
	if bytes.Equal(page, zeroPage[:]) {
		tx.exec("DELETE FROM pages WHERE position = ?", d.pageRow(number))
	} else {
		tx.writePageRow(d.pageRow(number), page)
	}
}

func (tx *Tx) writePageRow(position int64, page []byte) {
	const sparse = PageSize / 4
	if bytes.Count(page, []byte{0}) > PageSize-sparse {
		if runs := appendRuns(nil, zeroPage[:], page); len(runs) < sparse {
			page = runs
		}
	}
	tx.exec("INSERT INTO pages VALUES (?1, ?2) ON CONFLICT DO UPDATE SET data = ?2", position, page)
}

// Change is a commit in the history of a database, or a part of a large one. To undo it, apply the Diff and set the number
// of pages to PagesBefore. The Diff omits the pages that the commit has added.
type Change struct {
	Version     uint64
	Time        time.Time // of the commit, in the last part of a version
	PagesBefore uint32
	Diff        Diff
}

// Changes yields the changes that follow the version Oldest, newest first. It reads their diffs only if diffs is set.
func (tx *Tx) Changes(d *Database, diffs bool) iter.Seq[Change] {
	return tx.changesAfter(d, d.Oldest, diffs)
}

func (tx *Tx) changesAfter(d *Database, version uint64, diffs bool) iter.Seq[Change] {
	return func(yield func(Change) bool) {
		for row := range tx.query("SELECT version, time, pages, iif(?, diff, NULL) FROM changes WHERE position >= ? AND position < ? ORDER BY position DESC",
			diffs, d.changeRow(0), d.changeRow(d.nextChange)) {
			c := Change{uint64(row.ColumnInt64(0)), time.UnixMilli(row.ColumnInt64(1)).UTC(), uint32(row.ColumnInt64(2)), row.ColumnBlob(3, nil)}
			if c.Version <= version || (c.Version <= d.Version && !yield(c)) {
				return
			}
		}
	}
}
