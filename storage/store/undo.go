package store

import (
	"cmp"
	"errors"
	"iter"
	"slices"
	"time"
)

// An undo point is a version of a database that can be restored for the UndoAge, whatever the limits of the history are.
// It takes no space while the history reaches it. After that, each change that leaves the history is folded into the latest
// point before it. Changes are XORs, so a point needs at most one row for each of its pages, however busy the database is.
//
// To undo the folded changes, cut the database to floor pages, which is the least that any of them started from, and apply
// the point's rows. The position of a row is the point's ID followed by the page's number. A point whose expires is 0 is
// being deleted. Points expire in order, because each one builds on the later ones.
const undoSchema = `
CREATE TABLE undo_points (
	id INTEGER PRIMARY KEY, db INTEGER NOT NULL, version INTEGER NOT NULL, pages INTEGER NOT NULL, floor INTEGER NOT NULL,
	modified INTEGER NOT NULL, replaced INTEGER NOT NULL, expires INTEGER NOT NULL,
	change_bytes INTEGER NOT NULL, folded_bytes INTEGER NOT NULL, UNIQUE (db, version));
CREATE TABLE undo_pages (position INTEGER PRIMARY KEY, diff BLOB NOT NULL);
CREATE TABLE history_limits (db INTEGER PRIMARY KEY, age INTEGER NOT NULL, size INTEGER NOT NULL)`

// UndoAge is how long an undo point is kept: a week, and a day for the change that follows it to finish.
const UndoAge = 8 * 24 * time.Hour

// The operations of the extension Undo. Op.Bucket is the name of the database.
const (
	OpKeepUndoPoint OpKind = 50 // make the present version an undo point, unless the database is empty
	OpLimitHistory  OpKind = 51 // set the HistoryLimits to the Age and Size of Limits; Op.Bucket may be a ClassStore
)

// UndoPoint describes an undo point.
type UndoPoint struct {
	Version  uint64
	Pages    uint32
	Modified time.Time // when the version was committed
	Replaced time.Time // when the next one was; zero if there is none
	Expires  time.Time

	id    int64
	floor uint32
}

func (p *UndoPoint) pageRow(number uint32) int64 { return p.id<<pageBits + int64(number) }

// UndoPoints returns the undo points of a database, oldest first.
func (tx *Tx) UndoPoints(d *Database) []UndoPoint {
	return tx.selectUndoPoints("db = ? AND expires != 0 ORDER BY version", d.id)
}

func (tx *Tx) selectUndoPoints(where string, args ...any) (list []UndoPoint) {
	if !tx.uses(Undo) {
		return nil
	}
	for row := range tx.query("SELECT id, version, pages, floor, modified, replaced, expires FROM undo_points WHERE "+where, args...) {
		list = append(list, UndoPoint{
			id:       row.ColumnInt64(0),
			Version:  uint64(row.ColumnInt64(1)),
			Pages:    uint32(row.ColumnInt64(2)),
			floor:    uint32(row.ColumnInt64(3)),
			Modified: timeIn(row, 4),
			Replaced: timeIn(row, 5),
			Expires:  timeIn(row, 6),
		})
	}
	return list
}

// ChangesBackTo yields the changes to undo, in order, to reach a version of the history or an undo point. Only their Diff
// and PagesBefore are valid.
func (tx *Tx) ChangesBackTo(d *Database, version uint64) iter.Seq[Change] {
	return func(yield func(Change) bool) {
		for c := range tx.changesAfter(d, version, true) {
			if !yield(c) {
				return
			}
		}
		for _, p := range slices.Backward(tx.UndoPoints(d)) {
			if p.Version < version || p.Version >= d.Oldest {
				continue
			}
			if !yield(Change{PagesBefore: p.floor}) || !yield(Change{PagesBefore: p.Pages}) {
				return
			}
			for row := range tx.query("SELECT diff FROM undo_pages WHERE position >= ? AND position < ?", p.pageRow(0), p.pageRow(MaxPages)) {
				if !yield(Change{PagesBefore: p.Pages, Diff: row.ColumnBlob(0, nil)}) {
					return
				}
			}
		}
	}
}

