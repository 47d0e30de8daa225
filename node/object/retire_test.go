package object

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/group"
)

var cell1 = group.Key{Function: "chat", Cell: 1}

// retiringWorld has cell 0 on fra-1 and cell 1 on fra-2.
type retiringWorld struct {
	*world
	stuck  atomic.Bool // a closed cell cannot reach cell 0
	closed atomic.Bool // one has tried to
}

func withSecondCell(t *testing.T, test func(*retiringWorld)) {
	t.Parallel()
	r := &retiringWorld{}
	inWorld(t, twoContinents[:3], func(w *world) {
		r.world = w
		w.Send = func(next http.RoundTripper, request *http.Request) (*http.Response, error) {
			if strings.Contains(request.URL.Path, "retire-cell") && r.stuck.Load() {
				r.closed.Store(true)
				return nil, errors.New("the link is down")
			}
			return next.RoundTrip(request)
		}
	}, func(w *world) {
		w.createCells("fra-2")
		test(r)
	})
}

func (w *retiringWorld) deploy(placement, replication string) {
	next := &perigee.Function{Name: "chat", Live: &perigee.Revision{Manifest: w.manifest}}
	next.Live.Manifest.ObjectPlacement, next.Live.Manifest.Replication = placement, replication
	w.check(group.CheckKeepsCells(w.View(), next))
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Functions["chat"] = next })
}

func (w *retiringWorld) closeCell() {
	w.stuck.Store(true)
	w.deploy("primary", "")
	poll.Until(w.t, "the cell has closed", w.closed.Load)
}

// awaitRetired waits until no node has any trace of a cell.
func (w *retiringWorld) awaitRetired(key group.Key) {
	w.t.Helper()
	poll.NoError(w.t, 5*time.Minute, "the retirement", func() error {
		time.Sleep(time.Second)
		for _, id := range w.ids {
			groups := w.node(id).cfg.Groups
			st, err := groups.Open()
			if err != nil || st.Replicas.Group(key.String()) != nil {
				return errors.Join(err, fmt.Errorf("%s has a replica", id))
			}
			if warnings := groups.Warnings(); len(warnings) > 0 {
				return errors.New(warnings[0])
			}
		}
		return nil
	})
}

func (w *retiringWorld) expectCellStays(because string) {
	w.t.Helper()
	time.Sleep(20 * time.Second)
	if cell1.IsDormant(w.View()) {
		w.t.Fatalf("the cell has retired despite %s", because)
	}
}

func (w *retiringWorld) expectStored(stub mailbox.Stub, word string) {
	w.t.Helper()
	if c := w.await(w.send("fra-3", 0, stub, "")); !slices.Contains(c.journal, word) {
		w.t.Errorf("the object has %v (%v), want %s", c.journal, c.err, word)
	}
}

func roomBornIn(cell uint16) mailbox.Stub {
	return mailbox.Stub{Class: "Room", ID: objectid.New("Room", objectid.Anywhere).InCell("Room", cell).String()}
}

// roomInCell1 returns a new unique ID whose object also starts in its directory.
func (w *retiringWorld) roomInCell1() mailbox.Stub {
	for {
		if stub := w.uniqueRoom("fra-1"); objectid.ID(refOf(stub).ID).Cell() == 1 {
			return stub
		}
	}
}

func TestRetiredCellAllowsAsyncAndItsIDsKeepWorking(t *testing.T) {
	withSecondCell(t, func(w *retiringWorld) {
		w.deploy("primary", "")
		w.awaitRetired(cell1)
		w.deploy("primary", perigee.ReplicationAsync)
		poll.Until(w.t, "writes are asynchronous", func() bool {
			r, _ := w.node("fra-1").cfg.Groups.Replication(w.t.Context(), group.Main("chat"))
			return r.Guarantee == perigee.GuaranteeAsync
		})
		issued := roomBornIn(1)
		w.expect("fra-3", issued, "a", "fra")
		w.expectCellStays("an object")
		w.expectStored(issued, "a")
		if got := fmt.Sprint(w.node("fra-1").cfg.Groups.Warnings()); !strings.Contains(got, "replicates synchronously") {
			w.t.Errorf("the warnings are %s", got)
		}
	})
}

func TestCellStaysWhileAnythingNeedsIt(t *testing.T) {
	withSecondCell(t, func(w *retiringWorld) {
		ctx, store := w.t.Context(), w.node("fra-1").cfg.Store
		w.deploy("primary", "")

		awake := roomBornIn(1)
		w.send("fra-3", 0, awake, "hang")
		w.expectCellStays("a running object")

		stub := room("visitor", objectid.Anywhere)
		w.expect("fra-1", stub, "a", "fra-1")
		w.check(store.Hold(ctx, group.Main("chat"), "backup", time.Hour))
		w.check(w.move(stub, "fra-2"))
		w.check(w.move(stub, "fra-3"))
		w.node("fra-2").Reset("chat", "Room", refOf(awake).ID)
		w.expectCellStays("an unfinished move")
		w.check(store.EndHold(ctx, group.Main("chat"), "backup"))
		w.awaitRetired(cell1)

		w.check(w.move(stub, "fra-1"))
		w.check(w.move(stub, "fra-2")) // cell 0 refuses the tickets of the retired cell
		w.expectStored(stub, "a")
	})
}

