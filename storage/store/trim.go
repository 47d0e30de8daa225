package store

import (
	"encoding/hex"
	"maps"
	"strings"
	"time"
)

// The limits of one database apply with each commit. A limit on many, such as the size of a disk, is known only to the primary,
// which enforces it with OpTrimHistory.
//
// In this file, a store is a SQL database or a class of objects. ClassStore names the latter.

// OpTrimHistory takes a step towards a history of Limits.Size bytes, oldest versions first. Delta is a TrimReason. The Number
// of its result is 1 if more steps are needed. It belongs to the extension Undo.
const OpTrimHistory OpKind = 52

// TrimReason says why a history is shortened. Its values are stored.
type TrimReason int64

const (
	// OverLimit means that the objects of a class exceed their total limit.
	OverLimit TrimReason = 0
	// ShortDisk spares explicitly configured history, and the last ProtectedHistoryBytes of any other.
	ShortDisk TrimReason = 1
)

const (
	// ProtectedHistoryBytes is the history that each database keeps on a short disk.
	ProtectedHistoryBytes = 1 << 20
	// TrimStepBytes bounds the history that one OpTrimHistory deletes.
	TrimStepBytes = 4 * tidyBytes
	// TrimMemory is how long a Trim is kept at least.
	TrimMemory = 24 * time.Hour

	trimsRecord = "history_trims"
)

// ClassStore returns the name by which OpLimitHistory and Histories refer to all objects of a namespace.
func ClassStore(namespace string) string { return objectPrefix + namespace }

// ParseClassStore is the inverse of ClassStore.
func ParseClassStore(name string) (namespace string, ok bool) {
	namespace, ok = strings.CutPrefix(name, objectPrefix)
	return namespace, ok && !strings.Contains(namespace, "/")
}

// History describes the history of a database or a store.
type History struct {
	Name  string
	Bytes int64
	Floor int64 // an estimate of the Bytes that no trimming frees
}

// Histories returns the histories of a store that exceed a size and may be shortened for a reason.
func (tx *Tx) Histories(store string, above int64, reason TrimReason) (list []History) {
	add := func(name string, d *Database) {
		if d != nil && d.HistoryBytes > above && tx.mayTrim(d, reason) {
			list = append(list, History{name, d.HistoryBytes, min(d.HistoryBytes, tx.historyFloor(d, reason))})
		}
	}

	namespace, isClass := ParseClassStore(store)
	if !isClass {
		add(store, tx.Database(store))
	} else if n := tx.Namespace(namespace); n != nil {
		for row := range tx.query(selectDatabases+"WHERE name > ? AND name < ? AND history_bytes > ?", firstKey(n.id), firstKey(n.id+1), above) {
			d := scanDatabase(row)
			add(store+"/"+hex.EncodeToString(d.object[namespaceBytes:]), d)
		}
	}
	return list
}

// mayTrim excludes a database with an unpublished transaction, whose parts count as history.
func (tx *Tx) mayTrim(d *Database, reason TrimReason) bool {
	return !d.IsStaging() && (reason != ShortDisk || tx.configuredHistory(d) == Limits{})
}

func (tx *Tx) historyFloor(d *Database, reason TrimReason) int64 {
	folded, largest := tx.undoBytes(d)
	floor := max(folded, largest) // trimmed changes are folded into the points, each of which can reach the size of its version
	if reason == ShortDisk {
		floor += max(ProtectedHistoryBytes, tx.bytesOfEndVersion(d, "DESC"))
	}
	return floor
}

// undoBytes returns the space that a database's undo points take, and the size of their largest version.
func (tx *Tx) undoBytes(d *Database) (folded, largest int64) {
	if tx.uses(Undo) {
		for row := range tx.query("SELECT sum(folded_bytes), max(pages) FROM undo_points WHERE db = ?", d.id) {
			folded, largest = row.ColumnInt64(0), row.ColumnInt64(1)*PageSize
		}
	}
	return folded, largest
}

