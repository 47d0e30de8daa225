package store

import (
	"iter"
	"time"

	"github.com/ncruces/go-sqlite3"
)

// The objects of a function can be spread over several groups, which are called cells. Package objectmove describes the
// protocol. The table owners has a row for each object that this cell has adopted or sealed, and for each one that was born
// here and has left. The table arrivals has the copies and reservations of objects that may move here. Both use the keys of
// the table objects.
const ownerSchema = `
CREATE TABLE owners (
	key BLOB PRIMARY KEY, state INTEGER NOT NULL, epoch INTEGER NOT NULL, birth INTEGER NOT NULL,
	peer INTEGER NOT NULL, ticket INTEGER NOT NULL, location INTEGER NOT NULL, location_epoch INTEGER NOT NULL,
	reason TEXT NOT NULL, fixed INTEGER NOT NULL, series INTEGER NOT NULL, placed INTEGER NOT NULL,
	number_offset INTEGER NOT NULL, empty_since INTEGER, region TEXT NOT NULL) WITHOUT ROWID;
CREATE INDEX owners_sealed ON owners (peer, birth, epoch) WHERE state = 2;
CREATE INDEX owners_empty ON owners (empty_since) WHERE empty_since IS NOT NULL;
CREATE TABLE arrivals (
	key BLOB NOT NULL, copy INTEGER NOT NULL, source INTEGER NOT NULL, ticket INTEGER NOT NULL, round INTEGER NOT NULL,
	touched INTEGER NOT NULL, number_offset INTEGER NOT NULL,
	reason TEXT NOT NULL, fixed INTEGER NOT NULL, series INTEGER NOT NULL, region TEXT NOT NULL,
	PRIMARY KEY (key, copy)) WITHOUT ROWID`

// OwnerState is the relation of a cell to an object.
type OwnerState uint8

// The states. Their values are stored.
const (
	Unlisted OwnerState = 0 // there is no row, so the cell owns the object exactly if it is its directory
	Owned    OwnerState = 1
	Sealed   OwnerState = 2 // the cell has given the object to Owner.Peer, and still has its copy
	Away     OwnerState = 3 // the directory knows only the object's Owner.Location
)

// Placement says why an object is in its cell.
type Placement struct {
	Reason string `cbor:"1,keyasint,omitempty"`
	Fixed  bool   `cbor:"2,keyasint,omitempty"` // a hint or an operator chose the place
	Series int    `cbor:"3,keyasint,omitempty"` // the number of moves that followed each other closely
	Time   int64  `cbor:"4,keyasint,omitempty"` // the store sets it, in Unix milliseconds
	// Region is where a fixed object of cell 0 belongs, because that cell moves with the primary. It is "" for other objects.
	Region string `cbor:"5,keyasint,omitempty"`
}

// Owner is what a cell knows about the ownership of an object.
type Owner struct {
	Object    string     `cbor:"1,keyasint"` // see ObjectDatabase
	State     OwnerState `cbor:"2,keyasint,omitempty"`
	Epoch     uint64     `cbor:"3,keyasint,omitempty"` // every Seal raises it
	Directory uint16     `cbor:"4,keyasint,omitempty"`

	// Peer is the destination of a sealed object, and Ticket identifies its reservation there.
	Peer   uint16 `cbor:"5,keyasint,omitempty"`
	Ticket uint64 `cbor:"6,keyasint,omitempty"`

	// Location is the latest owner that this cell has heard of, and LocationEpoch is the object's epoch there.
	Location      uint16 `cbor:"7,keyasint,omitempty"`
	LocationEpoch uint64 `cbor:"8,keyasint,omitempty"`

	Placement Placement `cbor:"9,keyasint,omitzero"`

	numberOffset uint64    // see Tx.BookmarkNumber
	emptySince   time.Time // it is zero unless the object is owned and stores nothing
}

// ID returns the ID of the object.
func (o Owner) ID() ObjectID {
	_, id, _ := ParseObjectDatabase(o.Object)
	return id
}

// HasLeft reports whether the row says that another cell owns the object.
func (o Owner) HasLeft() bool { return o.State == Sealed || o.State == Away }

// objectKey returns nil unless the name is that of an object in an existing namespace.
func (tx *Tx) objectKey(object string) []byte {
	namespace, id, ok := ParseObjectDatabase(object)
	if !ok {
		return nil
	}
	if n := tx.Namespace(namespace); n != nil {
		return n.key(id)
	}
	return nil
}

// createObjectKey is like objectKey for a valid name, but creates the namespace if necessary.
func (tx *Tx) createObjectKey(object string, now time.Time) []byte {
	if key := tx.objectKey(object); key != nil {
		return key
	}
	namespace, id, _ := ParseObjectDatabase(object)
	return tx.createNamespace(Namespace{Name: namespace, Created: now}).key(id)
}

