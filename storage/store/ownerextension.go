package store

import (
	"errors"
	"io"
	"maps"
	"time"
)

// The operations on the ownership of objects. Their argument is Op.Owners. An operation on several objects skips those to
// which it does not apply, so its proposer reads the outcome from the rows.
const (
	OpBeginCopy    OpKind = 80 // create an arrival for one object from Peer; the result is the number of the copy
	OpCopyPart     OpKind = 81 // add Part to that copy
	OpReserve      OpKind = 82 // complete that copy with Header, or without one expect empty objects; the result is the ticket
	OpSeal         OpKind = 83 // give objects to Peer, if they still have the version of Header
	OpAdopt        OpKind = 84 // turn reservations into owned objects
	OpPoint        OpKind = 85 // record in the directory that objects are at Peer
	OpRelease      OpKind = 86 // delete sealed copies
	OpRefuse       OpKind = 87 // never seal with the objects' tickets from Peer, or with earlier ones
	OpDiscard      OpKind = 88 // delete arrivals
	OpForget       OpKind = 89 // delete the rows of empty objects in their directory
	OpSetPlacement OpKind = 90 // replace the placement of owned objects

	OpHold      OpKind = 91 // start the hold Key, which lapses after Delta milliseconds
	OpRenewHold OpKind = 92 // let it lapse after Delta milliseconds from now, unless it has been broken

	OpJoin    OpKind = 93 // take on Generation, if the cell is new
	OpFreeze  OpKind = 94 // start the reconciliation Generation
	OpCorrect OpKind = 95 // bring rows into the states that the reconciliation has chosen
	OpThaw    OpKind = 96 // end the reconciliation, which has set back SetBack objects

	OpClose OpKind = 97 // take no objects any more, provided that the cell is vacant
)

// UnlessClosed as the Key of OpFreeze makes it fail in a closed cell. The entries that release 0.5 logged omit it, and so
// open the cell again.
const UnlessClosed = "unless closed"

// The failures of these operations, and of commits.
const (
	NotOwner        Failure = 20 // the object has moved since the writer opened it
	OtherGeneration Failure = 21 // the cell is being reconciled, or was reconciled without the sender
	Held            Failure = 22 // a backup needs the rows
)

// MaxOwnerBatch limits the objects of one operation, because the group waits for it.
const MaxOwnerBatch = 256

// OwnerOp is the argument of the operations on ownership.
type OwnerOp struct {
	Generation uint64      `cbor:"1,keyasint,omitempty"`
	Peer       uint16      `cbor:"2,keyasint,omitempty"`
	Objects    []Owner     `cbor:"3,keyasint,omitempty"` // each operation reads only the fields that it needs
	Copy       uint64      `cbor:"4,keyasint,omitempty"`
	Part       *CopyPart   `cbor:"5,keyasint,omitempty"`
	Header     *CopyHeader `cbor:"6,keyasint,omitempty"` // it is nil for objects that store nothing
	SetBack    int         `cbor:"7,keyasint,omitempty"`
}

type ownerExtension struct{}

var ownerLayout = layout{
	bit:     Owners,
	firstOp: OpBeginCopy,
	lastOp:  OpClose,
	schema:  ownerSchema,
	tables:  []table{{50, "owners", 15}, {51, "arrivals", 11}},
}

func (ownerExtension) layout() *layout         { return &ownerLayout }
func (ownerExtension) isUserWrite(op *Op) bool { return op.Kind == OpSeal || op.Kind == OpAdopt }

// grows includes the Seal of new objects, which adds rows to their directory. All later steps of a move must work on a full disk.
func (ownerExtension) grows(op *Op) bool {
	m := op.Owners
	if op.Kind != OpSeal || m == nil {
		return op.Kind <= OpReserve
	}

	sealsEmptyObjects := m.Header == nil && len(m.Objects) > 0
	return sealsEmptyObjects && m.Objects[0].Directory != m.Peer
}