// bytesOfEndVersion returns the size of all parts of the first version in the order ASC or DESC.
func (tx *Tx) bytesOfEndVersion(d *Database, order string) (size int64) {
	var version int64
	for row := range tx.query("SELECT version, length(diff) FROM changes WHERE position >= ? AND position < ? ORDER BY position "+order,
		d.changeRow(0), d.changeRow(d.nextChange)) {
		if size > 0 && row.ColumnInt64(0) != version {
			break
		}
		version, size = row.ColumnInt64(0), size+row.ColumnInt64(1)+entryOverhead
	}
	return size
}

// applyTrim applies OpTrimHistory. It expires nothing, so a wrong clock does no harm.
func (tx *Tx) applyTrim(d *Database, op *Op, now time.Time) (result OpResult) {
	reason, oldest, budget := TrimReason(op.Delta), d.Oldest, TrimStepBytes
	for allowed := tx.mayTrim(d, reason); allowed && budget > 0; {
		first, ok := tx.endOfHistory(d, "ASC")
		if !ok || (first.version > d.Oldest && tx.keepsOldestVersion(d, op.Limits.Size, reason)) {
			break
		}
		budget -= tx.dropOldestChange(d, first)
	}

	if budget <= 0 {
		result.Number = 1
		d.scheduleSweep(now) // the sweep deletes the rest of a version, should no further step come
	}
	tx.saveDatabase(d)
	tx.noteTrim(op.Bucket, d.OldestTime, reason == ShortDisk && d.Oldest > oldest, now)
	return result
}

func (tx *Tx) keepsOldestVersion(d *Database, size int64, reason TrimReason) bool {
	if d.HistoryBytes <= size || reason != ShortDisk {
		return d.HistoryBytes <= size
	}
	folded, _ := tx.undoBytes(d)
	return d.HistoryBytes-folded-tx.bytesOfEndVersion(d, "ASC") < ProtectedHistoryBytes
}

// Trims describes the recent uses of OpTrimHistory.
type Trims struct {
	Last      time.Time       `json:"last"`
	ShortDisk map[string]Trim `json:"short_disk,omitempty"` // by store
}

// Trim is a loss of history to a short disk.
type Trim struct {
	At    time.Time `json:"at"`
	Reach time.Time `json:"reach"` // the earliest time that all of the trimmed databases could then restore
}

// Trims returns the zero value if no history was ever trimmed.
func (tx *Tx) Trims() (t Trims) {
	tx.Meta(trimsRecord, &t)
	return t
}

func (tx *Tx) noteTrim(database string, reach time.Time, lostToDisk bool, now time.Time) {
	t := Trims{Last: now, ShortDisk: map[string]Trim{}}
	maps.Copy(t.ShortDisk, tx.Trims().ShortDisk)
	maps.DeleteFunc(t.ShortDisk, func(_ string, trim Trim) bool { return now.Sub(trim.At) > TrimMemory })

	if lostToDisk {
		store, _, _ := strings.Cut(database, "/")
		if earlier := t.ShortDisk[store].Reach; earlier.After(reach) {
			reach = earlier
		}
		t.ShortDisk[store] = Trim{now, reach}
	}
	tx.SetMeta(trimsRecord, t)
}

// limitClassHistory applies OpLimitHistory to a namespace. Its row in history_limits has the negated ID. It creates the
// namespace, so that a cell can have the limits before the first object arrives with a long history.
func (tx *Tx) limitClassHistory(namespace string, l Limits, now time.Time) {
	tx.EnsureNamespace(namespace, now)
	n := tx.Namespace(namespace)
	if n == nil { // the transaction has failed
		return
	}
	if l == (Limits{}) {
		tx.exec("DELETE FROM history_limits WHERE db = ?", -n.id)
	} else {
		tx.exec("INSERT OR REPLACE INTO history_limits VALUES (?, ?, ?)", -n.id, int64(l.Age), l.Size)
	}

	// An idle object's next sweep was scheduled for the earlier age.
	age := tx.HistoryLimits(&Database{object: firstKey(n.id)}).Age + historySlack
	tx.exec("UPDATE databases SET due = oldest_time + ?1 WHERE name > ?2 AND name < ?3 AND due > oldest_time + ?1",
		age.Milliseconds(), firstKey(n.id), firstKey(n.id+1))
}