// objectNames returns the inverse of objectKey. Its result is "" for an object of a dropped namespace.
func (tx *Tx) objectNames() func(key []byte) string {
	namespaces := map[int64]string{}
	for _, n := range tx.namespaceRows() {
		namespaces[n.id] = n.Name
	}
	return func(key []byte) string {
		if namespace, ok := namespaces[namespaceOf(key)]; ok {
			return ObjectDatabase(namespace, ObjectID(key[namespaceBytes:]))
		}
		return ""
	}
}

func scanOwner(row *sqlite3.Stmt, object string) Owner {
	return Owner{
		Object:        object,
		State:         OwnerState(row.ColumnInt(1)),
		Epoch:         uint64(row.ColumnInt64(2)),
		Directory:     uint16(row.ColumnInt(3)),
		Peer:          uint16(row.ColumnInt(4)),
		Ticket:        uint64(row.ColumnInt64(5)),
		Location:      uint16(row.ColumnInt(6)),
		LocationEpoch: uint64(row.ColumnInt64(7)),
		Placement:     Placement{row.ColumnText(8), row.ColumnBool(9), row.ColumnInt(10), row.ColumnInt64(11), row.ColumnText(14)},
		numberOffset:  uint64(row.ColumnInt64(12)),
		emptySince:    timeIn(row, 13),
	}
}

// Owner returns the row of an object. Its state is Unlisted if there is none.
func (tx *Tx) Owner(object string) Owner {
	if IsObject(object) && tx.uses(Owners) {
		return tx.ownerAt(tx.objectKey(object), object)
	}
	return Owner{Object: object}
}

func (tx *Tx) ownerAt(key []byte, object string) Owner {
	for row := range tx.query("SELECT * FROM owners WHERE key = ?", key) {
		return scanOwner(row, object)
	}
	return Owner{Object: object}
}

func (tx *Tx) saveOwner(key []byte, o Owner) {
	if o.State == Unlisted {
		tx.exec("DELETE FROM owners WHERE key = ?", key)
		return
	}
	p := o.Placement
	tx.exec("INSERT OR REPLACE INTO owners VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, nullif(?, 0), ?)",
		key, int(o.State), o.Epoch, int(o.Directory), int(o.Peer), o.Ticket, int(o.Location), o.LocationEpoch,
		p.Reason, p.Fixed, p.Series, p.Time, o.numberOffset, storedTime(o.emptySince), p.Region)
}

// setEmptySince records when an owned object lost its database. The zero time means that it has one again.
func (tx *Tx) setEmptySince(key []byte, since time.Time) {
	if tx.uses(Owners) {
		tx.exec("UPDATE owners SET empty_since = nullif(?, 0) WHERE key = ? AND state = ?", storedTime(since), key, int(Owned))
	}
}

func (tx *Tx) selectOwners(clauses string, args ...any) iter.Seq[Owner] {
	return func(yield func(Owner) bool) {
		if !tx.uses(Owners) {
			return
		}
		nameOf := tx.objectNames()
		for row := range tx.query("SELECT * FROM owners "+clauses, args...) {
			object := nameOf(row.ColumnRawBlob(0))
			if object != "" && !yield(scanOwner(row, object)) {
				return
			}
		}
	}
}

// Owners yields the rows of a namespace in the order of their IDs. It starts after an ID, unless that is nil.
func (tx *Tx) Owners(n *Namespace, after *ObjectID) iter.Seq[Owner] {
	first := firstKey(n.id)
	if after != nil {
		first = n.key(*after)
	}
	return tx.selectOwners("WHERE key > ? AND key < ? ORDER BY key", first, firstKey(n.id+1))
}

// EmptyOwners yields the owned objects that have a row but store nothing, with the time since when. The oldest come first.
func (tx *Tx) EmptyOwners() iter.Seq2[Owner, time.Time] {
	return func(yield func(Owner, time.Time) bool) {
		for o := range tx.selectOwners("INDEXED BY owners_empty WHERE empty_since IS NOT NULL ORDER BY empty_since") {
			if !yield(o, o.emptySince) {
				return
			}
		}
	}
}

// Route names the two other cells that the move of a sealed object involves.
type Route struct{ Peer, Directory uint16 }

// SealedRoutes returns the routes that have sealed objects, and the number of those objects.
func (tx *Tx) SealedRoutes() (routes []Route, objects int) {
	if tx.uses(Owners) {
		for row := range tx.query("SELECT peer, birth, count(*) FROM owners INDEXED BY owners_sealed WHERE state = 2 GROUP BY peer, birth") {
			routes = append(routes, Route{uint16(row.ColumnInt(0)), uint16(row.ColumnInt(1))})
			objects += row.ColumnInt(2)
		}
	}
	return routes, objects
}

