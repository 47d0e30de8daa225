package store

import "time"

const (
	// HistoryAge is how long a version of a SQL database can be restored by default, unless the history has reached its size limit.
	HistoryAge = 30 * 24 * time.Hour
	// historySlack lets one sweep delete many old changes.
	historySlack = time.Hour
	// minHistoryBytes is the default size limit of the history, unless the database itself is larger.
	minHistoryBytes       = 256 << 20
	minObjectHistoryBytes = 16 << 20
	// stagedLifetime is how long the parts of a large transaction wait for the next one.
	stagedLifetime = time.Minute
	// tidyBytes bounds the rows that one operation moves or deletes. A row counts as at least a page.
	tidyBytes = MaxDiffPages * PageSize
)

func (d *Database) defaultHistoryBytes() int64 {
	if d.object != nil {
		return max(d.Size(), minObjectHistoryBytes)
	}
	return max(d.Size(), minHistoryBytes)
}

// scheduleSweep makes sweep look at the database at a time, or earlier.
func (d *Database) scheduleSweep(at time.Time) {
	if d.due.IsZero() || at.Before(d.due) {
		d.due = at
	}
}

func (databaseExtension) nextSweep(tx *Tx) time.Time {
	for row := range tx.query("SELECT due FROM databases INDEXED BY databases_due WHERE due IS NOT NULL ORDER BY due LIMIT 1") {
		return time.UnixMilli(row.ColumnInt64(0))
	}
	return time.Time{}
}

func (databaseExtension) sweep(tx *Tx, now time.Time) {
	for budget := tidyBytes; budget > 0; budget -= PageSize {
		var d *Database
		for row := range tx.query(selectDatabases+"INDEXED BY databases_due WHERE due <= ? ORDER BY due, id LIMIT 1", now.UnixMilli()) {
			d = scanDatabase(row)
		}
		if d == nil {
			return
		}
		if d.staged > 0 && now.Sub(d.stagedTime) >= stagedLifetime {
			d.staged = discarding
		}
		budget = tx.tidy(d, now, budget)
	}
}

// tidy does a database's outstanding work until a budget of bytes is spent, and saves it. It returns the remaining budget,
// which is positive only if no work is left.
func (tx *Tx) tidy(d *Database, now time.Time, budget int) int {
	if d.dropped {
		return tx.deleteDatabase(d, budget)
	}
	budget = tx.mergeOverlay(d, tx.discardStaged(d, budget))
	budget = tx.trimHistory(d, now, tx.deleteUndoPoints(d, now, budget))
	if budget <= 0 {
		d.scheduleSweep(now)
		tx.saveDatabase(d)
		return budget
	}
	d.due = time.Time{}
	if d.staged > 0 {
		d.scheduleSweep(d.stagedTime.Add(stagedLifetime))
	}
	if first, ok := tx.endOfHistory(d, "ASC"); ok && first.version <= d.Version {
		d.scheduleSweep(first.time.Add(tx.HistoryLimits(d).Age + historySlack))
	}
	if p, ok := tx.firstUndoPoint(d); ok {
		d.scheduleSweep(p.Expires)
	}
	if d.erasing {
		d.erasing, tx.deletedData = false, true
	}
	tx.saveDatabase(d)
	tx.deleteIfEmpty(d, now) // an object's first transaction may have been abandoned
	return budget
}

// deleteRows deletes the rows of a table of pages from first up to but excluding end.
func (tx *Tx) deleteRows(table string, first, end int64, budget int) int {
	if budget <= 0 {
		return budget
	}
	tx.exec("DELETE FROM "+table+" WHERE position IN (SELECT position FROM "+table+" WHERE position >= ? AND position < ? ORDER BY position LIMIT ?)",
		first, end, (budget+PageSize-1)/PageSize)
	return budget - int(tx.queryInt("SELECT changes()"))*PageSize
}

