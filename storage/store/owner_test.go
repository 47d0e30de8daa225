package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
)

// movedObject was born in cell 0.
var movedObject = resetOp(1, 0).Bucket

type ownerCell struct {
	*DB
	t   *testing.T
	now time.Time
}

func newOwnerCell(t *testing.T, number uint16) *ownerCell {
	c := &ownerCell{newDB(t), t, time.Now()}
	update(t, c.DB, func(tx *Tx) { tx.SetSettings(Settings{Number: 9 - uint64(number), Cell: number, Uses: Cells}) })
	return c
}

func (c *ownerCell) apply(op Op) (r Result) {
	command, err := DecodeCommand(newCommand(c.now, op).Encode())
	must(c.t, err)
	update(c.t, c.DB, func(tx *Tx) { r = tx.Apply(1, command) })
	return r
}

// step applies an operation to movedObject, and returns the number in its result.
func (c *ownerCell) step(kind OpKind, op OwnerOp, arg Owner) uint64 {
	arg.Object = movedObject
	op.Objects = []Owner{arg}
	return uint64(c.apply(Op{Kind: kind, Owners: &op}).Ops[0].Number)
}

func (c *ownerCell) row() (o Owner) {
	view(c.t, c.DB, func(tx *Tx) { o = tx.Owner(movedObject) })
	return o
}

func (c *ownerCell) header() (h *CopyHeader) {
	view(c.t, c.DB, func(tx *Tx) { h = tx.CopyHeader(movedObject) })
	return h
}

func (c *ownerCell) seal(ticket uint64, h *CopyHeader) OwnerState {
	c.step(OpSeal, OwnerOp{Peer: 2, Header: h}, Owner{Ticket: ticket})
	return c.row().State
}

func (c *ownerCell) adoptEmpty(epoch uint64) (ticket uint64) {
	ticket = c.step(OpReserve, OwnerOp{Peer: 2}, Owner{})
	c.step(OpAdopt, OwnerOp{}, Owner{Ticket: ticket, Epoch: epoch})
	return ticket
}

func TestSealNeedsTheVersionAndAlarmOfTheCopy(t *testing.T) {
	c := newOwnerCell(t, 0)
	create := resetOp(1, 1)
	create.Pages.Alarm = &Alarm{1, 1}
	for _, change := range []Op{create, {Kind: OpCommitPages, Bucket: movedObject, Pages: &PageChange{Base: 1, Pages: 1}}, {Kind: OpRetryAlarm, Bucket: movedObject, Delta: 1}} {
		copied := c.header()
		c.apply(change)
		expectEqual(t, "state with an old copy", c.seal(1, copied), Unlisted)
	}
	expectEqual(t, "state", c.seal(1, c.header()), Sealed)
	view(t, c.DB, func(tx *Tx) {
		n := tx.Namespaces()[0]
		expectEqual(t, "what is visible of a sealed copy", n.Objects+n.Alarms+n.Bytes+n.HistoryBytes+storedTime(n.NextAlarm), int64(0))
	})
}

func TestTicketsAndEpochsAreNotReusedAfterForgetting(t *testing.T) {
	c := newOwnerCell(t, 0)
	c.seal(5, nil)
	c.adoptEmpty(100)
	c.step(OpForget, OwnerOp{}, Owner{})
	expectEqual(t, "state after a repeated Seal", c.seal(5, nil), Unlisted)
	c.step(OpRefuse, OwnerOp{Peer: 2}, Owner{Ticket: 6})
	expectEqual(t, "state after a refused Seal", c.seal(6, nil), Unlisted)
	c.seal(7, nil)
	expectEqual(t, "epoch", c.row().Epoch, uint64(101))
}

func TestLateAdoptAndPointDoNothing(t *testing.T) {
	c := newOwnerCell(t, 0)
	ticket := c.adoptEmpty(10)
	c.seal(1, nil)
	sealed := c.row()
	c.step(OpAdopt, OwnerOp{}, Owner{Ticket: ticket, Epoch: 10})
	c.step(OpPoint, OwnerOp{Peer: 3}, Owner{Epoch: 9})
	expectEqual(t, "row", c.row(), sealed)
}