func (ownerExtension) size(tx *Tx) int64 {
	return tx.hiddenBytes(sealedPrefix) + tx.hiddenBytes(arrivalPrefix)
}

// The rows of a dropped namespace are swept by objectExtension.

func (ownerExtension) sweep(*Tx, time.Time)    {}
func (ownerExtension) nextSweep(*Tx) time.Time { return time.Time{} }

func (ownerExtension) validate(op *Op) error {
	invalid := errors.New("invalid operation on the ownership of objects")
	m := op.Owners
	if m == nil || len(m.Objects) > MaxOwnerBatch {
		return invalid
	}
	if op.Kind == OpCopyPart && m.Part == nil {
		return invalid
	}

	concernsOneCopy := op.Kind < OpReserve || m.Header != nil
	if concernsOneCopy && len(m.Objects) != 1 {
		return invalid
	}
	if m.Header != nil && !m.Header.isValid() {
		return invalid
	}

	for _, o := range m.Objects {
		if _, _, ok := ParseObjectDatabase(o.Object); !ok || o.State > Away {
			return invalid
		}
	}
	return m.Part.validate()
}

// ownerChange is an operation on ownership while it is applied.
type ownerChange struct {
	*OwnerOp
	tx    *Tx
	now   time.Time
	self  uint16
	state Ownership
	// budget limits the pages that the operation deletes at once. Sweeps delete the others.
	budget int
}

func (ownerExtension) apply(tx *Tx, op *Op, now time.Time) (OpResult, Failure) {
	c := &ownerChange{
		OwnerOp: op.Owners,
		tx:      tx,
		now:     now,
		self:    tx.Settings().Cell,
		state:   tx.Ownership(),
		budget:  tidyBytes,
	}
	var number uint64
	var failure Failure
	switch {
	case op.Kind == OpClose:
		failure = c.close()
	case c.state.Closed && op.Key == UnlessClosed:
		failure = OtherGeneration
	case op.Kind >= OpJoin:
		failure = c.reconcile(op.Kind)
	case op.Kind >= OpHold:
		failure = c.hold(op)
	case !c.state.AllowsMoves() || c.Generation != c.state.Generation:
		failure = OtherGeneration
	case op.Kind <= OpReserve:
		number, failure = c.receive(op.Kind)
	default:
		failure = c.step(op.Kind)
	}
	if failure == Succeeded {
		tx.SetMeta(ownershipName, c.state)
	}
	return OpResult{Number: int64(number)}, failure
}

func (c *ownerChange) close() Failure {
	switch {
	case c.state.IsHeld(c.now):
		return Held
	case c.self == 0 || !c.state.AllowsMoves() || !c.tx.IsVacant():
		return ConditionFailed
	}
	c.state.Closed, c.state.Forked = true, true
	return Succeeded
}

// hold applies OpHold and OpRenewHold. Whatever breaks a lapsed hold also deletes it, so wrong clocks cannot hide that.
func (c *ownerChange) hold(op *Op) Failure {
	if _, intact := c.state.Holds[op.Key]; op.Kind == OpRenewHold && !intact {
		return ConditionFailed
	}
	if !c.state.AllowsMoves() {
		return OtherGeneration
	}
	if c.state.Holds == nil {
		c.state.Holds = map[string]int64{}
	}
	maps.DeleteFunc(c.state.Holds, func(_ string, until int64) bool { return c.now.Sub(timeAt(until)) > RequestLifetime })
	c.state.Holds[op.Key] = c.now.UnixMilli() + op.Delta
	return Succeeded
}

