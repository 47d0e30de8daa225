package traffic

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// maxRows limits the rows in all tables of one query. A row takes about 1 KiB of memory.
const maxRows = 50_000

var (
	errTooManyRows = fmt.Errorf("the result has more than %d rows: select one function, or use a longer step or fewer dimensions", maxRows)
	errMalformed   = errors.New("malformed traffic statistics")
)

// key identifies a group of requests. Dimensions that are not grouped by are zero.
type key struct {
	minute                                  int64
	function, region, revision, entry, node string
}

// project keeps only the dimensions in g.
func (k key) project(g admin.Grouping) (p key) {
	if g&admin.ByTime != 0 {
		p.minute = k.minute
	}
	if g&admin.ByFunction != 0 {
		p.function = k.function
	}
	if g&admin.ByRegion != 0 {
		p.region = k.region
	}
	if g&admin.ByRevision != 0 {
		p.revision = k.revision
	}
	if g&admin.ByEntry != 0 {
		p.entry = k.entry
	}
	if g&admin.ByNode != 0 {
		p.node = k.node
	}
	return p
}

func compareKeys(a, b key) int {
	return cmp.Or(cmp.Compare(a.minute, b.minute), cmp.Compare(a.function, b.function), cmp.Compare(a.entry, b.entry),
		cmp.Compare(a.region, b.region), cmp.Compare(a.revision, b.revision), cmp.Compare(a.node, b.node))
}

// table holds the statistics of each group.
type table map[key]*stats

// at returns the statistics of a group, creating them if necessary.
func (t table) at(k key) *stats {
	s := t[k]
	if s == nil {
		s = &stats{}
		t[k] = s
	}
	return s
}

// rows returns the table in the form of the admin API.
func (t table) rows(g admin.Grouping) []admin.TrafficRow {
	rows := make([]admin.TrafficRow, 0, len(t))
	for _, k := range slices.SortedFunc(maps.Keys(t), compareKeys) {
		row := admin.TrafficRow{
			Function:     k.function,
			Entry:        perigee.Region(k.entry),
			Region:       perigee.Region(k.region),
			Revision:     perigee.RevisionID(k.revision),
			Node:         perigee.NodeID(k.node),
			TrafficStats: t[k].summary(),
		}
		if g&admin.ByTime != 0 {
			row.Time = minuteTime(k.minute)
		}
		rows = append(rows, row)
	}
	return rows
}

// tables holds one table for each grouping of a query.
type tables []table

func newTables(n int) tables {
	ts := make(tables, n)
	for i := range ts {
		ts[i] = table{}
	}
	return ts
}

func (ts tables) size() (rows int) {
	for _, t := range ts {
		rows += len(t)
	}
	return rows
}

func (ts tables) merge(other tables) {
	for i, t := range other {
		for k, s := range t {
			ts[i].at(k).merge(s)
		}
	}
}

// encode appends the tables for another node. Each is its number of rows followed by the rows: minute, function,
// region, revision and statistics. Numbers are varints, and strings have a length prefix. The receiver knows the entry
// region and the node. JSON would cost the receiver ten times as much CPU.
func (ts tables) encode(b []byte) []byte {
	for _, t := range ts {
		b = binary.AppendUvarint(b, uint64(len(t)))
		for k, s := range t {
			b = binary.AppendUvarint(b, uint64(k.minute))
			b = s.encode(appendBytes(appendBytes(appendBytes(b, k.function), k.region), k.revision))
		}
	}
	return b
}

// mergeEncoded adds the tables that a node encoded.
func (ts tables) mergeEncoded(b []byte, groups []admin.Grouping, from perigee.NodeClaims, names interner) error {
	d := decoder{rest: b}
	for i, g := range groups {
		for range d.number() {
			k := key{minute: int64(d.number()), entry: string(from.Region), node: string(from.ID)}
			k.function, k.region, k.revision = names.get(d.bytes()), names.get(d.bytes()), names.get(d.bytes())
			if values := d.bytes(); d.failed || !ts[i].at(k.project(g)).mergeEncoded(values) {
				return errMalformed
			}
			if ts.size() > maxRows {
				return errTooManyRows
			}
		}
	}
	if d.failed {
		return errMalformed
	}
	return nil
}

func appendBytes[T string | []byte](b []byte, s T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// decoder reads varints and length-prefixed strings. After an error, it sets failed and returns zero values.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) number() uint64 {
	n, size := binary.Uvarint(d.rest)
	if size <= 0 {
		d.rest, d.failed = nil, true
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

func (d *decoder) bytes() []byte {
	n := d.number()
	if n > uint64(len(d.rest)) {
		d.rest, d.failed = nil, true
		return nil
	}
	b := d.rest[:n]
	d.rest = d.rest[n:]
	return b
}

// interner converts bytes to strings, and allocates only once for each distinct string.
type interner map[string]string

func (m interner) get(b []byte) string {
	if len(b) == 0 {
		return ""
	}
	s, ok := m[string(b)]
	if !ok {
		s = string(b)
		m[s] = s
	}
	return s
}
