package grouptest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestCellsFormAroundTheirAnchorsWithinTheRules(t *testing.T) {
	ids := []perigee.NodeID{"lon-1", "fra-1", "ams-1", "syd-1", "syd-2", "syd-3"}
	inWorld(t, ids, func(t *testing.T, w *world) {
		keys := make([]group.Key, len(ids))
		var all sync.WaitGroup
		for i, id := range ids {
			all.Go(func() { keys[i], _ = w.node(id).Cells().EnsureCell(t.Context(), chat, "syd-2", objectid.Anywhere) })
		}
		all.Wait()
		sydney, eu := w.ensure("syd-2", objectid.Anywhere), w.ensure("ams-1", objectid.EU)
		for _, key := range keys {
			if key != sydney && key != (group.Key{}) {
				t.Errorf("concurrent requests got %v", keys)
			}
		}
		directory, _ := group.Directory(w.View(), chat, objectid.EU)
		if cells := group.Cells(w.View(), chat); len(cells) != 3 || sydney.String() != "chat@1" || eu.String() != "chat@1001" || directory != eu.Cell {
			t.Fatalf("cells %v, directory %d", cells, directory)
		}
		w.awaitMembers(sydney, "syd-2", "syd-1", "syd-3")
		w.awaitMembers(eu, "ams-1", "fra-1")
		for i, id := range ids {
			for _, key := range []group.Key{cell0, sydney, eu} {
				w.count(id, key, i+1)
			}
		}
		w.refuses(eu.Allows(w.View(), w.View().Observed.Nodes["lon-1"].NodeClaims), `jurisdiction "eu"`)
		w.refuses(group.CheckNewCell(w.View(), chat, "lon-1", objectid.EU), `jurisdiction "eu"`)
		if r := w.node("syd-1").Report(chat); len(r.Functions) != 0 || !r.Replica("chat@1").HasCopy() || !w.node("syd-1").MayBecomePrimary(w.View(), chat) {
			t.Errorf("report of a member: %+v", r)
		}

		w.deploy(func(m *perigee.Manifest) { m.Placement.Survive = perigee.SurviveRegion })
		w.awaitMembers(sydney, "syd-2", "fra-1", "ams-1")
		w.count("lon-1", sydney, len(ids)+1)
	})
}

// Each case stops a node at the moment at which it would publish a record or send a request.
func TestCreationOfACellSurvivesACrashAtEachStep(t *testing.T) {
	for _, tt := range []struct {
		step   string
		victim perigee.NodeID
	}{
		{"pending", "fra-1"}, {"found", "fra-1"}, {"found", "fra-4"}, {"announce", "fra-1"}, {"announce", "fra-4"},
		{"snapshot", "fra-4"}, {"ready", "fra-1"}, {"ready", "fra-4"},
	} {
		t.Run(fmt.Sprint(tt), func(t *testing.T) {
			need.Long(t)
			inWorld(t, nodes{"fra-1", "fra-2", "fra-3", "fra-4"}, func(t *testing.T, w *world) {
				key := group.Key{Function: chat, Cell: 1001}
				reached, resume := w.stopAt(tt.step)
				go w.node("fra-2").Cells().EnsureCell(t.Context(), chat, "fra-4", objectid.EU)
				<-reached
				if group.HasCells(w.View(), chat) || w.node("fra-4").LeadsCell(key) {
					t.Fatal("an unfinished cell is in use")
				}
				w.kill(tt.victim)
				resume()
				w.count("fra-3", key, 1)
				w.start(tt.victim)
				w.await("one group, led by the anchor", func() error {
					cells := group.Cells(w.View(), chat)
					if len(cells) != 2 || cells[1].Leader != "fra-4" || !cells[1].Directory || len(w.holders(key)) != 3 {
						return fmt.Errorf("%d cells, replicas on %v", len(cells), w.holders(key))
					}
					return nil
				})
				w.count("fra-1", key, 2)
				w.awaitAside(key, 0)
			})
		})
	}
}

// stopAt makes a step of the creation of a cell fail until resume is called.
func (w *world) stopAt(step string) (reached <-chan struct{}, resume func()) {
	signal := make(chan struct{})
	once := sync.OnceFunc(func() { close(signal) })
	failIf := func(at bool) error {
		if !at {
			return nil
		}
		once()
		return errors.New("the power is off")
	}
	w.onRequest.Store(new(func(r *http.Request) error {
		return failIf(strings.Contains(r.URL.Path, "/"+step) && strings.Contains(r.URL.Path, "@"))
	}))
	w.onClaim.Store(new(func(_ perigee.NodeID, key group.Key, h perigee.Primary) error {
		return failIf(step == "pending" || (step == "announce" && key.Cell != 0) || (step == "ready" && len(h.Cells.Ready()) > 0))
	}))
	return signal, func() {
		w.onRequest.Store(nil)
		w.onClaim.Store(nil)
	}
}

