package upload_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
)

// takeImage copies the disk of fra, and returns a function that starts the stopped node from that copy.
func (w *world) takeImage() (boot func()) {
	disk, image, records, claims := filepath.Join(w.Dir, "fra"), w.t.TempDir(), w.records.Load(), w.View().Desired.Primaries[function]
	w.stop("fra")
	w.must(os.CopyFS(image, os.DirFS(disk)))
	w.start("fra")
	return func() {
		w.must(errors.Join(os.RemoveAll(disk), os.CopyFS(disk, os.DirFS(image))))
		w.records.Store(records)
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Primaries[function] = claims })
		w.start("fra")
	}
}

func (w *world) addRecord(raw []byte) {
	w.records.Store(new(append(slices.Clone(*w.records.Load()), raw)))
	w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Digest[0]++ })
}

func (w *world) awaitForks(n int) []admin.BackupFork {
	w.t.Helper()
	return w.awaitStatus("the forks", func(d admin.BackupDestination) bool { return len(d.Forks) == n && isCurrent(d) }).Destinations[0].Forks
}

// resolve chooses this world's data, and waits until a restore gives it without a question.
func (w *world) resolve(highest int) {
	w.t.Helper()
	settings := *w.settings.Load()
	settings.Since, settings.Resolves, w.history = time.Now(), highest, 0
	w.settings.Store(&settings)
	w.Change(func(*perigee.Desired, *perigee.Observed) {})
	w.awaitForks(0)
	w.awaitSaved()
}

func TestOldDiskBacksUpToSeparateHistoryUntilTheChoice(t *testing.T) {
	w, _ := newSavedWorld(t, time.Hour, "fra")
	boot := w.takeImage()
	w.put("late", nil)
	w.addRecord(w.keys.Sign(&record.Revoke{Node: "syd-1"}))
	w.awaitSaved()
	w.stop("fra")
	late, err := w.restore(time.Time{})
	w.must(err)
	boot()
	w.put("on the old disk", nil)
	for _, f := range w.awaitForks(2) {
		if f.History != 2 || f.Node != "fra" || f.OtherEnd.IsZero() {
			t.Errorf("got the fork %+v", f)
		}
	}
	w.stop("fra")
	w.start("fra")
	w.put("after a restart", nil)
	w.history = 2
	w.awaitSaved()
	w.awaitForks(2)

	checkBothRemain := func(at time.Time) {
		t.Helper()
		w.history = 0
		if _, err := w.restore(at); err == nil || !strings.Contains(err.Error(), "choose one with --history") {
			t.Errorf("without a choice: %v", err)
		}
		w.history = 1
		if got, err := w.restore(at); got != late || err != nil {
			t.Errorf("the first history has changed: %v", err)
		}
	}
	during := time.Now()
	checkBothRemain(time.Time{})
	time.Sleep(time.Millisecond) // the precision of a segment's time
	w.resolve(2)
	checkBothRemain(during)
	_, err = w.restore(time.Time{})
	advice := regexp.MustCompile(`--history 1 --at (\S+);`).FindStringSubmatch(fmt.Sprint(err))
	if advice == nil {
		t.Fatalf("history 1 without a time, after the choice: %v", err)
	}
	advised, err := time.Parse(time.RFC3339Nano, advice[1])
	w.must(err)
	checkBothRemain(advised)

	w.stop("fra")
	boot()
	if f := w.awaitForks(1)[0]; f.History != 3 {
		t.Errorf("after the choice, the same disk got the fork %+v", f)
	}
}

func TestRecordsFromPeersEndForkWithoutChoice(t *testing.T) {
	w, b := newSavedWorld(t, time.Hour, "fra")
	early, late := w.records.Load(), w.keys.Sign(&record.Revoke{Node: "syd-1"})
	w.addRecord(late)
	w.awaitSaved()
	w.stop("fra")
	w.records.Store(early)
	w.start("fra")
	w.awaitForks(1)
	w.addRecord(w.keys.Sign(&record.Revoke{Node: "syd-2"})) // a new change does not make up for the missing one
	w.awaitForks(1)
	w.addRecord(late)
	w.awaitForks(0)
	w.awaitSaved()
	if left := b.Keys("/histories/"); len(left) > 0 {
		t.Errorf("%q are left", left)
	}
}

func TestReturningClusterReportsItsSuccessor(t *testing.T) {
	old, b := newSavedWorld(t, time.Hour, "fra")
	old.stop("fra")
	next := newWorld(t, b, old.keys.Restored(old.keys.Operator), "ams")
	next.enable(time.Hour)
	next.awaitSaved()
	next.stop("ams")
	old.start("fra")
	if f := old.awaitForks(1)[0]; f.Epoch != 2 {
		t.Errorf("got the fork %+v", f)
	}
	old.resolve(1)
	if r, err := backup.Open(t.Context(), b, backup.Options{Key: old.keys.Operator}); err != nil || r.Cluster.Epoch != 1 {
		t.Errorf("a restore does not follow the choice: %v", err)
	}
}