type undoExtension struct{}

var undoLayout = layout{
	bit:     Undo,
	firstOp: OpKeepUndoPoint,
	lastOp:  OpTrimHistory,
	schema:  undoSchema,
	tables:  []table{{30, "undo_points", 10}, {31, "undo_pages", 2}, {32, "history_limits", 3}},
}

func (undoExtension) layout() *layout      { return &undoLayout }
func (undoExtension) grows(*Op) bool       { return false }
func (undoExtension) isUserWrite(*Op) bool { return false }

// Undo points are part of their database's history, so databaseExtension counts and sweeps them, and a salvage drops them.

func (undoExtension) size(*Tx) int64                { return 0 }
func (undoExtension) sweep(*Tx, time.Time)          {}
func (undoExtension) nextSweep(*Tx) time.Time       { return time.Time{} }
func (undoExtension) salvage(_, _ *DB) (int, error) { return 0, nil }

func (undoExtension) validate(op *Op) error {
	if op.Bucket == "" || op.Limits.Age < 0 || op.Limits.Size < 0 {
		return errors.New("invalid operation on the history of a database")
	}
	return nil
}

func (undoExtension) apply(tx *Tx, op *Op, now time.Time) (OpResult, Failure) {
	if namespace, isClass := ParseClassStore(op.Bucket); isClass && op.Kind == OpLimitHistory {
		tx.limitClassHistory(namespace, op.Limits, now)
		return OpResult{}, Succeeded
	}

	d := tx.Database(op.Bucket)
	switch {
	case d == nil:
		return OpResult{}, Succeeded
	case op.Kind == OpTrimHistory:
		return tx.applyTrim(d, op, now), Succeeded
	case op.Kind == OpLimitHistory:
		tx.exec("INSERT OR REPLACE INTO history_limits VALUES (?, ?, ?)", d.id, int64(op.Limits.Age), op.Limits.Size)
		d.scheduleSweep(now)
	case d.Pages > 0:
		tx.exec("INSERT INTO undo_points VALUES (NULL, ?1, ?2, ?3, ?3, ?4, 0, ?5, 0, 0) ON CONFLICT DO UPDATE SET expires = ?5",
			d.id, d.Version, int64(d.Pages), storedTime(d.Modified), storedTime(now.Add(UndoAge)))
		d.scheduleSweep(now.Add(UndoAge))
	}
	tx.saveDatabase(d)
	return OpResult{}, Succeeded
}

// configuredHistory returns what OpLimitHistory has set.
func (tx *Tx) configuredHistory(d *Database) Limits {
	if d.object != nil {
		return tx.storedHistoryLimits(-namespaceOf(d.object))
	}
	return tx.storedHistoryLimits(d.id)
}

func (tx *Tx) storedHistoryLimits(id int64) Limits {
	if tx.uses(Undo) {
		for row := range tx.query("SELECT age, size FROM history_limits WHERE db = ?", id) {
			return Limits{Age: time.Duration(row.ColumnInt64(0)), Size: row.ColumnInt64(1)}
		}
	}
	return Limits{}
}

// HistoryLimits returns the Age and the Size to which a database's history is trimmed.
func (tx *Tx) HistoryLimits(d *Database) Limits {
	l := tx.configuredHistory(d)
	return Limits{Age: cmp.Or(l.Age, HistoryAge), Size: cmp.Or(l.Size, d.defaultHistoryBytes())}
}

// historyExceeds reports whether the history is too large. Neither an undo point nor the change that follows it counts, and
// shrinking the database does not lower the default limit while that can be undone. So a wrong import displaces nothing.
func (tx *Tx) historyExceeds(d *Database, limit int64) bool {
	if d.HistoryBytes <= limit || !tx.uses(Undo) {
		return d.HistoryBytes > limit
	}
	var exempt, largest int64
	var pending bool
	for row := range tx.query("SELECT sum(folded_bytes + iif(version >= ?, change_bytes, 0)), max(pages), max(replaced = 0) FROM undo_points WHERE db = ?", d.Oldest, d.id) {
		exempt, largest, pending = row.ColumnInt64(0), row.ColumnInt64(1)*PageSize, row.ColumnBool(2)
	}
	if pending && d.IsStaging() { // the size of that change is not known yet
		return false
	}
	if largest > limit && tx.configuredHistory(d).Size == 0 {
		limit = largest
	}
	return d.HistoryBytes-exempt > limit
}

