package usage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
)

// shopLedger is a ledger of 20 rows, with the usage that it must report. Only the function "shop" exists.
type shopLedger struct {
	*ledger
	now      time.Time
	want     map[time.Time]map[Key]Counts
	requests uint64
}

func newShopLedger(t *testing.T) *shopLedger {
	return &shopLedger{
		ledger: openLedger(t, t.TempDir(), simdisk.New(), day, Config{Rows: 20}),
		now:    day,
		want:   map[time.Time]map[Key]Counts{},
	}
}

func (l *shopLedger) use(k Key) {
	l.table.Add(k, &Counts{Requests: 1}, l.now)
	add(l.want, startOfHour(l.now), k, Counts{Requests: 1})
	l.requests++
}

func (l *shopLedger) reclaim() (int, error) {
	return l.hours.Reclaim(l.now, func(function string) bool { return function == "shop" })
}

func (l *shopLedger) check() {
	l.t.Helper()
	if got := l.counted(l.now); !reflect.DeepEqual(got, l.want) {
		l.t.Errorf("hourly usage is\n%v, want\n%v", got, l.want)
	}
	if got := total(l.table).Requests; got != l.requests {
		l.t.Errorf("the table has %d requests, want %d", got, l.requests)
	}
}

func previewKey(i int) Key { return Key{fmt.Sprint("shop-preview-", i), "1", "fra", "wdc", "acme"} }

func TestReclaimedTableNeverOverflows(t *testing.T) {
	for _, interval := range []time.Duration{2 * time.Hour, 10 * 24 * time.Hour} {
		l := newShopLedger(t)
		const rounds = 35
		for i := range rounds {
			l.now = l.now.Add(interval)
			if _, err := l.reclaim(); err != nil {
				t.Fatal(err)
			}
			l.use(Key{"shop", perigee.RevisionID(fmt.Sprint(i)), "fra", "wdc", "acme"})
			l.use(previewKey(i))
			l.use(previewKey(i * 3 / 4)) // this row may just have been merged
		}
		l.check()

		var shop uint64
		for _, r := range l.table.Rows() {
			if r.Function == "shop" {
				shop += r.Requests
			}
		}
		if shop != rounds {
			t.Errorf("the function that exists has %d requests, want %d", shop, rounds)
		}
	}
}

// failingFS fails after it has replaced the file of the current hour a number of times.
type failingFS struct {
	vfs.FS
	savesLeft int
}

func (f *failingFS) Rename(from, to string) error {
	if filepath.Base(to) == currentHourFile {
		if f.savesLeft == 0 {
			return errors.New("power failure")
		}
		f.savesLeft--
	}
	return f.FS.Rename(from, to)
}

func TestInterruptedReclaimChangesNoBill(t *testing.T) {
	const savesPerReclaim = 4
	for saves := range savesPerReclaim + 1 {
		l := newShopLedger(t)
		for i := range 15 {
			l.use(previewKey(i))
		}
		l.now = l.now.Add(2 * FoldAfter)
		l.hours.fs = &failingFS{l.disk, saves}
		if _, err := l.reclaim(); (err == nil) != (saves == savesPerReclaim) {
			t.Fatalf("after %d saves: %v", saves, err)
		}

		// The saved totals are right even without finishMerge.
		disk := l.disk.Crash(rand.New(rand.NewPCG(1, 2)))
		l.hours = &History{fs: disk, dir: "/hours", node: "fra-1", table: l.table}
		if err := l.hours.load(); err != nil {
			t.Fatal(err)
		}
		l.check()

		l.ledger = openLedger(t, l.dir, disk, l.now, Config{Rows: 20, KeepStale: true})
		l.use(previewKey(0))
		l.use(previewKey(1).keyAfterCompaction()) // the storage of a removed function
		l.check()
	}
}

func TestReclaimContinuesAfterTheTableCouldNotBeWritten(t *testing.T) {
	l := newShopLedger(t)
	for i := range 15 {
		l.use(previewKey(i).keyAfterCompaction())
	}
	l.now = l.now.Add(2 * FoldAfter)
	if err := os.Mkdir(filepath.Join(l.dir, "usage.fold.new"), 0o700); err != nil { // the failed attempt removes it
		t.Fatal(err)
	}

	for _, want := range []int{0, 15} {
		if merged, err := l.reclaim(); merged != want {
			t.Errorf("merged %d rows, want %d: %v", merged, want, err)
		}
		l.check()
	}
}

func TestRowThatIsUsedDuringAMergeStays(t *testing.T) {
	l, k := newShopLedger(t), previewKey(0)
	l.use(k)
	rows := l.table.Rows()
	l.use(k)
	if err := l.table.mergeIfUnchanged(rows, map[Key]Key{k: k.keyAfterCompaction()}); !errors.Is(err, errTableChanged) {
		t.Errorf("got %v, want %v", err, errTableChanged)
	}
	l.check()
}
