package worker

import (
	"bytes"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

func TestKeptBundleIsCollectedOnlyAfterItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, err := bundle.OpenStore(vfs.OS{}, t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		r := &Replicator{cfg: Config{Store: store}, log: slog.New(slog.DiscardHandler), bundleRefCounts: map[perigee.Digest]int{}}
		collect := func() (wasRequested bool) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.sweepLocked(store, func(perigee.Digest) bool { return false })
			return r.needsBundleGC
		}

		archive := make([]byte, 4096)
		d := digest.Sum(archive)
		if r.KeepIfStored(d, time.Hour) {
			t.Fatal("a missing bundle is reported as stored")
		}
		if err := store.Put(t.Context(), d, int64(len(archive)), bytes.NewReader(archive)); err != nil {
			t.Fatal(err)
		}

		isStored := r.KeepIfStored(d, time.Second)
		if collect(); !isStored || !store.Has(d) {
			t.Fatal("the bundle was not kept")
		}

		time.Sleep(2 * time.Second)
		if wasRequested := collect(); !wasRequested || store.Has(d) {
			t.Errorf("after its time: collection requested %v, bundle stored %v", wasRequested, store.Has(d))
		}
	})
}
