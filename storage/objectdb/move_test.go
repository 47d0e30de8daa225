package objectdb

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/objectdb/objectmove"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

var room = named("room")

func (w *cellWorld) open(cell uint16, ref Ref) *object {
	w.t.Helper()
	p := w.at(cell)
	st, err := p.Open(p.group, ref, Options{Name: "room"})
	w.must(err)
	return &object{st, &world{Service: p.Service, t: w.t, group: p.group}}
}

func (w *cellWorld) put(cell uint16, ref Ref, value string) {
	w.t.Helper()
	o := w.open(cell, ref)
	defer o.Close()
	o.put("value", value)
	o.save()
}

// expect checks the value of an object, and that the directory leads to a cell.
func (w *cellWorld) expect(cell uint16, ref Ref, value string) {
	w.t.Helper()
	if at, err := w.at(0).Locate(w.t.Context(), ref); err != nil || at.Cell != cell {
		w.t.Fatalf("the object is in cell %d, %v; want %d", at.Cell, err, cell)
	}
	o := w.open(cell, ref)
	defer o.Close()
	o.expect("value", value)
}

func (w *cellWorld) expectError(err error, text string) {
	w.t.Helper()
	(&world{t: w.t}).expectError(err, text)
}

func (w *cellWorld) moveRoom(from, to uint16, pause objectmove.Pause) error {
	return w.at(from).Move(w.t.Context(), w.at(from).group, room, to, Placement{Reason: "users"}, pause)
}

func (w *cellWorld) place(cell uint16, ref Ref, want uint16) {
	w.t.Helper()
	if got, err := w.at(cell).Place(w.t.Context(), w.at(cell).group, ref, Placement{}); err != nil || got != want {
		w.t.Errorf("Place = %d, %v; want %d", got, err, want)
	}
}

// placeMany places new objects in cell 1 at the same time.
func (w *cellWorld) placeMany(first, count int) (refs []Ref) {
	var placing sync.WaitGroup
	for i := range count {
		ref := named(strconv.Itoa(first + i))
		refs = append(refs, ref)
		placing.Go(func() { w.place(1, ref, 1) })
	}
	placing.Wait()
	return refs
}

// expectSealed waits for longer than a release takes.
func (w *cellWorld) expectSealed(cell uint16, want bool) {
	w.t.Helper()
	time.Sleep(10 * time.Second)
	w.view(cell, func(tx *store.Tx) {
		if got := tx.SealedCopy(room.database()) != nil; got != want {
			w.t.Errorf("cell %d has a sealed copy: %v, want %v", cell, got, want)
		}
	})
}

const roundTrip = 250 * time.Millisecond

func farAway(_ uint16, _ *objectmove.Request, deliver delivery) (*objectmove.Response, error) {
	time.Sleep(roundTrip / 2)
	defer time.Sleep(roundTrip / 2)
	return deliver()
}

// losing loses the requests for an operation while cut is set.
func losing(kind store.OpKind) (hooks cellHooks, cut *atomic.Bool) {
	cut = new(atomic.Bool)
	cut.Store(true)
	hooks.send = func(_ uint16, r *objectmove.Request, deliver delivery) (*objectmove.Response, error) {
		if cut.Load() && r.Op.Kind == kind {
			return nil, errors.New("the link is cut")
		}
		return deliver()
	}
	return hooks, cut
}

func TestLargeObjectPausesForTwoRoundTripsAndKeepsItsBookmarks(t *testing.T) {
	simulateCells(t, cellHooks{send: farAway}, func(w *cellWorld) {
		ctx, o := w.t.Context(), w.open(0, room)
		w.must(o.try("CREATE TABLE t AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 160) SELECT randomblob(65536) AS b FROM n"))
		o.put("value", "early")
		bookmark, err := o.Bookmark(ctx, nil)
		w.must(err)
		var paused time.Duration
		w.must(w.moveRoom(0, 1, func(context.Context) (func(), error) {
			o.put("value", "late")
			o.save()
			o.Close()
			began := time.Now()
			return func() { paused = time.Since(began) }, nil
		}))
		if paused.Round(time.Millisecond) != 2*roundTrip {
			w.t.Errorf("the pause took %v of fake time", paused)
		}
		w.expect(1, room, "late")
		o = w.open(1, room)
		defer func() { o.Close() }()
		_, err = o.RestoreAtNextStart(ctx, bookmark)
		w.must(err)
		o.restart()
		o.expect("value", "early")
		o.expectRows("SELECT sum(length(b)) FROM t", "[[10485760]]")
	})
}

