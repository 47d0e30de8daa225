package retention_test

import (
	"bytes"
	"io/fs"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/retention"
	"github.com/perigee-edge/perigee/storage/store"
)

const mib = 1 << 20

// world runs the storage of the function shop, whose primary is fra.
type world struct {
	*storagetest.Cluster
	t     *testing.T
	nodes map[perigee.NodeID]*retention.Service
	share int64
	rooms sync.Map // by node: an int64; there is no limit without one
	log   bytes.Buffer
}

// inWorld runs a test in fake time, in which a busy machine can neither cause an election nor make a step time out.
func inWorld(t *testing.T, ids []perigee.NodeID, test func(*testing.T, *world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // goroutines may still wait for timers
		test(t, newWorld(t, ids...))
	})
}

func newWorld(t *testing.T, ids ...perigee.NodeID) *world {
	w := &world{Cluster: storagetest.New(t, perigee.Manifest{Name: "shop"}, ids...), t: t, nodes: map[perigee.NodeID]*retention.Service{}}
	w.Delay = func(_, _ perigee.NodeID) time.Duration { return time.Millisecond }
	w.Configure = func(c *group.Config) {
		c.Room = func() int64 {
			room, _ := w.rooms.LoadOrStore(c.Self.ID, int64(math.MaxInt64))
			return room.(int64)
		}
	}
	w.deploy(perigee.Database{}, perigee.ObjectClass{})
	for _, id := range ids {
		w.Start(id, func(groups *group.Service) func() {
			w.nodes[id] = &retention.Service{
				Groups:  groups,
				View:    w.View,
				Control: func(to perigee.NodeID) http.RoundTripper { return link{id, w.nodes[to]} },
				Peer: func(r *http.Request) (perigee.NodeClaims, bool) {
					return perigee.NodeClaims{ID: perigee.NodeID(r.RemoteAddr)}, true
				},
				Share:  func() int64 { return w.share },
				Logger: slog.New(slog.NewTextHandler(&w.log, nil)),
			}
			objects := objectdb.New(objectdb.Config{Pages: pagedb.NewSet(pagedb.Config{Write: groups.Write}), Write: groups.Write})
			objects.Register(groups, w.View)
			return objects.Close
		})
	}
	w.must(w.nodes["fra"].Groups.Found(t.Context(), "shop"))
	return w
}

type link struct {
	from perigee.NodeID
	to   *retention.Service
}

func (l link) RoundTrip(r *http.Request) (*http.Response, error) {
	mux, out := http.NewServeMux(), httptest.NewRecorder()
	mux.Handle(retention.Route, l.to)
	r.RemoteAddr = string(l.from)
	mux.ServeHTTP(out, r)
	return out.Result(), nil
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) deploy(main perigee.Database, cart perigee.ObjectClass) {
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		m := perigee.Manifest{Name: "shop", SQL: map[string]perigee.Database{"main": main}, Objects: map[string]perigee.ObjectClass{"Cart": cart}}
		d.Functions = map[string]*perigee.Function{"shop": {Name: "shop", Live: &perigee.Revision{Manifest: m}}}
	})
}

func (w *world) primary() *replica.Group { return w.nodes["fra"].Groups.ReplicaOf(w.View(), "shop") }

func cart(number byte) string { return store.ObjectDatabase("Cart", store.ObjectID{number}) }

// create makes a database with slightly more than some MiB of history.
func (w *world) create(name string, historyMiB uint64) { w.createIn(w.primary, name, historyMiB) }

func (w *world) createIn(primary func() *replica.Group, name string, historyMiB uint64) {
	const pages = mib / 4 / store.PageSize
	var diff store.Diff
	for number := range uint32(pages) {
		diff = diff.Append(number, make([]byte, store.PageSize), bytes.Repeat([]byte{1}, store.PageSize))
	}
	for version := range 4*historyMiB + 1 {
		change := &store.PageChange{Base: version, Pages: pages, Diff: diff, Reset: version == 0 && store.IsObject(name)}
		c := &store.Command{ID: store.NewRequestID(time.Now()), Ops: []store.Op{{Kind: store.OpCommitPages, Bucket: name, Pages: change}}}
		poll.NoError(w.t, time.Minute, "a commit", func() error { _, err := primary().Propose(w.t.Context(), c); return err })
	}
}

