package objectdb

import (
	"context"
	"fmt"
	"math"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
)

// The values are text in a format of the guest, and are never empty.
const (
	keyTable       = sqlrun.ReservedPrefix + "KV"
	createKeyTable = "CREATE TABLE IF NOT EXISTS " + keyTable + " (key TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID"
	selectValue    = "SELECT value FROM " + keyTable + " WHERE key = ?"
	findTable      = "SELECT 1 FROM sqlite_schema WHERE name = ?"

	// afterAllKeys is not UTF-8, and sorts after all text that is.
	afterAllKeys = "\xff"

	maxListBytes       = 32 << 20
	maxCachedBytes     = 32 << 10
	cacheEntryOverhead = 64
	fuelPerByte        = 2
)

// valueCache remembers small values, and keys that have none. Only the instance itself can change them.
type valueCache struct {
	values   map[string]string
	bytes    int
	hasTable bool // false if that is unknown
}

func (c *valueCache) set(key, value string) {
	if old, ok := c.values[key]; ok {
		c.bytes -= len(key) + len(old) + cacheEntryOverhead
		delete(c.values, key)
	}
	size := len(key) + len(value) + cacheEntryOverhead
	if size > maxCachedBytes/2 {
		return
	}
	if c.values == nil || c.bytes+size > maxCachedBytes {
		c.values, c.bytes = map[string]string{}, 0
	}
	c.values[key], c.bytes = value, c.bytes+size
}

func (c *valueCache) forget() { *c = valueCache{} }

func hasTable(d sqlrun.Direct, name string) (found bool) {
	d.Exec(findTable, func(sqlrun.Row) bool { found = true; return false }, name)
	return found
}

// readKeys runs statements on the table of keys, if it exists.
func (st *Storage) readKeys(ctx context.Context, statements func(sqlrun.Direct)) error {
	if err := st.begin(); err != nil || st.isEmpty() {
		return err
	}
	return st.direct(ctx, func(d sqlrun.Direct) {
		if st.values.hasTable = st.values.hasTable || hasTable(d, keyTable); st.values.hasTable {
			statements(d)
		}
	})
}

// Get returns the value of a key, or "".
func (st *Storage) Get(ctx context.Context, key string) (value string, err error) {
	if value, ok := st.values.values[key]; ok {
		return value, context.Cause(st.ctx)
	}
	if err := st.readKeys(ctx, func(d sqlrun.Direct) {
		d.Exec(selectValue, func(row sqlrun.Row) bool { value = string(row.Bytes(0)); return false }, key)
	}); err != nil {
		return "", err
	}
	st.values.set(key, value)
	st.guest.owed += int64(len(value)) * fuelPerByte
	return value, nil
}

// Pair is a key with its value.
type Pair struct{ Key, Value string }

// Put stores all of some values, or none.
func (st *Storage) Put(ctx context.Context, pairs ...Pair) error {
	if len(pairs) == 1 {
		return st.put(ctx, pairs)
	}
	if err := st.Begin(ctx, false); err != nil {
		return err
	}
	err := st.put(ctx, pairs)
	if endErr := st.End(ctx, err == nil); endErr != nil {
		return endErr
	}
	return err
}

func (st *Storage) put(ctx context.Context, pairs []Pair) error {
	if err := st.beginWrite(ctx); err != nil {
		return err
	}
	if err := st.direct(ctx, func(d sqlrun.Direct) {
		st.values.hasTable = st.values.hasTable || d.Exec(createKeyTable, nil)
		for _, p := range pairs {
			d.Exec("INSERT INTO "+keyTable+" VALUES (?, ?) ON CONFLICT DO UPDATE SET value = excluded.value", nil, p.Key, p.Value)
			st.guest.owed += int64(len(p.Key)+len(p.Value)) * fuelPerByte
		}
	}); err != nil {
		st.values.forget() // the table may have been created by a transaction that is not committed
		return err
	}
	st.noteWrite()
	for _, p := range pairs {
		st.values.set(p.Key, p.Value)
	}
	return nil
}

// Delete deletes a key, and reports whether it had a value.
func (st *Storage) Delete(ctx context.Context, key string) (found bool, err error) {
	if value, ok := st.values.values[key]; ok && value == "" {
		return false, context.Cause(st.ctx)
	}
	if err := st.begin(); err != nil || st.isEmpty() {
		return false, err
	}
	if err := st.beginWrite(ctx); err != nil {
		return false, err
	}
	if err := st.readKeys(ctx, func(d sqlrun.Direct) {
		found = d.Exec("DELETE FROM "+keyTable+" WHERE key = ?", nil, key) && d.Changes() > 0
	}); err != nil {
		return false, err
	}
	st.values.set(key, "")
	if found {
		st.noteWrite()
	}
	return found, nil
}

// Range selects keys in the order of their UTF-8 bytes.
type Range struct {
	Start      string  `json:"start"`
	StartAfter *string `json:"startAfter"`
	End        *string `json:"end"` // excluded
	Prefix     string  `json:"prefix"`
	Reverse    bool    `json:"reverse"`
	Limit      int64   `json:"limit"` // 0 = none
}

// scan calls each for the rows with a key and a value, until it returns false.
func (r Range) scan(d sqlrun.Direct, each func(sqlrun.Row) bool) {
	first, end, limit := max(r.Start, r.Prefix), r.Prefix+afterAllKeys, int64(math.MaxInt64)
	if r.StartAfter != nil {
		first = max(first, *r.StartAfter+"\x00")
	}
	if r.End != nil {
		end = min(end, *r.End)
	}
	if r.Limit > 0 {
		limit = r.Limit
	}
	const query = "SELECT key, value FROM " + keyTable + " WHERE key >= ? AND key < ? ORDER BY key"
	if r.Reverse {
		d.Exec(query+" DESC LIMIT ?", each, first, end, limit)
	} else {
		d.Exec(query+" LIMIT ?", each, first, end, limit)
	}
}

// List calls each for the keys in a range. Its arguments are valid only during the call.
func (st *Storage) List(ctx context.Context, r Range, each func(key, value []byte)) error {
	size := 0
	err := st.readKeys(ctx, func(d sqlrun.Direct) {
		r.scan(d, func(row sqlrun.Row) bool {
			key, value := row.Bytes(0), row.Bytes(1)
			size += len(key) + len(value) + cacheEntryOverhead
			if size > maxListBytes || !d.Reserve(size) {
				return false
			}
			each(key, value)
			return true
		})
	})
	st.guest.owed += int64(size) * fuelPerByte
	if err == nil && size > maxListBytes {
		return fmt.Errorf("the result of list() is larger than %d MiB: read it in parts, with limit and startAfter", maxListBytes>>20)
	}
	return err
}
