package grouptest

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestCellLeavesAndRejoinsItsAnchor(t *testing.T) {
	need.Long(t)
	inWorld(t, nodes{"fra-1", "syd-1", "syd-2", "tok-1"}, func(t *testing.T, w *world) {
		key := w.ensure("syd-1", objectid.Anywhere)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for i, prepare := range []func(*node){
			func(*node) {},
			func(n *node) { n.Release() },
			func(n *node) {
				n.HandOn(ctx)
				if n.LeadsCell(key) {
					t.Error("a drained node still leads")
				}
			},
		} {
			prepare(w.node("syd-1"))
			w.kill("syd-1")
			w.count("fra-1", key, i+1)
			w.awaitLeader(key, "syd-2")
			w.start("syd-1")
			w.awaitMembers(key, "syd-1", "syd-2", "tok-1")
		}

		w.must(w.node("fra-1").Move(t.Context(), key, "tok-1"))
		w.awaitMembers(key, "tok-1", "syd-1", "syd-2")
		w.must(w.node("fra-1").Automate(t.Context(), key))
		w.awaitMembers(key, "syd-1", "syd-2", "tok-1")

		w.kill("syd-1")
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Revoked["syd-1"] = true })
		w.awaitMembers(key, "syd-2", "tok-1", "fra-1")
		w.count("fra-1", w.ensure("syd-2", objectid.Anywhere), 4)
	})
}

func (w *world) awaitLeader(key group.Key, id perigee.NodeID) {
	w.t.Helper()
	w.await("a leader", func() error {
		if !w.node(id).LeadsCell(key) {
			return fmt.Errorf("%s leads instead of %s", w.node(id).CellPrimary(key), id)
		}
		return nil
	})
}

func TestCellsFollowANarrowedResidency(t *testing.T) {
	inWorld(t, nodes{"fra-1", "syd-1", "syd-2", "syd-3"}, func(t *testing.T, w *world) {
		key := w.ensure("syd-1", objectid.Anywhere)
		w.count("fra-1", key, 1)
		w.deploy(func(m *perigee.Manifest) { m.Placement.Residency = []string{"eu27"} })
		w.awaitMembers(key, "fra-1")
		w.count("fra-1", key, 2)
		w.awaitAside(key, 0)

		w.must(w.node("fra-1").Cells().EnsureDirectory(t.Context(), group.Key{Function: chat, Cell: 1001}))
		if directory, ok := group.Directory(w.View(), chat, objectid.EU); directory != 0 || !ok {
			t.Errorf("the directory of a resident function is cell %d", directory)
		}
	})
}

func TestCellsEndWithTheirFunction(t *testing.T) {
	inWorld(t, nodes{"fra-1", "fra-2", "fra-3"}, func(t *testing.T, w *world) {
		for _, preview := range []bool{true, false} {
			key := w.ensure("fra-2", objectid.Anywhere)
			w.count("fra-1", key, 1)
			w.kill("fra-3") // it misses the removal
			w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
				delete(d.Functions, chat)
				if preview {
					d.EndedPreviews = map[string]time.Time{chat: time.Now()}
				}
			})
			isGone := func() error {
				if ids := w.holders(key); len(ids) > 0 || group.HasCells(w.View(), chat) {
					return fmt.Errorf("replicas run on %v", ids)
				}
				return nil
			}
			w.await("the end of the cell", isGone)
			w.deploy(func(*perigee.Manifest) {})
			w.start("fra-3")
			w.await("the end of the last replica", isGone)
			w.awaitAside(key, 0)
		}
	})
}

// storeObject gives a cell an object that has only an alarm.
func (w *world) storeObject(leader perigee.NodeID, key group.Key, j objectid.Jurisdiction) {
	id := store.ObjectID(objectid.FromName("Room", "lobby", j))
	op := store.Op{Kind: store.OpCommitPages, Bucket: store.ObjectDatabase("Room", id), Pages: &store.PageChange{Reset: true, Alarm: &store.Alarm{Time: 1}}}
	w.must(group.Propose(w.t.Context(), w.node(leader).CellReplica(w.View(), key), op))
}

func TestRemovedFunctionKeepsCellsThatHaveObjects(t *testing.T) {
	inWorld(t, nodes{"lon-1", "fra-1"}, func(t *testing.T, w *world) {
		key := w.ensure("fra-1", objectid.EU)
		w.count("fra-1", key, 1)
		w.storeObject("fra-1", key, objectid.EU)
		var checks atomic.Int32
		w.onRequest.Store(new(func(r *http.Request) error {
			if strings.Contains(r.URL.Path, "unused-cell") {
				checks.Add(1)
			}
			return nil
		}))
		w.await("a check after one that has ended", func() error {
			w.Change(func(d *perigee.Desired, _ *perigee.Observed) { delete(d.Functions, chat) })
			if checks.Load() < 2 {
				return fmt.Errorf("cells: %v", group.Cells(w.View(), chat))
			}
			return nil
		})
		w.deploy(func(*perigee.Manifest) {})
		w.count("lon-1", key, 2)
	})
}

func TestObjectsOfAFormerResidencyGetNoSecondDirectory(t *testing.T) {
	inWorld(t, nodes{"fra-1"}, func(t *testing.T, w *world) {
		w.storeObject("fra-1", cell0, objectid.EU)
		_, err := w.node("fra-1").Cells().EnsureCell(t.Context(), chat, "fra-1", objectid.EU)
		w.refuses(err, "set placement.residency")
		if cell, ok := group.Directory(w.View(), chat, objectid.EU); ok {
			t.Fatalf("the directory is cell %d", cell)
		}
		w.deploy(func(m *perigee.Manifest) { m.Placement.Residency = []string{"eu27"} })
		if key := w.ensure("fra-1", objectid.EU); key != cell0 {
			t.Errorf("the objects belong in %s", key)
		}
	})
}