func (w *world) history(name string) (size int64) {
	w.must(w.primary().View(func(tx *store.Tx) error { size = tx.Database(name).HistoryBytes; return nil }))
	return size
}

func (w *world) expectMiB(when, name string, want int64) {
	w.t.Helper()
	if got := w.history(name); got/mib != want {
		w.t.Fatalf("%s: %.12s has %d bytes of history, want %d MiB", when, name, got, want)
	}
}

func (w *world) free(id perigee.NodeID, need, want int64) {
	w.t.Helper()
	w.must(w.nodes[id].Reclaim(w.t.Context()))
	w.must(w.nodes[id].Free(w.t.Context(), need, want))
}

func (w *world) fileBytes() (size int64) {
	w.must(filepath.Walk(w.Dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			size += info.Size()
		}
		return nil
	}))
	return size
}

func TestLargestHistoryGivesWayOnlyIfThatEndsTheShortage(t *testing.T) {
	inWorld(t, []perigee.NodeID{"fra"}, func(t *testing.T, w *world) {
		w.create("main", 4)
		w.create(cart(1), 8)
		w.create(cart(2), 2)

		w.free("fra", 12*mib, 20*mib)
		w.expectMiB("after a hopeless shortage", cart(1), 8)

		before := w.fileBytes()
		w.free("fra", mib, 4*mib)
		w.expectMiB("after a small shortage", cart(1), 4)
		w.expectMiB("after a small shortage", cart(2), 2)
		w.expectMiB("after a small shortage", "main", 4)
		if freed := before - w.fileBytes(); freed < 2*mib {
			t.Errorf("the files shrank by only %d bytes", freed)
		}

		w.deploy(perigee.Database{HistorySize: perigee.GiB}, perigee.ObjectClass{})
		w.free("fra", mib, 20*mib)
		w.expectMiB("after a large shortage", cart(1), 1)
		w.expectMiB("after a large shortage", cart(2), 1)
		w.expectMiB("with an explicit limit", "main", 4)

		s, later := w.nodes["fra"], time.Now().Add(2*store.TrimMemory)
		if losses := s.Losses(time.Now()); len(losses) != 1 || losses[0].Function != "shop" || !strings.Contains(losses[0].Store, "the class Cart of shop") || len(s.Losses(later)) > 0 {
			t.Errorf("losses = %q, and later %q", losses, s.Losses(later))
		}
	})
}

func TestOnlyHistoryBeyondItsShareGivesWay(t *testing.T) {
	inWorld(t, []perigee.NodeID{"fra"}, func(t *testing.T, w *world) {
		w.create("main", 8)

		w.share = 8 * mib
		w.free("fra", mib, 20*mib)
		w.expectMiB("within the share", "main", 8)
		if w.log.Len() > 0 {
			t.Errorf("nothing was deleted, but the log says %s", &w.log)
		}

		w.share = 4*mib + mib/2
		w.free("fra", mib, 20*mib)
		w.expectMiB("beyond the share", "main", 5) // with the MiB that each database keeps

		reach := w.nodes["fra"].Losses(time.Now())[0].Reach.Format(time.RFC3339)
		if text := w.log.String(); strings.Count(text, "\n") != 1 || !strings.Contains(text, `store="the database main of shop" reach=`+reach) {
			t.Errorf("the log says %q, want one line with the store and its reach %s", text, reach)
		}
	})
}

func TestHistoryThatOtherNodesLeadCountsTowardsTheShare(t *testing.T) {
	inWorld(t, []perigee.NodeID{"fra", "ams", "lon"}, func(t *testing.T, w *world) {
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
			shop := d.Functions["shop"]
			m := shop.Live.Manifest
			m.Name = "blog"
			d.Functions = map[string]*perigee.Function{"shop": shop, "blog": {Name: "blog", Live: &perigee.Revision{Manifest: m}}}
		})
		w.must(w.nodes["ams"].Groups.Found(t.Context(), "blog"))
		w.AwaitMajority("shop")
		w.AwaitMajority("blog")

		w.create("main", 3)
		w.createIn(func() *replica.Group { return w.nodes["ams"].Groups.ReplicaOf(w.View(), "blog") }, "main", 4)
		time.Sleep(time.Second) // fra applies the last commit

		w.share = 6 * mib
		w.free("fra", mib, 20*mib)
		w.expectMiB("while both fit into the share", "main", 3)

		w.share = 3 * mib
		w.free("fra", mib, 20*mib)
		w.expectMiB("when they exceed it together", "main", 1)
	})
}

