package kv_test

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
)

// cellWorld is the function chat on fake time, with cell 0 on wdc and cell 1 on syd.
type cellWorld struct {
	*storagetest.Cluster
	t       *testing.T
	states  map[perigee.NodeID]*storagetest.Node
	objects map[perigee.NodeID]*objectdb.Service
	onSend  atomic.Pointer[func(*http.Request) error]
}

func withCells(t *testing.T, test func(*cellWorld)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // goroutines may still wait for timers
		ids := []perigee.NodeID{"wdc", "syd", "fra"}
		m := perigee.Manifest{Name: "chat", Objects: map[string]perigee.ObjectClass{"Room": {}}, ObjectPlacement: perigee.ObjectsNearUsers}
		w := &cellWorld{Cluster: storagetest.New(t, m, ids...), t: t, states: map[perigee.NodeID]*storagetest.Node{}, objects: map[perigee.NodeID]*objectdb.Service{}}
		w.Delay = func(_, _ perigee.NodeID) time.Duration { return time.Millisecond }
		w.intercept(func(*http.Request) error { return nil })
		w.Send = func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
			if err := (*w.onSend.Load())(r); err != nil {
				return nil, err
			}
			return next.RoundTrip(r)
		}
		for _, id := range ids {
			w.states[id] = w.Start(id, func(groups *group.Service) func() {
				w.objects[id] = objectdb.New(objectdb.Config{Pages: pagedb.NewSet(pagedb.Config{Write: groups.Write}), Write: groups.Write, Logger: w.Logger})
				w.objects[id].Register(groups, w.View)
				return w.objects[id].Close
			})
			w.states[id].HoldWith(w.objects[id])
		}
		w.must(w.states["wdc"].Groups.Found(t.Context(), "chat"))
		w.AwaitMajority("chat")
		w.addCell("syd", objectid.Anywhere)
		test(w)
	})
}

func (w *cellWorld) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *cellWorld) intercept(f func(*http.Request) error) { w.onSend.Store(&f) }

// before calls f once, ahead of the next request with a path.
func (w *cellWorld) before(path string, f func()) {
	var done atomic.Bool
	w.intercept(func(r *http.Request) error {
		if r.URL.Path == path && !done.Swap(true) {
			f()
		}
		return nil
	})
	w.t.Cleanup(func() {
		if !done.Load() {
			w.t.Errorf("nothing has requested %s", path)
		}
	})
}

func (w *cellWorld) addCell(anchor perigee.NodeID, j objectid.Jurisdiction) {
	_, err := w.states[anchor].Groups.Cells().EnsureCell(w.t.Context(), "chat", anchor, j)
	w.must(err)
}

// atOwner repeats f on the node of a room until it succeeds. Rooms whose names begin with eu have that jurisdiction.
func (w *cellWorld) atOwner(name string, f func(context.Context, *objectdb.Service, *replica.Group, objectdb.Ref) error) {
	j := objectid.Anywhere
	if strings.HasPrefix(name, "eu") {
		j = objectid.EU
	}
	ctx, ref := w.t.Context(), objectdb.Ref{Function: "chat", Namespace: "Room", ID: objectid.FromName("Room", name, j)}
	poll.NoError(w.t, time.Minute, "the owner of "+name, func() error {
		at, err := w.objects["fra"].Locate(ctx, ref)
		if err != nil {
			return err
		}
		key := group.Key{Function: "chat", Cell: at.Cell}
		node := key.LatestPrimary(w.View()).Node
		return f(ctx, w.objects[node], w.states[node].Groups.CellReplica(w.View(), key), ref)
	})
}

func (w *cellWorld) put(name, value string) {
	w.atOwner(name, func(ctx context.Context, s *objectdb.Service, g *replica.Group, ref objectdb.Ref) error {
		o, err := s.Open(g, ref, objectdb.Options{Name: name})
		if err != nil {
			return err
		}
		defer o.Close()
		w.must(o.Put(ctx, objectdb.Pair{Key: "k", Value: value}))
		o.Commit()
		return o.WriteTicket().Wait(ctx)
	})
}

// move waits long enough for the source to delete its copy, unless it is held.
func (w *cellWorld) move(name string, to uint16) {
	w.atOwner(name, func(ctx context.Context, s *objectdb.Service, g *replica.Group, ref objectdb.Ref) error {
		return s.Move(ctx, g, ref, to, objectdb.Placement{}, nil)
	})
	time.Sleep(8 * time.Second)
}