// reconcile applies OpJoin, OpFreeze, OpCorrect and OpThaw.
func (c *ownerChange) reconcile(kind OpKind) Failure {
	s := &c.state
	switch {
	case kind == OpJoin && c.isNewCell():
		s.Generation, s.Clock = c.Generation, max(s.Clock, c.Generation)
	case kind == OpFreeze && c.Generation > max(s.Generation, s.Clock):
		s.Generation, s.Frozen, s.Dropped, s.Holds = c.Generation, true, false, nil
		s.Closed = false
	case kind == OpJoin || !s.IsFrozenFor(c.Generation):
		return OtherGeneration
	case kind == OpCorrect:
		c.forEach(c.correct)
	case kind == OpThaw: // until now, the clock had to show which moves this cell has seen
		s.Clock, s.Frozen, s.Forked, s.Refused = s.Generation, false, false, nil
		if c.SetBack > 0 {
			s.SetBack, s.SetBackAt = c.SetBack, c.now.UnixMilli()
		}
	}
	return Succeeded
}

func (c *ownerChange) isNewCell() bool {
	return c.state.Generation == 0 && !c.state.Forked && c.tx.queryInt("SELECT 1 FROM owners") == 0
}

// noteDroppedNamespace asks for a reconciliation, because each cell drops a namespace at another moment.
func (tx *Tx) noteDroppedNamespace() {
	if tx.uses(Owners) {
		state := tx.Ownership()
		state.Dropped = true
		tx.SetMeta(ownershipName, state)
	}
}

// sweepOwners deletes the rows and invisible copies of a dropped namespace. The budget that it returns is positive only if
// none are left.
func (tx *Tx) sweepOwners(namespace int64, now time.Time, budget int) int {
	const inNamespace = " WHERE key > ?1 AND key < ?2"
	for ; tx.uses(Owners) && budget > 0; budget -= PageSize {
		var key []byte
		var number uint64
		for row := range tx.query("SELECT key, 0 FROM owners"+inNamespace+" UNION ALL SELECT key, copy FROM arrivals"+inNamespace+" LIMIT 1", firstKey(namespace), firstKey(namespace+1)) {
			key, number = row.ColumnBlob(0, nil), uint64(row.ColumnInt64(1))
		}
		switch {
		case key == nil:
			return budget
		case number == 0:
			tx.saveOwner(key, Owner{})
			budget = tx.deleteObjectAt(sealedKey(key), now, budget)
		default:
			budget = tx.deleteArrival(key, number, now, budget)
		}
	}
	return budget
}

// salvage keeps the rows of owned objects and of the directory, but no invisible copies. The reconciliation that follows a
// salvage rebuilds the directory from the other cells.
func (ownerExtension) salvage(from, to *DB) (lost int, err error) {
	var state Ownership
	var namespaces []*Namespace
	if err := from.View(func(tx *Tx) error { state, namespaces = tx.Ownership(), tx.namespaceRows(); return nil }); err != nil {
		return 0, err
	}
	for _, n := range namespaces {
		err := salvageOwners(from, to, n)
		if errors.Is(err, ErrDamaged) {
			state.Clock = 0 // a missing row no longer proves that its object was forgotten
			lost++
			err = to.noteLoss(Loss{Objects, n.Name, 1})
		}
		if err != nil {
			return 0, err
		}
	}
	return lost, to.Update(NoSync, func(tx *Tx) error { tx.SetMeta(ownershipName, state); return nil })
}

// salvageOwners copies the rows of a namespace up to the first unreadable one.
func salvageOwners(from, to *DB, n *Namespace) error {
	var after *ObjectID
	var unreadable error
	err := to.Load(func(tx *Tx) (size int, err error) {
		var rows []Owner
		unreadable = from.View(func(source *Tx) error {
			for o := range source.Owners(n, after) {
				rows = append(rows, o)
				if len(rows) == MaxOwnerBatch {
					break
				}
			}
			return nil
		})
		for _, o := range rows {
			after = new(o.ID())
			if o.State == Sealed {
				o = o.released(tx.Settings().Cell)
			}
			tx.saveOwner(tx.objectKey(o.Object), o)
		}
		if len(rows) < MaxOwnerBatch {
			return 0, io.EOF
		}
		return len(rows) * entryOverhead, nil
	})
	return errors.Join(err, unreadable)
}