func TestCallsThatMeetAClosedCellSucceed(t *testing.T) {
	withSecondCell(t, func(w *retiringWorld) {
		w.expect("fra-3", w.roomInCell1(), "", "fra-2") // only this node has a link
		w.closeCell()
		stub := roomBornIn(1)
		calls := []*testCall{w.send("fra-3", 0, stub, "a"), w.send("fra-1", 0, stub, "b")}
		time.Sleep(time.Second)
		w.stuck.Store(false)
		for _, c := range calls {
			w.check(w.await(c).err)
		}
		w.expectStored(stub, "a")
		w.expectStored(stub, "b")
	})
}

func TestNextLeaderFinishesARetirementAndTheLastOneDeletesItsCopy(t *testing.T) {
	for _, reused := range []bool{false, true} {
		t.Run(fmt.Sprint("number reused: ", reused), func(t *testing.T) {
			withSecondCell(t, func(w *retiringWorld) {
				w.closeCell()
				w.Stop("fra-2")
				w.ChangePeer("fra-2", func(p *perigee.Peer) { p.State = perigee.NodeDead })
				w.stuck.Store(false)
				poll.Until(w.t, "the cell has retired", func() bool { return cell1.IsDormant(w.View()) })
				if reused {
					w.expect("fra-3", roomBornIn(1), "", "fra")
				}
				w.start("fra-2")
				w.ChangePeer("fra-2", func(p *perigee.Peer) { p.State = perigee.NodeAlive })
				w.awaitRetired(cell1)
			})
		})
	}
}

func TestLateRetirementSparesAPromotedCell(t *testing.T) {
	withSecondCell(t, func(w *retiringWorld) {
		w.closeCell()
		groups, stub := w.node("fra-2").cfg.Groups, roomBornIn(1)
		closed := groups.CellReplica(w.View(), cell1)
		w.deploy("users", "")
		w.check(w.node("fra-3").cfg.Groups.Promote(w.t.Context(), cell1, true))
		time.Sleep(15 * time.Second)
		w.expect("fra-1", stub, "a", "fra")
		w.stuck.Store(false)
		if groups.Cells().Retire(w.t.Context(), closed) == nil {
			w.t.Error("a replaced group has retired the cell")
		}
		w.expectStored(stub, "a")
	})
}

func TestMadeUpIDLeavesNoCell(t *testing.T) {
	withSecondCell(t, func(w *retiringWorld) {
		key := group.Key{Function: "chat", Cell: 77}
		w.expect("fra-1", roomBornIn(key.Cell), "", "fra")
		time.Sleep(12 * time.Minute) // the object may have started in another cell, and both must forget it
		w.awaitRetired(key)
		w.expectCellStays("its use for new objects")
	})
}

func TestJurisdictionWorksAfterItsDirectoryHasRetired(t *testing.T) {
	withSecondCell(t, func(w *retiringWorld) {
		directory, err := w.node("fra-1").cfg.Groups.Cells().EnsureCell(w.t.Context(), "chat", "fra-3", objectid.EU)
		w.check(err)
		w.deploy("primary", "")
		w.awaitRetired(directory)
		w.expect("fra-1", room("anna", objectid.EU), "a", "fra")
		w.expectStored(room("anna", objectid.EU), "a")
	})
}

// setAside promotes a cell on fra-3, and returns the copy that fra-1 has set aside.
func (w *retiringWorld) setAside(key group.Key) (id string) {
	time.Sleep(5 * time.Second) // all replicas are current, and the alarms have run

	// If fra-1 missed only one promotion, it would know that its copy has no write of its own, and discard it.
	w.Stop("fra-1")
	for _, node := range []perigee.NodeID{"fra-3", "fra-2", "fra-3"} {
		w.check(w.node(node).cfg.Groups.Promote(w.t.Context(), key, true))
		time.Sleep(15 * time.Second)
	}
	w.start("fra-1")
	time.Sleep(15 * time.Second)
	return w.node("fra-1").cfg.Groups.Report(key.String()).SetAside[0].ID
}

func (w *retiringWorld) deleteAndRetire(stub mailbox.Stub) {
	w.check(w.node("fra-1").cfg.Store.Delete(w.t.Context(), refOf(stub)))
	w.deploy("primary", "")
	poll.Within(w.t, 15*time.Minute, "the cell has retired", func() bool {
		time.Sleep(time.Second)
		return cell1.IsDormant(w.View())
	})
}

func TestSetAsideCopyOutlastsItsCell(t *testing.T) {
	withSecondCell(t, func(w *retiringWorld) {
		stub := w.roomInCell1()
		w.expect("fra-2", stub, "a", "fra-2")
		id := w.setAside(cell1)
		w.deleteAndRetire(stub)
		time.Sleep(20 * time.Second) // for a cleanup
		w.check(w.node("fra-1").cfg.Groups.Reinstate(w.t.Context(), cell1, id))
		w.expectStored(stub, "a")
	})
}

func TestEarlierCopyOfAnObjectFromARetiredCellIsNoSecondOwner(t *testing.T) {
	withSecondCell(t, func(w *retiringWorld) {
		stub, cell0 := w.roomInCell1(), group.Main("chat")
		w.expect("fra-2", stub, "a", "fra-2")
		w.check(w.move(stub, "fra-1"))
		w.expect("fra-3", stub, "", "fra-1") // this node remembers the place
		id := w.setAside(cell0)
		w.deleteAndRetire(stub)
		groups := w.node("fra-1").cfg.Groups
		w.check(groups.Reinstate(w.t.Context(), cell0, id))
		time.Sleep(10 * time.Second)
		w.expect("fra-1", stub, "b", "fra")
		w.expectStored(stub, "b")
		w.check(groups.Discard(w.t.Context(), cell0, id)) // it was kept for an export
	})
}