func TestFailingCreationIsReportedAndTakesNoCalls(t *testing.T) {
	inWorld(t, nodes{"lon-1", "fra-1"}, func(t *testing.T, w *world) {
		key := group.Key{Function: chat, Cell: 1001}
		_, resume := w.stopAt("announce")
		_, err := w.node("fra-1").Cells().EnsureCell(t.Context(), chat, "fra-1", objectid.EU)
		w.refuses(err, "the power is off")
		w.refuses(fmt.Errorf("%v", w.node("lon-1").Warnings()), "cannot create a cell")
		_, err = w.node("fra-1").increment(key, store.NewRequestID(time.Now()))
		w.refuses(err, "has no cell 1001")
		resume()
		w.count("lon-1", key, 1)
		w.awaitAside(key, 0)
	})
}

func TestMinorityCannotCreateACell(t *testing.T) {
	need.Long(t)
	inWorld(t, nodes{"lon-1", "lon-2", "lon-3", "waw-1", "mad-1"}, func(t *testing.T, w *world) {
		minority, before := []perigee.NodeID{"lon-1", "waw-1"}, w.View()
		for _, id := range minority {
			w.frozen.Store(id, before)
		}
		w.isolate(minority...)
		ctx, cancel := context.WithCancel(t.Context())
		rival := make(chan error)
		go func() {
			_, err := w.node("waw-1").Cells().EnsureCell(ctx, chat, "waw-1", objectid.EU)
			rival <- err
		}()
		w.ChangePeer("waw-1", func(p *perigee.Peer) { p.State = perigee.NodeDead })
		key := w.ensure("mad-1", objectid.EU)
		w.count("lon-2", key, 1)
		cancel()
		if err := <-rival; err == nil || len(w.holders(key)) != 1 {
			t.Fatalf("the minority got %v, and replicas run on %v", err, w.holders(key))
		}
		w.onRequest.Store(nil)
		w.frozen.Clear()
		w.ChangePeer("waw-1", func(p *perigee.Peer) { p.State = perigee.NodeAlive })
		w.awaitMembers(key, "mad-1", "waw-1")
		w.count("lon-1", key, 2)
		if directory, _ := group.Directory(w.View(), chat, objectid.EU); directory != key.Cell {
			t.Errorf("the directory is cell %d", directory)
		}
	})
}

func TestCellsNeedAllNodesAndDurableCommits(t *testing.T) {
	inWorld(t, nodes{"lon-1", "fra-1"}, func(t *testing.T, w *world) {
		create := func(j objectid.Jurisdiction) error {
			_, err := w.node("fra-1").Cells().EnsureCell(t.Context(), chat, "fra-1", j)
			return err
		}
		w.refuses(create(objectid.Anywhere), "needs three nodes")
		w.deploy(func(m *perigee.Manifest) { m.Replication = perigee.ReplicationAsync })
		w.refuses(create(objectid.EU), "asynchronously")
		w.deploy(func(*perigee.Manifest) {})
		if w.ensure("lon-1", objectid.Anywhere) != cell0 {
			t.Error("the primary's own node has got a further cell")
		}
	})
}

func TestDirectoriesOfImportedIDsExistOnASingleNode(t *testing.T) {
	inWorld(t, nodes{"fra-1"}, func(t *testing.T, w *world) {
		create := func(n uint16) error {
			return w.node("fra-1").Cells().EnsureDirectory(t.Context(), group.Key{Function: chat, Cell: n})
		}
		var all sync.WaitGroup
		for _, n := range []uint16{7, 7, 2, 1003} {
			all.Go(func() {
				if err := create(n); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		cells := group.Cells(w.View(), chat)
		if fmt.Sprint(cells) != "[chat chat@2 chat@7 chat@1003]" {
			t.Fatal(cells)
		}
		for _, c := range cells {
			w.count("fra-1", c.Key, 1)
		}
		for _, n := range []uint16{999, 1000, 65001} {
			w.refuses(create(n), "not a valid number")
		}
		w.refuses(create(2001), "no node that may store it")
	})
}
