package grouptest

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// awaitAside waits until a number of nodes have a set-aside copy of a cell, and returns the latest copy of each.
func (w *world) awaitAside(key group.Key, want int) (ids map[perigee.NodeID]string) {
	w.t.Helper()
	w.await(fmt.Sprint(want, " set-aside copies of ", key), func() error {
		ids = map[perigee.NodeID]string{}
		for id, n := range w.nodes.Range {
			for _, c := range n.(*node).Report(chat).SetAside {
				if c.Function == key.String() {
					ids[id.(perigee.NodeID)] = c.ID
				}
			}
		}
		if len(ids) != want {
			w.Change(func(*perigee.Desired, *perigee.Observed) {}) // brings the periodic cleanup forward
			return fmt.Errorf("got %v", ids)
		}
		return nil
	})
	return ids
}

// stage returns a database on a node with the settings of its replica of a cell, if it has one, and no data.
func (w *world) stage(id perigee.NodeID, key group.Key) (*group.Storage, *store.DB) {
	st, err := w.node(id).Open()
	w.must(err)
	db, err := st.Replicas.Stage()
	w.must(err)
	w.t.Cleanup(db.Close)
	if g := st.Replicas.Group(key.String()); g != nil {
		w.must(db.Update(store.NoSync, func(tx *store.Tx) error {
			tx.SetSettings(g.Status().Settings)
			return nil
		}))
	}
	return st, db
}

func TestPromotedCellReturnsToItsAnchorAndSetsTheOldCopyAside(t *testing.T) {
	inWorld(t, nodes{"lon-1", "fra-1", "ams-1"}, func(t *testing.T, w *world) {
		key := w.ensure("fra-1", objectid.EU)
		w.awaitMembers(key, "fra-1", "ams-1")
		w.count("lon-1", key, 1)
		w.awaitApplied(key, "fra-1", "ams-1")
		w.kill("ams-1")
		w.count("lon-1", key, 2) // a copy without a write of its own would be discarded
		w.kill("fra-1")
		w.start("ams-1")
		w.refuses(w.node("lon-1").Promote(t.Context(), key, true), `jurisdiction "eu"`)
		w.must(w.node("ams-1").Promote(t.Context(), key, true))
		w.count("lon-1", key, 2)
		w.start("fra-1")
		w.awaitMembers(key, "fra-1", "ams-1")
		w.count("lon-1", key, 3)
		id := w.awaitAside(key, 1)["fra-1"]

		// The original stays, because other cells may have taken over some of its objects.
		w.must(w.node("fra-1").Reinstate(t.Context(), key, id))
		w.count("lon-1", key, 3)
		w.must(w.node("fra-1").Discard(t.Context(), key, id))
	})
}

func (w *world) awaitApplied(key group.Key, leader, follower perigee.NodeID) {
	w.await("a current copy", func() error {
		want, got := w.node(leader).Report(chat).Replica(key.String()), w.node(follower).Report(chat).Replica(key.String())
		if got.Applied == 0 || got.Applied < want.Applied {
			return fmt.Errorf("at %d of %d", got.Applied, want.Applied)
		}
		return nil
	})
}

func TestPromotingACopyOfCell0ThatMissedACell(t *testing.T) {
	for _, published := range []bool{true, false} {
		t.Run(fmt.Sprint("in its View: ", published), func(t *testing.T) {
			need.Long(t)
			inWorld(t, nodes{"lon-1", "lon-2", "lon-3", "waw-1"}, func(t *testing.T, w *world) {
				w.kill("lon-3")
				if !published {
					w.frozen.Store(perigee.NodeID("lon-3"), w.View())
				}
				key := w.ensure("waw-1", objectid.EU)
				w.count("waw-1", key, 1)
				w.kill("lon-1", "lon-2")
				w.count("waw-1", key, 2) // a cell does not need cell 0
				w.start("lon-3")
				w.must(w.node("lon-3").Promote(t.Context(), cell0, true))
				w.frozen.Clear()
				if published {
					w.count("lon-3", key, 3)
					return
				}
				// Cell 0 may have recreated that cell's objects.
				w.awaitAside(key, 1)
				w.count("lon-3", w.ensure("waw-1", objectid.EU), 1)
			})
		})
	}
}