func TestCommitNeedsTheEpochOfTheOwner(t *testing.T) {
	c, write := newOwnerCell(t, 0), resetOp(1, 1)
	c.seal(1, nil)
	expectEqual(t, "while it is away", c.apply(write).Failure, NotOwner)
	c.adoptEmpty(10)
	expectEqual(t, "after its return", c.apply(write).Failure, NotOwner)
	write.Pages.Epoch = 10
	expectEqual(t, "in the new epoch", c.apply(write).Failure, Succeeded)
}

func TestHoldStopsAReleaseThatIsAlreadyProposed(t *testing.T) {
	c := newOwnerCell(t, 0)
	c.seal(1, nil)
	c.apply(Op{Kind: OpHold, Key: "backup", Delta: 1000, Owners: &OwnerOp{}})
	for _, want := range []OwnerState{Sealed, Away} {
		c.step(OpRelease, OwnerOp{}, c.row())
		expectEqual(t, "state", c.row().State, want)
		c.now = c.now.Add(time.Second)
	}
}

func TestSnapshotAndSalvageKeepOwnership(t *testing.T) {
	c := newOwnerCell(t, 1)
	c.adoptEmpty(10)
	copied, salvaged := &ownerCell{emptyDB(t), t, c.now}, &ownerCell{emptyDB(t), t, c.now}
	must(t, Copy(c.DB, copied.DB))
	_, err := Salvage(c.DB, salvaged.DB)
	must(t, err)
	for _, other := range []*ownerCell{copied, salvaged} {
		expectEqual(t, "row", other.row(), c.row())
		other.seal(1, nil)
		expectEqual(t, "next epoch", other.row().Epoch, uint64(11))
	}
}

// changeRandomly commits other pages and another size, and lets the history age.
func (c *ownerCell) changeRandomly(random *rand.Rand) {
	change := &PageChange{Pages: 1 + random.Uint32N(8), Alarm: &Alarm{1 + random.Int64N(100), 1}}
	view(c.t, c.DB, func(tx *Tx) {
		d, page := tx.Database(movedObject), make([]byte, PageSize)
		change.Base = d.Version
		for number := range max(d.Pages, change.Pages) {
			tx.ReadPage(d, number, page)
			if choice := random.IntN(5); number >= change.Pages || choice == 0 {
				change.Diff = change.Diff.Append(number, page, zeroPage[:])
			} else if choice == 1 {
				change.Diff = change.Diff.Append(number, page, objectPage(random.IntN(256)))
			}
		}
	})
	c.apply(Op{Kind: OpCommitPages, Bucket: movedObject, Key: "name", Pages: change})
	if random.IntN(3) == 0 {
		c.apply(Op{Kind: OpKeepUndoPoint, Bucket: movedObject})
		// The point outlasts the history, as it does in a busy object.
		update(c.t, c.DB, func(tx *Tx) { tx.exec("UPDATE undo_points SET expires = ?", c.now.Add(10*HistoryAge).UnixMilli()) })
	}
	c.now = c.now.Add(HistoryAge / 5)
	c.apply(Op{Kind: OpSweep})
}

// everything returns the header, the pages and the history of the object.
func (c *ownerCell) everything() (all []byte) {
	view(c.t, c.DB, func(tx *Tx) {
		d, page := tx.Database(movedObject), make([]byte, PageSize)
		all = fmt.Append(nil, tx.CopyHeader(movedObject), tx.Size(), tx.queryInt("SELECT count(*) FROM pages"))
		for number := range d.Pages {
			tx.ReadPage(d, number, page)
			all = append(all, page...)
		}
		for change := range tx.ChangesBackTo(d, 0) {
			all = append(fmt.Append(all, change.Version, change.Time, change.PagesBefore), change.Diff...)
		}
	})
	return all
}