func TestNewObjectsArePlacedTogetherInOneRoundTrip(t *testing.T) {
	const commit = time.Millisecond
	simulateCells(t, cellHooks{send: farAway, disk: func() { time.Sleep(commit / 2) }}, func(w *cellWorld) {
		began := time.Now()
		w.placeMany(0, 200)
		defer w.lock()()
		if took, commands := time.Since(began), len(w.cells[0].history); took > roundTrip+5*commit || commands > 5 {
			w.t.Errorf("it took %v of fake time and %d commands in the directory", took, commands)
		}
	})
}

func TestOnlyNewObjectsArePlaced(t *testing.T) {
	simulateCells(t, cellHooks{}, func(w *cellWorld) {
		w.place(0, room, 0)
		awake := w.open(0, room)
		w.place(1, room, 0)
		awake.Close()
		if n := len(w.cells[0].history); n > 0 {
			w.t.Errorf("the directory has committed %d commands", n)
		}
		w.put(0, named("stored"), "1")
		w.place(1, named("stored"), 0)
		w.place(1, room, 1)
		w.place(2, room, 1)
	})
}

var deletedObjects = flag.Int("deleted", 500, "the number of objects in TestDeletedObjectsLeaveNoRows")

func TestDeletedObjectsLeaveNoRows(t *testing.T) {
	simulateCells(t, cellHooks{}, func(w *cellWorld) {
		const batch = 500
		for first := 0; first < *deletedObjects; first += batch {
			for _, ref := range w.placeMany(first, batch) {
				o := w.open(1, ref)
				o.put("count", "1")
				o.save()
				w.must(o.DeleteAll(w.t.Context(), false))
				o.save()
				o.Close()
			}
			time.Sleep(time.Second)
		}
		w.awaitNoRows()
	})
}

func TestEmptyObjectStaysWhileItIsAwake(t *testing.T) {
	simulateCells(t, cellHooks{}, func(w *cellWorld) {
		w.place(1, room, 1)
		o := w.open(1, room)
		defer o.Close()
		time.Sleep(10 * testForgetAfter)
		o.put("value", "1")
		o.save()
	})
}

func TestAnswerAfterABarrierChecksTheEpoch(t *testing.T) {
	simulateCells(t, cellHooks{}, func(w *cellWorld) {
		o := w.open(0, room)
		defer o.Close()
		w.propose(0, store.Op{Kind: store.OpSeal, Owners: &store.OwnerOp{Peer: 1, Objects: []store.Owner{{Object: room.database(), Ticket: 1}}}})
		ticket := newTicket()
		o.complete(ticket, o.file.Pending(), proved, nil)
		w.expectError(ticket.Err(), "has moved")
	})
}

func TestStuckMoveIsReportedAndResumedByTheNextLeader(t *testing.T) {
	hooks, cut := losing(store.OpAdopt)
	simulateCells(t, hooks, func(w *cellWorld) {
		w.put(0, room, "1")
		w.expectError(w.moveRoom(0, 1, nil), "goes on in the background")
		w.kill(w.cells[0])
		time.Sleep(time.Hour) // the destination must keep its reservation
		w.start(w.cells[0], false)
		time.Sleep(12 * time.Second)
		w.expectError(fmt.Errorf("%q", w.at(0).moveWarnings()), "cell 0 of shop cannot finish moving objects to cell 1")
		cut.Store(false)
		w.expectSealed(0, false)
		w.expect(1, room, "1")
		if texts := append(w.at(0).moveWarnings(), w.at(1).moveWarnings()...); len(texts) > 0 {
			w.t.Errorf("warnings remain: %q", texts)
		}
	})
}

func TestSourceKeepsItsRowUntilTheDirectoryKnowsTheDestination(t *testing.T) {
	hooks, cut := losing(store.OpPoint)
	simulateCells(t, hooks, func(w *cellWorld) {
		w.place(1, room, 1)
		w.put(1, room, "1")
		w.must(w.moveRoom(1, 2, nil))
		w.expectSealed(1, true)
		w.expect(2, room, "1")
		cut.Store(false)
		w.expectSealed(1, false)
		w.expect(2, room, "1")
	})
}

func TestSealedCopyWaitsForTheBackupsOfDestinationAndDirectory(t *testing.T) {
	for _, first := range []int{0, 2} {
		simulateCells(t, cellHooks{continuous: true}, func(w *cellWorld) {
			w.place(1, room, 1)
			w.put(1, room, "1")
			w.must(w.moveRoom(1, 2, nil))
			for _, cell := range []int{first, 2 - first} {
				w.expectSealed(1, true)
				w.save(w.cells[cell])
			}
			w.expectSealed(1, false)
		})
	}
}

func TestBackupLearnsThatItsHoldHasLapsed(t *testing.T) {
	simulateCells(t, cellHooks{}, func(w *cellWorld) {
		ctx, key := w.t.Context(), w.cells[0].key
		w.put(0, room, "1")
		w.must(w.at(2).Hold(ctx, key, "backup", 15*time.Second))
		w.must(w.moveRoom(0, 1, nil))
		w.expectSealed(0, true)
		w.must(w.at(2).RenewHold(ctx, key, "backup", 15*time.Second))
		w.expectSealed(0, true)
		w.expectSealed(0, false)
		w.expectError(w.at(2).EndHold(ctx, key, "backup"), "took too long")
	})
}

