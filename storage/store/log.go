package store

// LogEntry is an entry of the Raft log.
type LogEntry struct {
	Index, Term uint64
	Type        int
	Data        []byte
}

// AppendLog stores an entry.
func (tx *Tx) AppendLog(e LogEntry) {
	tx.exec("INSERT INTO log VALUES (?, ?, ?, ?)", e.Index, e.Term, e.Type, e.Data)
}

// DeleteLog removes the entries with indexes from first to last, inclusive.
func (tx *Tx) DeleteLog(first, last uint64) {
	tx.exec("DELETE FROM log WHERE position BETWEEN ? AND ?", first, last)
}

// ReadLog returns the entries from index first up to but excluding end. It stops before the entry that would exceed
// maxBytes, unless that is the first one.
func (tx *Tx) ReadLog(first, end, maxBytes uint64) (entries []LogEntry) {
	const encodingOverhead = 32 // so that the limit also holds for the entries as Raft encodes them
	size := uint64(0)
	for row := range tx.query("SELECT position, term, type, data FROM log WHERE position >= ? AND position < ?", first, end) {
		size += uint64(len(row.ColumnRawBlob(3))) + encodingOverhead
		if size > maxBytes && len(entries) > 0 {
			break
		}
		entries = append(entries, LogEntry{uint64(row.ColumnInt64(0)), uint64(row.ColumnInt64(1)), row.ColumnInt(2), row.ColumnBlob(3, nil)})
	}
	return entries
}

// ScanLogBackward calls f with the index, term and data size of each entry, newest first, until f returns false.
func (tx *Tx) ScanLogBackward(f func(index, term uint64, size int) bool) {
	for row := range tx.query("SELECT position, term, length(data) FROM log ORDER BY position DESC") {
		if !f(uint64(row.ColumnInt64(0)), uint64(row.ColumnInt64(1)), row.ColumnInt(2)) {
			return
		}
	}
}

// Shrink returns some unused pages to the file system if there are more than keepBytes of them. One call takes a bounded
// time. It reports whether more could be returned.
func (tx *Tx) Shrink(keepBytes int64) (more bool) {
	const step = 4096
	free := tx.queryInt("PRAGMA freelist_count") - keepBytes/pageBytes
	if free > 0 {
		tx.exec("PRAGMA incremental_vacuum(4096)")
	}
	return free > step
}