func TestCopyInRoundsEqualsTheObject(t *testing.T) {
	for seed := range uint64(8) {
		from, to, random := newOwnerCell(t, 0), newOwnerCell(t, 1), rand.New(rand.NewPCG(seed, 0))
		from.apply(resetOp(1, 1))
		op := OwnerOp{Copy: to.step(OpBeginCopy, OwnerOp{}, Owner{})}
		var parts []*CopyPart
		for round := range 5 {
			for range 1 + random.IntN(3) {
				from.changeRandomly(random)
			}
			earlier := op.Header
			op.Header = from.header()
			expectEqual(t, "continuation", op.Header.Continues(earlier), round > 0)
			view(t, from.DB, func(tx *Tx) {
				for part := range tx.CopyParts(movedObject, op.Header, earlier) {
					part.Round, parts = round, append(parts, part, part)
				}
			})
			for _, part := range slices.Backward(parts) { // those of earlier rounds arrive again
				to.step(OpCopyPart, OwnerOp{Copy: op.Copy, Part: part}, Owner{})
			}
		}
		to.step(OpAdopt, OwnerOp{}, Owner{Ticket: to.step(OpReserve, op, Owner{}), Epoch: 1})
		if got, want := to.everything(), from.everything(); !bytes.Equal(got, want) {
			t.Fatalf("seed %d: the copy differs:\n%.400q\n%.400q", seed, got, want)
		}
	}
}

// An operation that is valid but cannot be applied would stop its group.
func FuzzOwnerOpsApply(f *testing.F) {
	for kind := OpBeginCopy; kind <= OpClose; kind++ {
		data, _ := cbor.Marshal(OwnerOp{
			Peer:    2,
			Copy:    1,
			Objects: []Owner{{Object: movedObject, Ticket: 1}},
			Part:    &CopyPart{Changes: []copiedRow{{}}, UndoPages: []copiedRow{{}}},
			Header:  &CopyHeader{UndoPoints: [][undoPointColumns]int64{{}}},
		})
		f.Add(uint8(kind), data)
	}
	f.Fuzz(func(t *testing.T, kind uint8, data []byte) {
		op := Op{Kind: OpKind(kind)}
		if op.Kind < OpBeginCopy || decoder.Unmarshal(data, &op.Owners) != nil || newCommand(time.Now(), op).Validate() != nil {
			return
		}
		c := newOwnerCell(t, 0)
		c.apply(op)
		c.step(OpBeginCopy, OwnerOp{}, Owner{})
		c.apply(op)
		c.apply(op)
	})
}

func TestOnlyAVacantCellCloses(t *testing.T) {
	for name, prepare := range map[string]func(*ownerCell){
		"an object":        func(c *ownerCell) { c.apply(resetOp(1, 1)) },
		"an empty object":  func(c *ownerCell) { c.adoptEmpty(1) },
		"a reservation":    func(c *ownerCell) { c.step(OpReserve, OwnerOp{Peer: 2}, Owner{}) },
		"a hold":           func(c *ownerCell) { c.apply(Op{Kind: OpHold, Key: "backup", Delta: 1000, Owners: &OwnerOp{}}) },
		"a reconciliation": func(c *ownerCell) { c.step(OpFreeze, OwnerOp{Generation: 5}, Owner{}) },
	} {
		c := newOwnerCell(t, 1)
		prepare(c)
		if c.apply(Op{Kind: OpClose, Owners: &OwnerOp{}}).Failure == Succeeded {
			t.Errorf("a cell with %s has closed", name)
		}
	}
}

func TestClosedCellTakesNothingUntilAForkOrAnEarlierReleaseOpensIt(t *testing.T) {
	for _, open := range []func(*ownerCell){
		func(c *ownerCell) { update(t, c.DB, func(tx *Tx) { tx.Fork(20, c.now) }) },
		func(c *ownerCell) { c.step(OpFreeze, OwnerOp{Generation: 5}, Owner{}) },
	} {
		c := newOwnerCell(t, 1)
		c.step(OpClose, OwnerOp{}, Owner{})
		for _, op := range []Op{
			resetOp(1, 1),
			{Kind: OpReserve, Owners: &OwnerOp{Peer: 2, Objects: []Owner{{Object: movedObject}}}},
			{Kind: OpFreeze, Key: UnlessClosed, Owners: &OwnerOp{Generation: 5}},
		} {
			if c.apply(op).Failure == Succeeded {
				t.Errorf("a closed cell has applied operation %d", op.Kind)
			}
		}
		open(c)
		expectEqual(t, "failure of a commit", c.apply(resetOp(1, 1)).Failure, Succeeded)
	}
}
