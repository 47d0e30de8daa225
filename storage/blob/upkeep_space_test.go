package blob_test

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestShortDiskSweepsEarlyOnlyForANoticeableGain(t *testing.T) {
	c := storagetest.New(t, perigee.Manifest{Name: "shop", Blobs: map[string]perigee.BlobStore{"files": {}}}, "fra")
	c.Configure = func(cfg *group.Config) {
		cfg.Spare = func() error { return errors.New("almost full") }
		cfg.Room = func() int64 { return 100 << 20 }
	}
	var s *blob.Service
	c.Start("fra", func(groups *group.Service) func() {
		s = blob.New(blob.Config{Groups: groups, View: c.View, Logger: c.Logger})
		return nil
	})

	for garbage, sweeps := range map[int64]int{1 << 20: 0, 50 << 20: 1} {
		stores := []*store.BlobStore{{Name: "files", Garbage: garbage}}
		if ops := blob.StoreChanges(s, c.View(), "shop", stores, time.Now()); len(ops) != sweeps {
			t.Errorf("%d replaced bytes cause the operations %+v", garbage, ops)
		}
	}
}

// newShortWorld returns two nodes whose disks are almost full. It needs fake time.
func newShortWorld(t *testing.T, room int64) *world {
	t.Cleanup(func() { time.Sleep(2 * time.Minute) }) // goroutines may still wait for timers
	m := perigee.Manifest{Name: "shop", Blobs: map[string]perigee.BlobStore{"files": {}}}
	w := &world{Cluster: storagetest.New(t, m, "fra", "ams"), t: t, function: m.Name}
	w.Delay = func(_, _ perigee.NodeID) time.Duration { return time.Millisecond }
	w.Configure = func(cfg *group.Config) {
		cfg.Spare = func() error { return errors.New("almost full") }
		cfg.Room = func() int64 { return room }
	}

	w.start("fra")
	w.start("ams")
	w.must(w.node("fra").state.Groups.Found(t.Context(), m.Name))
	time.Sleep(5 * time.Second)
	return w
}

func TestDownloadOfReplacedObjectFinishesOnAShortDisk(t *testing.T) {
	for name, c := range map[string]struct {
		node     perigee.NodeID
		room     int64
		finishes bool
	}{
		"on the primary":         {"fra", 10 * chunk, true},
		"on another node":        {"ams", 10 * chunk, true},
		"unless writes are next": {"ams", 2 * chunk, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newShortWorld(t, c.room)
				g, old := guest{t, w, c.node}, noise(1, 3*chunk)
				g.want("PUT", "/a", old, 200, "")
				replaced := g.send("GET", "/a", nil)
				defer replaced.Body.Close()
				g.want("PUT", "/a", noise(2, 3*chunk), 200, "")
				current := g.send("GET", "/a", nil)
				defer current.Body.Close()

				time.Sleep(10 * time.Second)
				got, err := io.ReadAll(replaced.Body)
				if (err == nil) != c.finishes || (string(got) == old) != c.finishes {
					t.Errorf("the download has %d bytes and the error %v", len(got), err)
				}

				time.Sleep(10 * time.Second)
				if garbage := w.counters().Garbage; garbage != 0 {
					t.Errorf("%d replaced bytes outlast their download", garbage)
				}
			})
		})
	}
}