func TestPrimaryKeepsHistoryWhileAMajorityHasRoom(t *testing.T) {
	inWorld(t, []perigee.NodeID{"fra", "ams", "lon"}, func(t *testing.T, w *world) {
		w.AwaitMajority("shop")
		w.create("main", 3)
		w.AwaitMajority("shop")

		w.rooms.Store(perigee.NodeID("fra"), int64(5*mib))
		w.free("fra", mib, 20*mib)
		w.expectMiB("while the others have room", "main", 3)

		w.rooms.Store(perigee.NodeID("ams"), int64(6*mib))
		w.free("fra", mib, 20*mib)
		w.expectMiB("while another disk is as short", "main", 1)
	})
}

func TestPrimaryTrimsOnlyForAVoterThatItNeeds(t *testing.T) {
	inWorld(t, []perigee.NodeID{"fra", "ams", "lon"}, func(t *testing.T, w *world) {
		w.AwaitMajority("shop")
		w.create("main", 3)

		w.free("ams", mib, 20*mib)
		_, err := group.RequestFromPeer(t.Context(), link{"ams", w.nodes["fra"]}, http.MethodPost, "/state/trim/shop?store=main&keep=0", http.NoBody)
		if err == nil {
			t.Error("the primary accepted the request of a voter that it can do without")
		}
		w.expectMiB("while the others have room", "main", 3)

		// Disks of one size fill at the same moment.
		for _, id := range []perigee.NodeID{"ams", "lon"} {
			w.ChangePeer(id, func(p *perigee.Peer) { p.Full = true })
		}
		poll.Until(t, "the primary knows of the full disks", func() bool { return w.nodes["fra"].Groups.CheckSpace(w.primary().Status()) != nil })
		poll.Until(t, "the history is trimmed", func() bool {
			return w.nodes["ams"].Free(t.Context(), mib, 20*mib) == nil && w.history("main")/mib == 1
		})
	})
}

func TestClassStaysWithinItsTotalLimit(t *testing.T) {
	inWorld(t, []perigee.NodeID{"fra"}, func(t *testing.T, w *world) {
		w.create(cart(1), 6)
		w.create(cart(2), 3)
		w.create(cart(3), 1)

		w.deploy(perigee.Database{}, perigee.ObjectClass{HistorySize: 7 * mib})
		poll.Until(t, "the limit is stored and holds", func() bool {
			summary, err := w.primary().Summary()
			return err == nil && summary.Namespaces[0].HistoryBytes <= 7*mib && summary.Namespaces[0].History.Size == 7*mib
		})
		w.expectMiB("within the limit", cart(1), 2)
		w.expectMiB("within the limit", cart(3), 1)
		if losses := w.nodes["fra"].Losses(time.Now()); len(losses) > 0 {
			t.Errorf("a limit is reported as a disk problem: %q", losses)
		}
	})
}

func TestUnlimitedHistoryOfAnEarlyRevisionStillGivesWayOnAShortDisk(t *testing.T) {
	inWorld(t, []perigee.NodeID{"fra"}, func(t *testing.T, w *world) {
		w.create(cart(1), 6)
		migrated := record.Migrate(perigee.Manifest{Compatibility: "0.7", Objects: map[string]perigee.ObjectClass{"Cart": {}}})
		w.deploy(perigee.Database{}, migrated.Objects["Cart"])
		time.Sleep(time.Minute)
		w.expectMiB("after the upgrade", cart(1), 6)

		w.free("fra", mib, 20*mib)
		w.expectMiB("after a shortage", cart(1), 1)
	})
}
