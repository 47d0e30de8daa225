package blob_test

import (
	"errors"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/blob"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/store"
	"github.com/perigee-edge/perigee/internal/test/storagetest"
	"github.com/perigee-edge/perigee/state"
)

func TestShortDiskEndsDownloadsOnlyForANoticeableGain(t *testing.T) {
	c := storagetest.New(t, perigee.Manifest{Name: "shop", Blobs: map[string]perigee.BlobStore{"files": {}}}, "fra")
	c.Configure = func(cfg *state.Config) {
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
