package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/backup"
)

type slowBucket struct{ backup.Bucket }

func (slowBucket) Get(_ context.Context, _ string, limit int) ([]byte, error) {
	time.Sleep(20 * time.Second)
	return make([]byte, limit), nil
}

func TestBackupDownloadShowsProgressUntilItIsDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := &meteredBucket{Bucket: slowBucket{}}
		download := func() {
			if data, err := bucket.Get(t.Context(), "part", 200); err != nil || len(data) != 200 {
				t.Fatalf("got %d bytes: %v", len(data), err)
			}
		}

		var log strings.Builder
		done := bucket.showProgress(display.NewProgress(&log))
		download()
		done()
		download()

		if want := "receiving the backup: 200 B, 10 B/s\n"; log.String() != want {
			t.Errorf("got %q, want %q", &log, want)
		}
	})
}