func (tx *Tx) deleteDatabase(d *Database, budget int) int {
	budget = tx.deleteUndoPoints(d, time.Time{}, budget)
	for budget = tx.deleteRows("pages", d.pageRow(0), d.overlayRow(MaxPages), budget); budget > 0; {
		first, ok := tx.endOfHistory(d, "ASC")
		if !ok {
			tx.exec("DELETE FROM databases WHERE id = ?", d.id)
			if tx.uses(Undo) {
				tx.exec("DELETE FROM history_limits WHERE db = ?", d.id)
			}
			if tx.uses(Objects) && d.id < tx.queryInt("SELECT max(id) FROM databases") {
				tx.exec("INSERT INTO free_databases VALUES (?)", d.id)
			}
			tx.deletedData = tx.deletedData || d.erasing
			break
		}
		budget -= tx.deleteChange(d, first)
	}
	return budget
}

func (tx *Tx) discardStaged(d *Database, budget int) int {
	if d.staged != discarding {
		return budget
	}
	// The overlay follows the pages beyond the end.
	for budget = tx.deleteRows("pages", d.pageRow(d.Pages), d.overlayRow(MaxPages), budget); budget > 0; {
		last, ok := tx.endOfHistory(d, "DESC")
		if !ok || last.version <= d.Version {
			d.staged = 0
			break
		}
		budget -= tx.deleteChange(d, last)
	}
	return budget
}

func (tx *Tx) firstOverlayRow(d *Database) int64 {
	return tx.queryInt("SELECT position FROM pages WHERE position >= ? AND position < ? ORDER BY position LIMIT 1", d.overlayRow(0), d.overlayRow(MaxPages))
}

func (tx *Tx) mergeOverlay(d *Database, budget int) int {
	page := make([]byte, PageSize)
	for ; d.merging && budget > 0; budget -= PageSize {
		position := tx.firstOverlayRow(d)
		if d.merging = position != 0; d.merging {
			tx.readPageRow(position, page)
			tx.writePage(d, uint32(position-d.overlayRow(0)), page)
		}
	}
	return budget
}

// trimHistory deletes the changes that are too old, exceed the size limit, or are no longer of use.
func (tx *Tx) trimHistory(d *Database, now time.Time, budget int) int {
	limits := tx.HistoryLimits(d)
	for budget > 0 {
		first, ok := tx.endOfHistory(d, "ASC")
		if !ok || first.version > d.Version { // a later version is a staged transaction
			break
		}
		isNeeded := first.version > d.Oldest
		if isNeeded && !tx.historyExceeds(d, limits.Size) && now.Sub(first.time) <= limits.Age {
			break
		}
		budget -= tx.dropOldestChange(d, first)
	}
	return budget
}

// dropOldestChange moves the start of the history past a change, and returns the cost for a budget.
func (tx *Tx) dropOldestChange(d *Database, first changeHeader) int {
	d.Oldest = max(d.Oldest, first.version)
	if first.time.After(d.OldestTime) {
		d.OldestTime = first.time
	}
	cost := tx.foldChange(d, first)
	return cost + tx.deleteChange(d, first)
}

type changeHeader struct {
	position int64
	version  uint64
	time     time.Time
	size     int
}

// endOfHistory returns the first change in the order ASC or DESC.
func (tx *Tx) endOfHistory(d *Database, order string) (c changeHeader, ok bool) {
	for row := range tx.query("SELECT position, version, time, length(diff) FROM changes WHERE position >= ? AND position < ? ORDER BY position "+order+" LIMIT 1",
		d.changeRow(0), d.changeRow(d.nextChange)) {
		return changeHeader{row.ColumnInt64(0), uint64(row.ColumnInt64(1)), time.UnixMilli(row.ColumnInt64(2)).UTC(), row.ColumnInt(3)}, true
	}
	return c, false
}

// deleteChange returns its cost for a budget.
func (tx *Tx) deleteChange(d *Database, c changeHeader) int {
	tx.exec("DELETE FROM changes WHERE position = ?", c.position)
	d.HistoryBytes -= int64(c.size) + entryOverhead
	return max(c.size, PageSize)
}
