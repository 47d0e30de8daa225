package store

import (
	"encoding/binary"
	"iter"
	"slices"
	"time"

	"github.com/ncruces/go-sqlite3"
)

// Sealed and arriving copies are objects in namespaces that do not exist. So no listing, counter or alarm sees them, and a new
// key is all that it takes to hide or publish one. Such a key is a prefix, the object's ID and the ID of its namespace.
const (
	sealedPrefix  = 1<<32 - 3
	arrivalPrefix = 1<<32 - 2 // the number of the copy ends the key
)

func hiddenKey(prefix int64, key []byte) []byte {
	return slices.Concat(firstKey(prefix), key[namespaceBytes:], key[:namespaceBytes])
}

func sealedKey(key []byte) []byte { return hiddenKey(sealedPrefix, key) }

func arrivalKey(key []byte, number uint64) []byte {
	return binary.BigEndian.AppendUint64(hiddenKey(arrivalPrefix, key), number)
}

func (tx *Tx) hiddenBytes(prefix int64) int64 {
	if !tx.uses(Databases) {
		return 0
	}
	return tx.queryInt("SELECT sum(pages * ? + history_bytes) FROM databases WHERE name > ? AND name < ?", PageSize, firstKey(prefix), firstKey(prefix+1))
}

// SealedBytes returns the size of the sealed copies.
func (tx *Tx) SealedBytes() int64 { return tx.hiddenBytes(sealedPrefix) }

// SealedCopy returns the database that an object had when it was sealed, or nil.
func (tx *Tx) SealedCopy(object string) *Database {
	if key := tx.objectKey(object); key != nil {
		return tx.objectAt(sealedKey(key))
	}
	return nil
}

// objectAt returns the database with a key, or nil. The key may be nil.
func (tx *Tx) objectAt(key []byte) *Database {
	if key != nil {
		for row := range tx.query(selectDatabases+"WHERE name = ?", key) {
			return scanDatabase(row)
		}
	}
	return nil
}

func (tx *Tx) deleteObjectAt(key []byte, now time.Time, budget int) int {
	if d := tx.objectAt(key); d != nil {
		return tx.deleteObject(d, now, budget)
	}
	return budget
}

// renameObject gives a database, which may be nil, and its details another key.
func (tx *Tx) renameObject(d *Database, key []byte) {
	if d == nil {
		return
	}
	details := tx.ObjectDetails(d)
	tx.setObjectDetails(d.object, details, ObjectDetails{})
	tx.countObject(d, -1, 0, 0)
	d.object = key
	tx.exec("UPDATE databases SET name = ? WHERE id = ?", key, d.id)
	tx.countObject(d, 1, d.Size(), d.HistoryBytes)
	tx.setObjectDetails(key, ObjectDetails{ID: details.ID}, details)
}

// Arrival is the copy of an object that may move to this cell.
type Arrival struct {
	Object  string
	Copy    uint64
	Ticket  uint64    // it is 0 until the copy is complete and reserved
	Touched time.Time // the time of the latest operation

	round        int
	numberOffset uint64
	placement    Placement
}

func scanArrival(row *sqlite3.Stmt) Arrival {
	return Arrival{
		Copy:         uint64(row.ColumnInt64(1)),
		Ticket:       uint64(row.ColumnInt64(3)),
		round:        row.ColumnInt(4),
		Touched:      timeIn(row, 5),
		numberOffset: uint64(row.ColumnInt64(6)),
		placement: Placement{
			Reason: row.ColumnText(7),
			Fixed:  row.ColumnBool(8),
			Series: row.ColumnInt(9),
			Region: row.ColumnText(10),
		},
	}
}

// ArrivalSources returns the cells from which there are arrivals.
func (tx *Tx) ArrivalSources() (cells []uint16) {
	if tx.uses(Owners) {
		for row := range tx.query("SELECT DISTINCT source FROM arrivals") {
			cells = append(cells, uint16(row.ColumnInt(0)))
		}
	}
	return cells
}

// Arrivals yields the arrivals from one of the ArrivalSources.
func (tx *Tx) Arrivals(source uint16) iter.Seq[Arrival] {
	return func(yield func(Arrival) bool) {
		nameOf := tx.objectNames()
		for row := range tx.query("SELECT * FROM arrivals WHERE source = ?", int(source)) {
			a := scanArrival(row)
			a.Object = nameOf(row.ColumnRawBlob(0))
			if a.Object != "" && !yield(a) {
				return
			}
		}
	}
}

func (tx *Tx) findArrival(key []byte, column string, value uint64) (a Arrival, ok bool) {
	for row := range tx.query("SELECT * FROM arrivals WHERE key = ? AND "+column+" = ?", key, value) {
		return scanArrival(row), true
	}
	return a, false
}

func (tx *Tx) deleteArrival(key []byte, number uint64, now time.Time, budget int) int {
	tx.exec("DELETE FROM arrivals WHERE key = ? AND copy = ?", key, number)
	return tx.deleteObjectAt(arrivalKey(key, number), now, budget)
}

func (c *ownerChange) saveArrival(key []byte, a Arrival) {
	c.tx.exec("INSERT OR REPLACE INTO arrivals VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
		key, a.Copy, int(c.Peer), a.Ticket, a.round, c.now.UnixMilli(), a.numberOffset, a.placement.Reason, a.placement.Fixed, a.placement.Series, a.placement.Region)
}

// receive applies OpBeginCopy, OpCopyPart and OpReserve.
func (c *ownerChange) receive(kind OpKind) (number uint64, failure Failure) {
	switch {
	case kind == OpBeginCopy:
		return c.beginCopy()
	case kind == OpCopyPart || c.Header != nil:
		return c.continueCopy(kind)
	}
	ticket := c.tick()
	for _, arg := range c.Objects {
		c.saveArrival(c.tx.createObjectKey(arg.Object, c.now), Arrival{Copy: ticket, Ticket: ticket, placement: arg.Placement})
	}
	return ticket, Succeeded
}

func (c *ownerChange) beginCopy() (number uint64, failure Failure) {
	if c.tx.uses(Objects) && c.tx.hasMaxObjects() {
		return 0, TooManyObjects
	}
	key, number := c.tx.createObjectKey(c.Objects[0].Object, c.now), c.tick()
	c.tx.CreateDatabase(Database{object: arrivalKey(key, number), Created: c.now})
	c.saveArrival(key, Arrival{Copy: number})
	return number, Succeeded
}

func (c *ownerChange) continueCopy(kind OpKind) (ticket uint64, failure Failure) {
	key := c.tx.objectKey(c.Objects[0].Object)
	a, ok := c.tx.findArrival(key, "copy", c.Copy)
	if !ok || (c.Part != nil && c.Part.Round < a.round) { // a late part would undo a later round
		return 0, ConditionFailed
	}
	d := c.tx.objectAt(arrivalKey(key, a.Copy))
	if d == nil {
		return 0, ConditionFailed
	}
	if a.Ticket != 0 {
		return a.Ticket, Succeeded
	}
	if c.Part != nil {
		a.round = c.Part.Round
		c.tx.writeCopyPart(d, c.Part)
	}
	if kind == OpReserve {
		c.tx.completeCopy(d, c.Header)
		a.Ticket, a.placement, a.numberOffset = c.tick(), c.Objects[0].Placement, c.Header.Number-c.tx.Settings().Number
	}
	c.tx.saveDatabase(d)
	c.saveArrival(key, a)
	return a.Ticket, Succeeded
}