func TestObjectCanLeaveAFullDiskButNotEnterOne(t *testing.T) {
	simulateCells(t, cellHooks{}, func(w *cellWorld) {
		w.put(0, room, "1")
		w.cells[0].full.Store(true)
		_, err := w.at(1).Place(w.t.Context(), w.at(1).group, named("new"), Placement{})
		w.expectError(err, "the disk is full")
		w.must(w.moveRoom(0, 1, nil))
		w.expectSealed(0, false)
		w.expectError(w.moveRoom(1, 0, func(context.Context) (func(), error) { return nil, errors.New("it was paused") }), "the disk is full")
		w.expect(1, room, "1")
	})
}

func TestSourceAndDestinationCheckTheJurisdiction(t *testing.T) {
	simulateCells(t, cellHooks{}, func(w *cellWorld) {
		const refusal = `must stay in the jurisdiction "eu"`
		ctx, ref := w.t.Context(), Ref{"shop", "Cart", objectid.FromName("Cart", "room", objectid.EU)}
		w.expectError(w.at(0).Move(ctx, w.at(0).group, ref, 1, Placement{}, nil), refusal)
		_, err := w.at(1).Place(ctx, w.at(1).group, ref, Placement{})
		w.expectError(err, refusal)
		for _, kind := range []store.OpKind{store.OpBeginCopy, store.OpReserve} {
			op := store.Op{Kind: kind, Owners: &store.OwnerOp{Objects: []store.Owner{{Object: ref.database()}}}}
			_, err = w.Send(ctx, 1, &objectmove.Request{Verb: objectmove.Commit, Op: op})
			w.expectError(err, refusal)
		}
	})
}

func TestDroppingANamespaceDeletesItsMovesInFlight(t *testing.T) {
	hooks, _ := losing(store.OpAdopt)
	simulateCells(t, hooks, func(w *cellWorld) {
		w.place(2, named("placed"), 2)
		w.put(2, named("placed"), "1")
		w.put(0, room, strings.Repeat("1", 100_000))
		w.expectError(w.moveRoom(0, 1, nil), "goes on in the background")
		for cell := range uint16(2) { // cell 2 learns of it through the reconciliation
			w.propose(cell, store.Op{Kind: store.OpDropNamespace, Bucket: "Cart"})
		}
		w.awaitNoRows()
		w.expect(0, room, "")
	})
}

func (w *cellWorld) restore(cell uint16, kept int) {
	c := w.cells[cell]
	w.kill(c)
	c.fork(kept)
	w.start(c, true)
}

func TestPromotedDirectoryServesNothingUntilItHasLearnedAllPlacements(t *testing.T) {
	simulateCells(t, cellHooks{}, func(w *cellWorld) {
		w.at(1).HandleInUse(func(*replica.Group, Ref) bool { return true })
		refs := w.placeMany(0, 4200) // more than one page of a listing
		w.kill(w.cells[2])
		w.restore(0, 0)
		time.Sleep(12 * time.Second)
		_, err := w.at(0).Open(w.at(0).group, refs[0], Options{})
		w.expectError(err, "being reconciled")
		w.expectError(fmt.Errorf("%q", w.at(0).moveWarnings()), "cell 2")
		w.put(1, refs[0], "1")
		w.start(w.cells[2], false)
		for _, ref := range refs {
			_, err := w.at(0).AwaitOwns(w.t.Context(), w.at(0).group, ref)
			w.expectError(err, "has moved to cell 1")
		}
	})
}

func TestRestoreDoesNotReviveAForgottenObject(t *testing.T) {
	simulateCells(t, cellHooks{}, func(w *cellWorld) {
		w.place(1, room, 1)
		w.put(1, room, "deleted")
		w.save(w.cells[1])
		o := w.open(1, room)
		w.must(o.DeleteAll(w.t.Context(), false))
		o.save()
		o.Close()
		time.Sleep(time.Minute)
		w.kill(w.cells[0])
		w.restore(1, w.cells[1].saved)
		w.restore(0, len(w.cells[0].history))
		time.Sleep(time.Minute)
		w.expect(0, room, "")
	})
}

func TestNewCellJoinsThePresentGeneration(t *testing.T) {
	simulateCells(t, cellHooks{}, func(w *cellWorld) {
		w.propose(0, store.Op{Kind: store.OpJoin, Owners: &store.OwnerOp{Generation: 1000}})
		w.place(1, room, 1)
		w.put(1, room, "1")
		w.must(w.moveRoom(1, 2, nil))
		w.expect(2, room, "1")
	})
}
