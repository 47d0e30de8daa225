package store

// StoredBytes returns the size of the database without its unused pages and its log. Unlike Size, it includes the indexes, so
// it is what a copy takes on a disk.
func (tx *Tx) StoredBytes() int64 {
	pages := tx.queryInt("PRAGMA page_count") - tx.queryInt("PRAGMA freelist_count")
	return pages*pageBytes - tx.queryInt("SELECT sum(length(data)) FROM log")
}

// RoomToLoad returns the disk space that is needed while a snapshot of some size is loaded. Each batch passes through the
// write-ahead log.
func RoomToLoad(size int64) int64 { return size + min(size, loadBatchBytes) }
