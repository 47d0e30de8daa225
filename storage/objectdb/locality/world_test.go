package locality

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

// world is a cluster whose nodes run only their Service. It implements Groups, Cells and Objects with a table of owners.
type world struct {
	*viewtest.Shared
	nodes map[perigee.NodeID]*Service

	mu       sync.Mutex // guards the fields below
	objects  map[objectdb.Ref]*storedObject
	flags    map[perigee.NodeID]perigee.ObjectFlags
	attempts int
	moveErr  error
	busy     bool // all objects have pending timers
}

type storedObject struct {
	cell group.Key
	objectdb.Ownership
}

var twoRegions = []perigee.NodeID{"fra-1", "fra-2", "fra-3", "syd-1", "syd-2", "syd-3"}

// newWorld makes the first node the primary of the function chat.
func newWorld(ids ...perigee.NodeID) *world {
	w := &world{
		Shared:  viewtest.New(perigee.Manifest{Name: "chat", ObjectPlacement: perigee.ObjectsNearUsers, Objects: map[string]perigee.ObjectClass{"Room": {}}}),
		nodes:   map[perigee.NodeID]*Service{},
		objects: map[objectdb.Ref]*storedObject{},
		flags:   map[perigee.NodeID]perigee.ObjectFlags{},
	}
	w.AddNodes(feature.Level, ids...)
	w.Claim("chat", &perigee.Primary{Node: ids[0], Number: 1 << 44})
	for _, id := range ids {
		w.ChangePeer(id, func(p *perigee.Peer) { p.Revisions = map[perigee.RevisionID]perigee.Warmth{"": perigee.Warm} })
		w.nodes[id] = New(Config{
			Self: viewtest.Claims(id), View: w.View, Groups: w, Cells: w, Objects: w, Logger: slog.New(slog.DiscardHandler),
			Flags: func(*perigee.View, *perigee.Function) perigee.ObjectFlags {
				w.mu.Lock()
				defer w.mu.Unlock()
				return w.flags[id]
			},
			Publish: func(flags map[string]perigee.ObjectFlags) {
				if !maps.Equal(flags, w.View().Observed.Nodes[id].Objects) {
					w.ChangePeer(id, func(p *perigee.Peer) { p.Objects = flags })
				}
			},
		})
	}
	return w
}

// inWorld runs a test in fake time, with running nodes in twoRegions.
func inWorld(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(twoRegions...)
		for _, s := range w.nodes {
			go s.Run(t.Context())
		}
		test(t, w)
	})
}

func (w *world) deploy(edit func(*perigee.Manifest)) {
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		m := d.Functions["chat"].Live.Manifest
		edit(&m)
		d.Functions["chat"] = &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: m}}
	})
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) EnsureCell(_ context.Context, function string, anchor perigee.NodeID, _ objectid.Jurisdiction) (group.Key, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	cells := group.Cells(w.View(), function)
	if i := slices.IndexFunc(cells, func(c group.Cell) bool { return c.Anchor == anchor }); i >= 0 {
		return cells[i].Key, nil
	}
	w.AddCell(function, perigee.Cell{Number: uint16(len(cells)), Anchor: anchor})
	return group.Key{Function: function, Cell: uint16(len(cells))}, nil
}

func (w *world) Fallback(*perigee.View, *perigee.Function) *perigee.Manifest { return nil }

func (w *world) Owns(cell group.Key, ref objectdb.Ref) (objectdb.Ownership, error) {
	if o := w.find(ref); o.cell == cell {
		return o.Ownership, nil
	}
	return objectdb.Ownership{}, errors.New("elsewhere")
}

func (w *world) Stored(cell group.Key) iter.Seq[objectdb.Ref] {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Values(slices.DeleteFunc(slices.Collect(maps.Keys(w.objects)), func(ref objectdb.Ref) bool { return w.objects[ref].cell != cell }))
}

func (w *world) Move(_ context.Context, _ group.Key, ref objectdb.Ref, to uint16, p objectdb.Placement, ifBusy IfBusy) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.busy && ifBusy == Stay {
		return ErrBusy
	}
	w.attempts++
	if w.moveErr == nil {
		p.Time = time.Now().UnixMilli()
		w.objects[ref].cell.Cell, w.objects[ref].Placement = to, p
	}
	return w.moveErr
}

func room(name string, j objectid.Jurisdiction) objectdb.Ref {
	return objectdb.Ref{Function: "chat", Namespace: "Room", ID: objectdb.ID(objectid.FromName("Room", name, j))}
}

func (w *world) store(name string, on perigee.NodeID, o objectdb.Ownership) objectdb.Ref {
	ref := room(name, objectid.Anywhere)
	cell, _ := w.EnsureCell(context.Background(), ref.Function, on, objectid.Anywhere)
	o.Stored = true
	w.locked(func() { w.objects[ref] = &storedObject{cell, o} })
	return ref
}

func (w *world) find(ref objectdb.Ref) (o storedObject) {
	w.locked(func() { o = *w.objects[ref] })
	return o
}

func (w *world) moves() (n int) {
	w.locked(func() { n = w.attempts })
	return n
}

func (w *world) regionOf(ref objectdb.Ref) perigee.Region {
	return RegionOf(w.View(), w.find(ref).cell)
}

func (w *world) meter(ref objectdb.Ref) *Meter {
	cell := w.find(ref).cell
	return w.nodes[cell.LatestPrimary(w.View()).Node].Meter(cell, ref)
}

// call calls an object, which makes some queries at the primary and goes back to sleep.
func (w *world) call(ref objectdb.Ref, from perigee.Region, queries int) {
	m := w.meter(ref)
	defer m.Release()
	m.CountCall(from, "")
	for range queries {
		m.countStoreCall()
	}
}

func (w *world) expect(t *testing.T, ref objectdb.Ref, region perigee.Region, moves int) {
	t.Helper()
	if w.regionOf(ref) != region || w.moves() != moves {
		t.Fatalf("the object is in %s after %d moves (%s), want %s after %d", w.regionOf(ref), w.moves(), w.find(ref).Reason, region, moves)
	}
}

func repeat(duration, interval time.Duration, step func(i int)) {
	for i := range int(duration / interval) {
		step(i)
		time.Sleep(interval)
	}
}