// noteReplaced records the commit that is about to replace the present version, if that is an undo point.
func (tx *Tx) noteReplaced(d *Database, now time.Time) {
	if tx.uses(Undo) {
		tx.exec(`UPDATE undo_points SET replaced = ?, change_bytes = (SELECT sum(length(diff) + ?) FROM changes WHERE position >= ? AND position < ?)
			WHERE db = ? AND version = ?`, now.UnixMilli(), entryOverhead, d.changeRow(d.nextChange-int64(d.staged)-1), d.changeRow(d.nextChange), d.id, d.Version)
	}
}

// foldChange keeps what the undo points need of the oldest change. It returns its cost for a budget.
func (tx *Tx) foldChange(d *Database, c changeHeader) (cost int) {
	latest := tx.selectUndoPoints("db = ? AND version < ? ORDER BY version DESC LIMIT 1", d.id, c.version)
	if len(latest) == 0 || latest[0].Expires.IsZero() {
		return 0
	}
	p := latest[0]
	var diff Diff
	for row := range tx.query("SELECT pages, diff FROM changes WHERE position = ?", c.position) {
		p.floor, diff = min(p.floor, uint32(row.ColumnInt64(0))), row.ColumnBlob(1, nil)
	}
	var growth int64
	for number, runs := range diff.Pages() {
		if number >= p.floor {
			break
		}
		page := zeroPage
		for row := range tx.query("SELECT diff FROM undo_pages WHERE position = ?", p.pageRow(number)) {
			stored := Diff(row.ColumnRawBlob(0))
			growth -= int64(len(stored))
			for _, earlier := range stored.Pages() {
				earlier.Apply(page[:])
			}
		}
		runs.Apply(page[:])
		folded := Diff{}.Append(number, zeroPage[:], page[:])
		tx.exec("INSERT INTO undo_pages VALUES (?1, ?2) ON CONFLICT DO UPDATE SET diff = ?2", p.pageRow(number), []byte(folded))
		growth, cost = growth+int64(len(folded)), cost+PageSize
	}
	tx.exec("UPDATE undo_points SET floor = ?, folded_bytes = folded_bytes + ? WHERE id = ?", int64(p.floor), growth, p.id)
	d.HistoryBytes += growth
	return cost
}

// forgetHistory makes the present version the only one that can be restored. The next sweeps delete the others.
func (tx *Tx) forgetHistory(d *Database, now time.Time) {
	d.Oldest, d.OldestTime = d.Version, now
	d.scheduleSweep(now)
	if tx.uses(Undo) {
		tx.exec("UPDATE undo_points SET expires = 0 WHERE db = ?", d.id)
	}
}

func (tx *Tx) firstUndoPoint(d *Database) (p UndoPoint, ok bool) {
	if list := tx.selectUndoPoints("db = ? ORDER BY version LIMIT 1", d.id); len(list) > 0 {
		return list[0], true
	}
	return p, false
}

// deleteUndoPoints deletes the points that have expired, or all of a dropped database. It returns the remaining budget.
func (tx *Tx) deleteUndoPoints(d *Database, now time.Time, budget int) int {
	for budget > 0 {
		p, ok := tx.firstUndoPoint(d)
		if !ok || (!d.dropped && p.Expires.After(now)) {
			break
		}
		budget = tx.deleteRows("undo_pages", p.pageRow(0), p.pageRow(MaxPages), budget)
		if budget <= 0 {
			tx.exec("UPDATE undo_points SET expires = 0 WHERE id = ?", p.id)
			break
		}
		d.HistoryBytes -= tx.queryInt("SELECT folded_bytes FROM undo_points WHERE id = ?", p.id)
		tx.exec("DELETE FROM undo_points WHERE id = ?", p.id)
		budget -= PageSize
	}
	return budget
}
