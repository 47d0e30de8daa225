package grouptest

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

var threeNodes = nodes{"fra-1", "fra-2", "fra-3"}

// inCountedWorld runs a test on three nodes. The counter is 1 on all of them.
func inCountedWorld(t *testing.T, test func(*testing.T, *world)) {
	inWorld(t, threeNodes, func(t *testing.T, w *world) {
		w.count("fra-1", cell0, 1)
		time.Sleep(time.Second)
		test(t, w)
	})
}

func (w *world) endPreview() {
	time.Sleep(time.Second)
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		delete(d.Functions, chat)
		d.EndedPreviews = map[string]time.Time{chat: time.Now()}
	})
}

func (w *world) awaitDeletion() {
	w.t.Helper()
	w.await("the deletion of the group", func() error {
		if ids, h := w.holders(cell0), cell0.LatestPrimary(w.View()); len(ids) > 0 || h != nil {
			return fmt.Errorf("replicas run on %v, and the record is %v", ids, h)
		}
		return nil
	})
}

func (w *world) expectGroupToStay() {
	w.t.Helper()
	markers := len(w.View().Desired.DeletedGroups[chat])
	time.Sleep(30 * time.Second)
	if len(w.holders(cell0)) == 0 || len(w.View().Desired.DeletedGroups[chat]) > markers {
		w.t.Fatal("the group was deleted")
	}
}

func (w *world) redeploy(primary perigee.NodeID) {
	w.must(w.node(primary).Found(w.t.Context(), chat))
	w.deploy(func(*perigee.Manifest) {})
}

// closeWithoutMarker ends the preview, and waits until fra-1 has closed the group. That node cannot publish a marker.
func (w *world) closeWithoutMarker() {
	w.onClaim.Store(new(func(id perigee.NodeID, _ group.Key, _ perigee.Primary) error {
		if id == "fra-1" {
			return errors.New("refused")
		}
		return nil
	}))
	w.endPreview()

	g := w.node("fra-1").CellReplica(w.View(), cell0)
	w.await("the group to close", func() error {
		if g.Status().Settings.ClosedAt == 0 {
			return errors.New("it is open")
		}
		return nil
	})
}

func TestNameOfDeletedGroupStartsEmptyAndKeepsNewData(t *testing.T) {
	inCountedWorld(t, func(t *testing.T, w *world) {
		w.endPreview()
		w.awaitDeletion()
		_, err := w.node("fra-1").increment(cell0, store.NewRequestID(time.Now()))
		w.refuses(err, "was deleted after the function was removed")

		w.must(w.node("fra-2").Found(t.Context(), chat))
		w.expectGroupToStay() // the deploy is slow
		w.deploy(func(*perigee.Manifest) {})
		w.count("fra-1", cell0, 1)
		w.expectGroupToStay()
		w.count("fra-3", cell0, 2)
		w.awaitAside(cell0, 0)
	})
}

func TestGroupStaysWhileRemovedFunctionHasData(t *testing.T) {
	inCountedWorld(t, func(t *testing.T, w *world) {
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) { delete(d.Functions, chat) })
		w.must(group.Propose(t.Context(), w.node("fra-1").CellReplica(w.View(), cell0), store.CloseOp()))
		w.expectGroupToStay()

		w.redeploy("fra-2")
		w.count("fra-2", cell0, 2)
	})
}

func TestAbsentRecordsDeleteNoGroup(t *testing.T) {
	inCountedWorld(t, func(t *testing.T, w *world) {
		w.endPreview()
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) { delete(d.Primaries, chat) })
		w.expectGroupToStay()
	})
}

func TestNodeThatReturnsAfterAMonthRevivesNothing(t *testing.T) {
	for name, recordsAreLate := range map[string]bool{"marker first": false, "invitation first": true} {
		t.Run(name, func(t *testing.T) {
			inCountedWorld(t, func(t *testing.T, w *world) {
				cell := w.ensure("fra-2", objectid.Anywhere)
				w.count("fra-1", cell, 1)
				w.count("fra-1", cell0, 2)
				if recordsAreLate {
					w.frozen.Store(perigee.NodeID("fra-3"), w.View())
				}
				w.kill("fra-3")
				w.endPreview()
				w.awaitDeletion()

				w.kill("fra-1", "fra-2") // a month of pings would take long
				time.Sleep(31 * 24 * time.Hour)
				w.start("fra-1", "fra-2")
				w.redeploy("fra-2")
				w.count("fra-1", cell0, 1)

				w.start("fra-3")
				w.awaitMembers(cell0, "fra-2", "fra-1", "fra-3")
				w.frozen.Clear()
				w.count("fra-3", cell0, 2)
				w.expectGroupToStay()
				w.awaitAside(cell0, 0)
				w.awaitAside(cell, 0)
				if ids := w.holders(cell); len(ids) > 0 {
					t.Errorf("the old cell still runs on %v", ids)
				}
			})
		})
	}
}