func TestLostGroupsStayLostUntilTheyAreReset(t *testing.T) {
	inWorld(t, nodes{"fra-1"}, func(t *testing.T, w *world) {
		key := w.ensure("fra-1", objectid.EU)
		w.count("fra-1", key, 1)
		for _, tt := range []struct {
			lost  group.Key
			count int
		}{{cell0, 2}, {key, 1}} {
			w.kill("fra-1")
			dirs, _ := filepath.Glob(filepath.Join(w.Dir, "fra-1", "groups", tt.lost.String()+".*"))
			w.must(os.RemoveAll(dirs[0]))
			w.start("fra-1")
			if w.ensure("fra-1", objectid.EU) != key || !w.node("fra-1").LostHere(tt.lost) {
				t.Fatalf("%s was founded again", tt.lost)
			}
			st, db := w.stage("fra-1", tt.lost)
			w.must(w.node("fra-1").CreateGroup(st, tt.lost, 2, db))
			w.node("fra-1").AnnounceNewGroup(t.Context(), tt.lost)
			w.count("fra-1", key, tt.count)
		}
	})
}

func TestRestoreFencesAllCellsAndReinstateBringsThemBack(t *testing.T) {
	inWorld(t, nodes{"lon-1", "fra-1"}, func(t *testing.T, w *world) {
		lon, early, late := w.node("lon-1"), w.ensure("fra-1", objectid.EU), group.Key{Function: chat, Cell: 1002}
		st, backup := w.stage("lon-1", cell0)
		w.must(lon.Cells().EnsureDirectory(t.Context(), late))
		countAll := func(want int) {
			t.Helper()
			for _, key := range []group.Key{cell0, early, late} {
				w.count("lon-1", key, want)
			}
			w.awaitApplied(cell0, "lon-1", "fra-1")
		}
		countAll(1)
		countAll(2)

		undo, err := lon.Replace(t.Context(), st, cell0, backup, true)
		w.must(err)
		if !early.AwaitsRestore(w.View()) || w.node("fra-1").LeadsCell(early) {
			t.Fatal("a live cell serves beside the restored cell 0")
		}
		st, backup = w.stage("fra-1", early)
		_, err = w.node("fra-1").Replace(t.Context(), st, early, backup, true)
		w.must(err)
		countAll(1)

		w.must(lon.Reinstate(t.Context(), cell0, undo))
		countAll(3)

		copies := w.awaitAside(cell0, 2)
		w.must(w.node("fra-1").Discard(t.Context(), cell0, copies["fra-1"]))
		w.awaitAside(early, 1)
		w.must(lon.Discard(t.Context(), cell0, copies["lon-1"]))
		w.awaitAside(early, 0)
		countAll(4)
	})
}

func TestCellsOutlastStateThatALoneNodeHasFounded(t *testing.T) {
	inWorld(t, nodes{"fra-1", "fra-2", "fra-3"}, func(t *testing.T, w *world) {
		key := w.ensure("fra-2", objectid.Anywhere)
		w.count("fra-1", key, 1)
		const lastOfFirstGeneration = 2<<44 - 1
		w.Claim(chat, &perigee.Primary{Node: "syd-1", Number: lastOfFirstGeneration})
		w.count("fra-1", key, 2)
	})
}

func TestCopyOfCell0StaysIfItListsACellThatThePromotionHasLost(t *testing.T) {
	inWorld(t, nodes{"lon-1", "lon-2", "lon-3", "waw-1"}, func(t *testing.T, w *world) {
		w.awaitApplied(cell0, "lon-1", "lon-3")
		w.kill("lon-3")
		w.frozen.Store(perigee.NodeID("lon-3"), w.View())
		key := w.ensure("waw-1", objectid.EU)
		w.count("waw-1", key, 1)
		w.kill("lon-1", "lon-2")
		w.start("lon-3")
		w.must(w.node("lon-3").Promote(t.Context(), cell0, true))
		w.frozen.Clear()
		w.awaitAside(key, 1)

		w.start("lon-1")
		w.awaitApplied(cell0, "lon-3", "lon-1")
		w.count("lon-3", cell0, 1)
		w.awaitApplied(cell0, "lon-3", "lon-1")
		w.must(w.node("lon-1").Reinstate(t.Context(), cell0, w.awaitAside(cell0, 1)["lon-1"]))
		w.count("waw-1", key, 2)
	})
}
