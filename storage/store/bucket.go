package store

import (
	"cmp"
	"strconv"
	"time"

	"github.com/ncruces/go-sqlite3"
)

// Bucket describes a set of keys.
type Bucket struct {
	Name string
	// Label identifies the bucket's sequence of positions. It changes when positions may have been reused.
	Label   string
	Limits  Limits
	Created time.Time
	Removed time.Time // when the manifest stopped declaring the bucket; zero if it is declared
	Next    uint64    // position of the next write
	Keys    int       // keys that have a value
	Bytes   int64     // size of those keys and of their history

	id    int64
	dirty bool
}

// Limits configures a bucket. Zero means unlimited, unless a field says otherwise.
type Limits struct {
	Age          time.Duration `cbor:"1,keyasint,omitempty"` // time from a write until its value expires
	Size         int64         `cbor:"2,keyasint,omitempty"` // in bytes
	History      int           `cbor:"3,keyasint,omitempty"` // earlier entries kept per key; default none
	TombstoneAge time.Duration `cbor:"4,keyasint,omitempty"` // how long a deletion is remembered; default one week
	Counted      bool          `cbor:"5,keyasint,omitempty"` // maintain the result of Counts
}

func (l Limits) tombstoneAge() time.Duration { return cmp.Or(l.TombstoneAge, 7*24*time.Hour) }

// positionBits leaves room for 17 trillion writes in each of half a million buckets.
const positionBits = 44

// rowID returns the primary key of the bucket's entry at a position.
func (b *Bucket) rowID(position uint64) int64 {
	return b.id<<positionBits | int64(min(position, 1<<positionBits-1))
}

const selectBuckets = "SELECT id, name, label, created, removed, max_age, max_size, history, tombstone_age, counted, next, keys, bytes FROM buckets "

func scanBucket(row *sqlite3.Stmt) *Bucket {
	b := &Bucket{
		id:      row.ColumnInt64(0),
		Name:    row.ColumnText(1),
		Label:   row.ColumnText(2),
		Created: time.UnixMilli(row.ColumnInt64(3)).UTC(),
		Limits:  Limits{time.Duration(row.ColumnInt64(5)), row.ColumnInt64(6), row.ColumnInt(7), time.Duration(row.ColumnInt64(8)), row.ColumnBool(9)},
		Next:    uint64(row.ColumnInt64(10)),
		Keys:    row.ColumnInt(11),
		Bytes:   row.ColumnInt64(12),
	}
	if removed := row.ColumnInt64(4); removed != 0 {
		b.Removed = time.UnixMilli(removed).UTC()
	}
	return b
}

// Bucket returns the named bucket, or nil.
func (tx *Tx) Bucket(name string) *Bucket {
	if b := tx.buckets[name]; b != nil {
		return b
	}
	for row := range tx.query(selectBuckets+"WHERE name = ?", name) {
		return tx.remember(scanBucket(row))
	}
	return nil
}

// Buckets returns all buckets, ordered by name.
func (tx *Tx) Buckets() (list []*Bucket) {
	for row := range tx.query(selectBuckets + "WHERE name IS NOT NULL ORDER BY name") {
		list = append(list, tx.remember(scanBucket(row)))
	}
	return list
}

// remember returns the transaction's only copy of a bucket. Its counters are written once, at the end.
func (tx *Tx) remember(b *Bucket) *Bucket {
	if tx.buckets == nil {
		tx.buckets = map[string]*Bucket{}
	}
	if tx.buckets[b.Name] == nil {
		tx.buckets[b.Name] = b
	}
	return tx.buckets[b.Name]
}

// CreateBucket adds an empty bucket with the Name, Limits, Created and Removed of b. Label and Next are optional.
func (tx *Tx) CreateBucket(b Bucket) *Bucket {
	b.id = tx.queryInt("SELECT max(id) FROM buckets") + 1
	b.Label, b.Next, b.Keys, b.Bytes, b.dirty = cmp.Or(b.Label, label(b.Name, b.Created)), max(b.Next, 1), 0, 0, true
	tx.exec("INSERT INTO buckets VALUES (?, ?, '', ?, 0, 0, 0, 0, 0, 0, 0, 0, 0)", b.id, b.Name, b.Created.UnixMilli())
	return tx.remember(&b)
}

func label(name string, t time.Time) string { return name + "_" + strconv.FormatInt(t.UnixMilli(), 36) }

// Fork prepares a copy that may lack some writes to continue as the original. New writes get a higher version number,
// and cursors into the buckets stop relying on positions.
func (tx *Tx) Fork(number uint64, now time.Time) {
	s := tx.Settings()
	s.Number = max(number, s.Number+1)
	s.ClosedAt = 0
	tx.SetSettings(s)
	tx.forkOwnership()
	for _, b := range tx.Buckets() {
		b.Label, b.dirty = label(b.Name, now)+"_"+strconv.FormatUint(s.Number, 10), true
	}
}

func (tx *Tx) flushBuckets() {
	for _, b := range tx.buckets {
		if !b.dirty {
			continue
		}
		removed, l := int64(0), b.Limits
		if !b.Removed.IsZero() {
			removed = b.Removed.UnixMilli()
		}
		tx.exec("UPDATE buckets SET label = ?, removed = ?, max_age = ?, max_size = ?, history = ?, tombstone_age = ?, counted = ?, next = ?, keys = ?, bytes = ? WHERE id = ?",
			b.Label, removed, int64(l.Age), l.Size, l.History, int64(l.TombstoneAge), l.Counted, b.Next, b.Keys, b.Bytes, b.id)
		b.dirty = false
	}
}

// Counts returns the number of keys with a value for each first path segment, in a bucket with Limits.Counted.
func (tx *Tx) Counts(b *Bucket) map[string]int {
	counts := map[string]int{}
	for row := range tx.query("SELECT prefix, keys FROM counts WHERE bucket = ? AND keys > 0", b.id) {
		counts[string(row.ColumnRawBlob(0))] = row.ColumnInt(1)
	}
	return counts
}