func TestDeployKeepsTheGroupThatItFinds(t *testing.T) {
	inCountedWorld(t, func(t *testing.T, w *world) {
		w.endPreview()
		w.node("fra-3").KeepForDeploy(t.Context(), chat)
		w.expectGroupToStay()

		w.deploy(func(*perigee.Manifest) {})
		w.endPreview()
		w.awaitDeletion()
	})
}

func TestFunctionDeployedOntoClosedGroupLosesNoWrite(t *testing.T) {
	inCountedWorld(t, func(t *testing.T, w *world) {
		w.closeWithoutMarker()
		w.deploy(func(*perigee.Manifest) {})
		if _, err := w.node("fra-2").increment(cell0, store.NewRequestID(time.Now())); err == nil {
			t.Fatal("a closed group has acknowledged a write")
		}

		w.kill("fra-1") // the next leader publishes the marker
		w.count("fra-2", cell0, 1)
		w.start("fra-1")
		w.expectGroupToStay()
		w.count("fra-1", cell0, 2)
	})
}

func TestRestoreAndSetAsideCopiesOutlastADeletion(t *testing.T) {
	inCountedWorld(t, func(t *testing.T, w *world) {
		st, db := w.stage("fra-1", cell0)
		aside, err := w.node("fra-1").Replace(t.Context(), st, cell0, db, true)
		w.must(err)
		w.awaitMembers(cell0, "fra-1", "fra-2", "fra-3")

		w.closeWithoutMarker()
		st, backup := w.stage("fra-1", cell0) // it has the settings of the closed group
		w.onClaim.Store(nil)
		w.awaitDeletion()

		_, err = w.node("fra-1").Replace(t.Context(), st, cell0, backup, false)
		w.must(err)
		w.expectGroupToStay() // the restore has yet to deploy the function
		w.deploy(func(*perigee.Manifest) {})
		w.count("fra-2", cell0, 1)
		w.count("fra-2", cell0, 2)

		w.awaitAside(cell0, 3)
		w.must(w.node("fra-1").Reinstate(t.Context(), cell0, aside))
		w.count("fra-1", cell0, 2)
	})
}

// beginRestore replaces the data with an empty backup, which is on hold until the revision "saved" is live. It returns the ID
// of the replaced copy.
func (w *world) beginRestore() (aside string) {
	st, db := w.stage("fra-1", cell0)
	aside, err := w.node("fra-1").Replace(group.WithRevision(w.t.Context(), "saved"), st, cell0, db, true)
	w.must(err)
	w.awaitMembers(cell0, "fra-1", "fra-2", "fra-3")
	if primary := w.node("fra-1"); !primary.OnHold(w.View(), primary.CellReplica(w.View(), cell0)) {
		w.t.Fatal("the restore is not pending")
	}
	return aside
}

func TestGroupWithPendingRestoreDoesNotClose(t *testing.T) {
	inCountedWorld(t, func(t *testing.T, w *world) {
		w.beginRestore()
		w.must(group.Propose(t.Context(), w.node("fra-1").CellReplica(w.View(), cell0), store.CloseOp()))
		w.expectGroupToStay()

		w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
			d.Functions[chat] = &perigee.Function{Name: chat, Live: &perigee.Revision{ID: "saved", Manifest: d.Functions[chat].Live.Manifest}}
		})
		w.count("fra-2", cell0, 1)
	})
}

func TestRemovalDuringPendingRestoreKeepsTheReplacedData(t *testing.T) {
	inCountedWorld(t, func(t *testing.T, w *world) {
		w.count("fra-1", cell0, 2)
		aside := w.beginRestore()
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) { delete(d.Functions, chat) })
		w.awaitDeletion()

		w.redeploy("fra-1")
		w.count("fra-2", cell0, 1)
		w.must(w.node("fra-1").Reinstate(t.Context(), cell0, aside))
		w.count("fra-2", cell0, 3)
	})
}

func TestForkOfDeletedGroupIsSetAside(t *testing.T) {
	inCountedWorld(t, func(t *testing.T, w *world) {
		w.Claim(chat, &perigee.Primary{Node: "fra-1", Number: cell0.LatestPrimary(w.View()).Number, ClosedAt: 2})
		time.Sleep(30 * time.Second)
		w.awaitAside(cell0, 3)
	})
}

func TestLastMemberDeletesGroupOnceItReachesAllNodes(t *testing.T) {
	inWorld(t, nodes{"fra-1", "fra-2", "fra-3", "syd-1"}, func(t *testing.T, w *world) {
		w.awaitMembers(cell0, "fra-1", "fra-2", "fra-3")
		w.endPreview()
		w.kill("fra-1", "fra-2", "syd-1")
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Revoked["fra-1"], d.Revoked["fra-2"] = true, true })
		time.Sleep(30 * time.Second)
		w.expectGroupToStay()

		w.start("syd-1")
		w.awaitDeletion()
	})
}