// SealedOwners yields the sealed objects of a route whose epochs exceed one, in the order in which they were sealed.
func (tx *Tx) SealedOwners(r Route, after uint64) iter.Seq[Owner] {
	return tx.selectOwners("INDEXED BY owners_sealed WHERE state = 2 AND peer = ? AND birth = ? AND epoch > ? ORDER BY epoch", int(r.Peer), int(r.Directory), after)
}

// BookmarkNumber returns the first half of the bookmarks of a database or an object. It rises with Settings.Number, and stays
// the same when an object moves to a cell with another one.
func (tx *Tx) BookmarkNumber(name string) uint64 {
	return tx.Settings().Number + tx.Owner(name).numberOffset
}

// Ownership is the state of the move protocol that belongs to a whole cell.
type Ownership struct {
	// Clock is at least every epoch and ticket that this cell has stored, including those of forgotten objects.
	Clock uint64 `json:"clock"`
	// Refused has, for each destination, the highest ticket with which no object may be sealed any more.
	Refused map[uint16]uint64 `json:"refused,omitempty"`
	// Holds has the time at which each backup's hold on OpRelease and OpForget lapses, in Unix milliseconds.
	Holds map[string]int64 `json:"holds,omitempty"`

	// Generation identifies the latest reconciliation. Later epochs and tickets exceed it, and earlier ones do not.
	Generation uint64 `json:"generation,omitempty"`
	// Frozen is set while that reconciliation is in progress.
	Frozen bool `json:"frozen,omitempty"`
	// Dropped is set if a namespace was dropped since then. Other cells may still refer to its objects.
	Dropped bool `json:"dropped,omitempty"`

	// Forked means that the cell may have lost commits since it was last reconciled, so its rows cannot be trusted.
	Forked bool `json:"forked,omitempty"`
	// Closed means that the cell is vacant for good, and about to be deleted. Forked is set too, because that stops moves, and
	// keeps earlier releases from serving objects.
	Closed bool `json:"closed,omitempty"`

	// SetBack counts the objects that continue empty or from an earlier copy since the reconciliation at SetBackAt, in Unix
	// milliseconds. Only the cell that led it has these fields.
	SetBack   int   `json:"set_back,omitempty"`
	SetBackAt int64 `json:"set_back_at,omitempty"`
}

const ownershipName = "ownership"

// Ownership returns the cell's state.
func (tx *Tx) Ownership() (o Ownership) {
	if tx.uses(Cells | Owners) {
		tx.Meta(ownershipName, &o)
	}
	return o
}

// forkOwnership marks a cell as Forked. It also ends its part in a reconciliation, whose corrections it may have lost.
func (tx *Tx) forkOwnership() {
	if tx.uses(Cells | Owners) {
		o := tx.Ownership()
		o.Forked, o.Frozen, o.Holds, o.SetBack = true, false, nil, 0
		o.Closed = false
		tx.SetMeta(ownershipName, o)
	}
}

// StartClock sets Ownership.Clock. Use it only before the database is replicated.
func (tx *Tx) StartClock(clock uint64) { tx.SetMeta(ownershipName, Ownership{Clock: clock}) }

// IsVacant reports whether a further cell has no object, no copy of one, and no record of one that is elsewhere.
func (tx *Tx) IsVacant() bool {
	has := func(e Extension, rows string) bool {
		return tx.uses(e) && tx.queryInt("SELECT EXISTS (SELECT 1 FROM "+rows+")") != 0
	}
	inUse := has(Databases, "databases WHERE name IS NOT NULL") || has(Owners, "owners") || has(Owners, "arrivals")
	return !inUse && tx.Err() == nil
}

// AllowsMoves reports whether the cell takes part in moves now.
func (o Ownership) AllowsMoves() bool { return !o.Forked && !o.Frozen }

// IsFrozenFor reports whether a reconciliation may rely on the cell's rows.
func (o Ownership) IsFrozenFor(generation uint64) bool { return o.Frozen && o.Generation == generation }

// IsHeld reports whether a backup holds releases at a time.
func (o Ownership) IsHeld(now time.Time) bool {
	for _, until := range o.Holds {
		if until > now.UnixMilli() {
			return true
		}
	}
	return false
}

// ObjectRows counts the rows that objects have in the database, other than their pages and history. That includes the
// invisible copies, and the objects that are still being deleted.
func (tx *Tx) ObjectRows() (rows int64) {
	if tx.uses(Objects) {
		rows += tx.queryInt("SELECT count(*) FROM objects") + tx.queryInt("SELECT count(*) FROM databases WHERE typeof(name) != 'text'")
	}
	if tx.uses(Owners) {
		rows += tx.queryInt("SELECT count(*) FROM owners") + tx.queryInt("SELECT count(*) FROM arrivals")
	}
	return rows
}
