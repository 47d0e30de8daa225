package upload_test

import (
	"context"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup/upload"
)

// newWaitingWorld returns a world in which the key "last" waits for an interval of an hour.
func newWaitingWorld(t *testing.T) (*world, *flakyBucket) {
	w, b := newSavedWorld(t, time.Hour, "fra")
	settings := *w.settings.Load()
	settings.Interval, settings.Since = time.Hour, time.Unix(2, 0)
	w.settings.Store(&settings)
	w.Change(func(*perigee.Desired, *perigee.Observed) {})
	w.awaitChecked()
	poll.Within(t, patience, "a write that waits", func() bool {
		w.put("earlier", nil)
		time.Sleep(3 * interval)
		return w.checkedStatus(time.Time{}).Lag > 0
	})
	w.put("last", nil)
	return w, b
}

func (w *world) BackupStatus(context.Context) (admin.BackupStatus, error) {
	return admin.BackupStatus{Destinations: []admin.BackupDestination{w.checkedStatus(time.Time{})}}, nil
}

func (w *world) CheckedBackupStatus(_ context.Context, waited time.Duration) (admin.BackupStatus, error) {
	return admin.BackupStatus{Destinations: []admin.BackupDestination{w.checkedStatus(time.Now().Add(-waited))}}, nil
}

func TestDeployEndsTheInterval(t *testing.T) {
	w, _ := newWaitingWorld(t)
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
		rev := *d.Functions[function].Live
		rev.ID = "next"
		d.Functions[function] = &perigee.Function{Name: function, Live: &rev}
	})
	w.awaitStatus("a current backup", isCurrent)
	w.wantRestored(time.Time{}, "last")
}

func TestDisablingEndsTheInterval(t *testing.T) {
	w, _ := newWaitingWorld(t)
	settings, began := *w.settings.Load(), time.Now()
	settings.Off = true
	w.settings.Store(&settings)
	w.Change(func(*perigee.Desired, *perigee.Observed) {})
	poll.Within(t, patience, "the uploads to stop", func() bool { return len(w.nodes["fra"].Report()) == 0 })
	if time.Since(began) < 3*time.Second { // otherwise the node may have given up
		w.wantRestored(time.Time{}, "last")
	}
}

func TestSaveRecentEndsTheIntervalOrFails(t *testing.T) {
	w, b := newWaitingWorld(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	w.must(upload.SaveRecent(ctx, w, function))
	w.wantRestored(time.Time{}, "last")
	b.down.Store(true)
	w.put("during the outage", nil)
	w.must(upload.SaveRecent(ctx, w, "other"))
	if upload.SaveRecent(ctx, w, function) == nil {
		t.Error("a write that was not uploaded counts as saved")
	}
}