// wantExport checks that an export has exactly the rooms in want, each with its value.
func (w *cellWorld) wantExport(node perigee.NodeID, jurisdictions []string, want map[string]string) {
	w.t.Helper()
	archive, err := w.states[node].ExportObjects(w.t.Context(), "chat", "Room", jurisdictions)
	w.must(err)
	defer archive.Close()
	for in := tar.NewReader(archive); ; {
		h, err := in.Next()
		if err == io.EOF {
			break
		}
		w.must(err)
		pages, err := io.ReadAll(in)
		w.must(err)
		name := h.PAXRecords["PERIGEE.name"]
		if value, ok := want[name]; !ok || !strings.Contains(string(pages), value) {
			w.t.Errorf("the room %q is unexpected, repeated or lacks %q", name, value)
		}
		delete(want, name)
	}
	if len(want) > 0 {
		w.t.Errorf("the export lacks %v", want)
	}
}

type cellDump struct {
	name  string
	parts [][]byte
}

func (w *cellWorld) dump(node perigee.NodeID, allowStale bool) (dumps []*cellDump, out kv.Dumped, err error) {
	out, err = w.states[node].DumpAll(w.t.Context(), "chat", allowStale, func(name string, part []byte) error {
		if len(dumps) == 0 || dumps[len(dumps)-1].name != name {
			dumps = append(dumps, &cellDump{name: name})
		}
		last := dumps[len(dumps)-1]
		last.parts = append(last.parts, part)
		return nil
	})
	return dumps, out, err
}

func (w *cellWorld) replace(d *cellDump) error {
	parts := d.parts
	_, err := w.states["wdc"].Replace(w.t.Context(), d.name, func() (part []byte, err error) {
		if len(parts) == 0 {
			return nil, io.EOF
		}
		part, parts = parts[0], parts[1:]
		return part, nil
	})
	return err
}

// crossBefore stores rooms that move after cell 0 was read, and before a request reads cell 1.
func (w *cellWorld) crossBefore(path string) (want map[string]string) {
	for _, name := range []string{"stays", "leaves", "returns", "moves-on"} {
		w.put(name, "first-value")
	}
	w.move("returns", 1)
	w.move("moves-on", 1)
	w.before(path, func() {
		w.move("returns", 0)
		w.move("leaves", 1)
		w.put("leaves", "second-value")
		w.addCell("fra", objectid.Anywhere)
		w.move("moves-on", 2)
	})
	return map[string]string{"stays": "first-value", "leaves": "second-value", "returns": "first-value", "moves-on": "first-value"}
}

func TestExportHasEachMovingObjectOnce(t *testing.T) {
	withCells(t, func(w *cellWorld) { w.wantExport("wdc", nil, w.crossBefore("/state/objects/chat@1")) })
}

func TestRestoreHasTheObjectsThatMovedDuringTheDump(t *testing.T) {
	withCells(t, func(w *cellWorld) {
		want := w.crossBefore("/state/snapshot/chat@1")
		dumps, out, err := w.dump("wdc", false)
		if err != nil || len(dumps) != 2 || !out.UsesCells {
			w.t.Fatalf("%d dumps, %+v, %v", len(dumps), out, err)
		}
		for _, name := range []string{"stays", "leaves", "returns", "moves-on", "later"} {
			w.put(name, "unwanted-value")
		}
		if w.replace(dumps[1]) == nil {
			w.t.Error("a cell was replaced without the others")
		}
		w.must(w.replace(dumps[0])) // an interrupted attempt
		if _, err := w.states["wdc"].ExportObjects(w.t.Context(), "chat", "Room", nil); err == nil {
			w.t.Error("half a restore was exported")
		}
		for _, d := range dumps {
			w.must(w.replace(d))
		}
		time.Sleep(time.Minute)
		w.wantExport("wdc", nil, want)
	})
}

func TestDumpIncludesCellThatIsCreatedBeforeItsFirstSnapshot(t *testing.T) {
	withCells(t, func(w *cellWorld) {
		w.before("/state/snapshot/chat", func() { w.addCell("fra", objectid.Anywhere) })
		if dumps, _, err := w.dump("syd", false); err != nil || len(dumps) != 3 || len(dumps[0].parts) != 2 {
			w.t.Errorf("%d dumps, %v", len(dumps), err)
		}
	})
}

