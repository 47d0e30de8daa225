package upload_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/node/backup/backuptest"
	"github.com/perigee-edge/perigee/node/backup/upload"
	"github.com/perigee-edge/perigee/storage/store"
)

// checkedStatus is one poll of `backup status --wait` in a world with the node fra.
func (w *world) checkedStatus(since time.Time) admin.BackupDestination {
	n := w.nodes["fra"]
	return n.Status(map[perigee.NodeID]upload.Report{"fra": n.ReportSince(since)}).Destinations[0]
}

func (w *world) awaitChecked() (d admin.BackupDestination) {
	w.t.Helper()
	since := time.Now()
	poll.NoError(w.t, patience, "a checked backup", func() error {
		waited := time.Since(since)
		if d = w.checkedStatus(since); !d.IsSaved(waited) {
			return fmt.Errorf("%+v", d)
		}
		return nil
	})
	return d
}

// wantRestored makes one attempt to restore the records, the code and some keys.
func (w *world) wantRestored(at time.Time, keys ...string) {
	w.t.Helper()
	ctx := w.t.Context()
	r, err := backup.Open(ctx, w.bucket, backup.Options{Key: w.keys.Operator, At: at})
	w.must(err)
	file, _, err := r.File(ctx, digest.Sum([]byte(code)))
	w.must(err)
	file.Close()
	db, _, err := r.Group(ctx, function, filepath.Join(w.t.TempDir(), "db"))
	w.must(err)
	defer db.Close()
	w.must(db.View(func(tx *store.Tx) error {
		for _, key := range keys {
			if b := tx.Bucket("kv"); b == nil || len(tx.History(b, key)) == 0 {
				return fmt.Errorf("the restore lacks the key %s", key)
			}
		}
		return nil
	}))
}

func runDamageTrial(t *testing.T, seed uint64) {
	random, b := rand.New(rand.NewPCG(seed, 0)), backuptest.NewBucket()
	b.Unconditional = seed%2 == 1
	w := newWorld(t, b, backuptest.NewCluster(t), "fra")
	var written []string
	write := func(n int) {
		for range n {
			written = append(written, strconv.Itoa(len(written)))
			w.put(written[len(written)-1], []byte("value"))
		}
	}
	w.enable(time.Hour)
	for range 2 {
		write(1 + random.IntN(4))
		w.awaitStatus("a current backup", isCurrent)
		restart := random.IntN(3) == 0
		if restart {
			w.stop("fra")
		}
		keys := b.Keys([]string{"", "", "groups/", function + "/log/"}[random.IntN(4)])
		random.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
		kind := backuptest.Damages[random.IntN(len(backuptest.Damages))]
		for _, key := range keys[:min(len(keys), []int{1, 1, 3, len(keys)}[random.IntN(4)])] {
			t.Log(key, "is", kind)
			b.Damage(key, kind)
		}
		if restart {
			w.start("fra")
		}
		write(random.IntN(3))
		d := w.awaitChecked()
		w.wantRestored(time.Time{}, written...)
		w.wantRestored(d.Functions[0].RestorableFrom)
	}
}

// runDamageTrials returns the number of failures.
func runDamageTrials(t *testing.T, trials uint64) int64 {
	first, err := strconv.ParseUint(cmp.Or(os.Getenv("SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	var failed atomic.Int64
	t.Run("seed", func(t *testing.T) {
		for seed := first; seed < first+trials; seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				t.Parallel()
				defer func() {
					if t.Failed() {
						failed.Add(1)
					}
				}()
				runDamageTrial(t, seed)
			})
		}
	})
	return failed.Load()
}

func TestWaitEndsOnlyWhenDamageIsRepaired(t *testing.T) { runDamageTrials(t, 8) }

func TestMeasuresHowOftenStatusMissesDamage(t *testing.T) {
	need.Benchmark(t)
	const trials = 200
	fmt.Printf("FIGURE backup_missed_damage %d\nFIGURE backup_missed_damage_trials %d\n", runDamageTrials(t, trials), trials)
}

func TestDamageIsReportedUntilItIsRepaired(t *testing.T) {
	w, b := newSavedWorld(t, time.Hour, "fra")
	before := w.awaitChecked().Functions[0].RestorableFrom
	b.copiesDown.Store(true)
	lost := b.Keys(function + "/copies/")[0]
	b.Damage(lost, "archived")
	since := time.Now()
	poll.Within(t, patience, "the damage to be named", func() bool {
		d := w.checkedStatus(since)
		if !w.nodes["fra"].ReportSince(since)["vault"].Groups[function].Checking || d.IsSaved(time.Hour) {
			t.Fatalf("the status is %+v", d)
		}
		return !d.Complete && strings.Contains(d.Error, lost)
	})
	b.copiesDown.Store(false)
	if from := w.awaitChecked().Functions[0].RestorableFrom; before.IsZero() || !from.After(before) {
		t.Errorf("the restorable period began at %v, and now begins at %v", before, from)
	}
	w.wantRestored(time.Time{}, "first")
}

func TestIntervalDelaysUploadsUnlessSomeoneWaits(t *testing.T) {
	w, _ := newSavedWorld(t, time.Hour, "fra")
	settings := *w.settings.Load()
	settings.Interval, settings.Since = time.Hour, time.Unix(2, 0)
	w.settings.Store(&settings)
	w.Change(func(*perigee.Desired, *perigee.Observed) {})
	w.awaitChecked()
	before := w.head().Number
	for range 8 {
		w.put("second", nil)
		time.Sleep(interval)
	}
	if n := w.head().Number - before; n > 2 { // the wait above may still have an effect
		t.Errorf("%d segments were uploaded within the interval", n)
	}
	w.put("last", nil)
	w.awaitChecked()
	w.wantRestored(time.Time{}, "last")
}