// forgetfulHolder never renews a hold.
type forgetfulHolder struct{ kv.Holder }

func (forgetfulHolder) RenewHold(context.Context, group.Key, string, time.Duration) error {
	return errors.New("the link is down")
}

func TestSlowDumpFailsOnlyIfItsHoldHasLapsed(t *testing.T) {
	withCells(t, func(w *cellWorld) {
		w.put("room", "value")
		slowDump := func() error {
			w.move("room", 1)
			w.before("/state/snapshot/chat@1", func() {
				w.move("room", 0)
				time.Sleep(4 * time.Minute)
			})
			_, _, err := w.dump("wdc", false)
			return err
		}
		w.must(slowDump())
		w.states["wdc"].HoldWith(forgetfulHolder{w.objects["wdc"]})
		if slowDump() == nil {
			w.t.Error("a dump without the room has succeeded")
		}
	})
}

func TestDumpAndExportNameTheCellsThatTheyCannotRead(t *testing.T) {
	withCells(t, func(w *cellWorld) {
		w.addCell("fra", objectid.EU)
		w.put("room", "global-value")
		w.put("eu-room", "european-value")
		w.wantExport("fra", nil, map[string]string{"room": "global-value", "eu-room": "european-value"})
		w.wantExport("fra", []string{"eu"}, map[string]string{"eu-room": "european-value"})
		w.wantExport("wdc", []string{""}, map[string]string{"room": "global-value"})
		if _, err := w.states["wdc"].ExportObjects(w.t.Context(), "chat", "Room", nil); err == nil || !strings.Contains(err.Error(), "jurisdiction") {
			w.t.Errorf("an export outside the jurisdiction: %v", err)
		}
		w.intercept(func(r *http.Request) error {
			if r.URL.Path == "/state/snapshot/chat@1" {
				return errors.New("the link is down")
			}
			return nil
		})
		if dumps, out, err := w.dump("wdc", false); err != nil || len(dumps) != 1 || out.Omitted["chat@1"] == nil || out.Omitted["chat@1001"] == nil {
			w.t.Errorf("%d dumps, %+v, %v", len(dumps), out, err)
		}
		if dumps, out, err := w.dump("wdc", true); err != nil || len(dumps) != 2 || len(out.Stale) != 1 || len(out.Omitted) != 1 {
			w.t.Errorf("with stale copies: %d dumps, %+v, %v", len(dumps), out, err)
		}
	})
}

// retireCell waits until cell 1, which must be empty, has retired.
func (w *cellWorld) retireCell() {
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		m := d.Functions["chat"].Live.Manifest
		m.ObjectPlacement = "primary"
		d.Functions["chat"] = &perigee.Function{Name: "chat", Live: &perigee.Revision{Manifest: m}}
	})
	poll.Until(w.t, "the cell has retired", func() bool { return !group.HasCells(w.View(), "chat") })
}

func TestDumpsFromBeforeAndDuringARetirementCanBeRestored(t *testing.T) {
	withCells(t, func(w *cellWorld) {
		w.put("room", "first-value")
		w.move("room", 1)
		earlier, _, err := w.dump("wdc", false)
		w.must(err)
		w.move("room", 0)
		w.put("room", "second-value")
		w.before("/objectmove/chat@1/commit", w.retireCell)
		later, out, err := w.dump("wdc", false)
		if err != nil || len(later) != 1 || len(out.Omitted) > 0 {
			w.t.Fatalf("%d dumps, %+v, %v", len(later), out, err)
		}
		restore := func(dumps []*cellDump, want string) {
			for _, d := range dumps {
				w.must(w.replace(d))
			}
			time.Sleep(30 * time.Second)
			w.wantExport("wdc", nil, map[string]string{"room": want})
		}
		restore(earlier, "first-value")
		restore(later, "second-value")
	})
}

func TestExportOutlastsARetirement(t *testing.T) {
	withCells(t, func(w *cellWorld) {
		w.put("room", "value")
		w.before("/objectmove/chat@1/commit", w.retireCell)
		w.wantExport("wdc", nil, map[string]string{"room": "value"})
	})
}
