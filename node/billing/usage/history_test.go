package usage

import (
	"bytes"
	"compress/gzip"
	"errors"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
)

// ledger is a node's table with its history, in a directory.
type ledger struct {
	t     testing.TB
	dir   string        // the table's directory
	disk  *simdisk.Disk // the history's disk
	table *Table
	hours *History
}

func openLedger(t testing.TB, dir string, disk *simdisk.Disk, now time.Time, cfg Config) *ledger {
	t.Helper()
	l := &ledger{t: t, dir: dir, disk: disk}
	cfg.Now = now
	l.table, _ = open(t, filepath.Join(dir, "usage"), cfg)
	var err error
	if l.hours, err = OpenHistory(disk, "/hours", "fra-1", l.table, now); err != nil {
		t.Fatal(err)
	}
	return l
}

// counted returns the history's usage for each hour.
func (l *ledger) counted(now time.Time) map[time.Time]map[Key]Counts {
	l.t.Helper()
	sums := Sums{ByHour: true}
	if _, err := l.hours.Own(&sums, now, time.Time{}, time.Time{}); err != nil {
		l.t.Fatal(err)
	}
	out := map[time.Time]map[Key]Counts{}
	for _, r := range sums.Rows() {
		add(out, r.Hour, r.Key, r.Counts)
	}
	return out
}

func add(to map[time.Time]map[Key]Counts, at time.Time, k Key, c Counts) {
	if to[at] == nil {
		to[at] = map[Key]Counts{}
	}
	sum := to[at][k]
	sum.Plus(&c)
	to[at][k] = sum
}

// Requests are counted at random times of a random month, between restarts, kills, upgrades and folds. Each must appear
// exactly once, in its own hour.
func TestHourlyUsageSurvivesRestartsAndUpgrades(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	rng := rand.New(rand.NewPCG(seed, 0))
	now := time.Date(2026, time.Month(1+rng.IntN(12)), 1, 0, 0, 0, 0, time.UTC)
	end := now.AddDate(0, 1, 0)
	l := openLedger(t, t.TempDir(), simdisk.New(), now, Config{Rows: 60})
	want := map[time.Time]map[Key]Counts{}
	for now.Before(end) {
		gap := time.Second
		if rng.IntN(8) == 0 {
			gap = 6 * time.Hour
		}
		now = now.Add(time.Duration(rng.ExpFloat64() * float64(gap)))
		switch n := rng.IntN(500); {
		case n < 480:
			c := Counts{Requests: 1, Fuel: rng.Uint64N(1e9), BytesOut: rng.Uint64N(1e5)}
			k := Key{"f" + strconv.Itoa(rng.IntN(5)), perigee.RevisionID(strconv.Itoa(now.Day() / 4)), "fra", "wdc", "shop"}
			l.table.Add(k, &c, now)
			add(want, startOfHour(now), k, c)
			if err := l.hours.Save(now); err != nil { // as a node does every ten seconds
				t.Fatal(err)
			}
		case n < 488: // stopped, killed, or without power
			if n%2 == 0 {
				l.table.Close()
			}
			l = openLedger(t, l.dir, l.disk.Crash(rng), now, Config{Rows: 60})
		case n < 494: // upgraded
			old := l
			old.table.Settle()
			l = openLedger(t, l.dir, l.disk, now, Config{Rows: 60, Shared: true})
			old.table.Close()
			l.table.Alone()
		default:
			if _, err := l.table.Fold(now.Add(FoldAfter - 4*24*time.Hour)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := l.hours.Save(now); err != nil {
		t.Fatal(err)
	}
	got := l.counted(now)
	for _, hour := range slices.SortedFunc(maps.Keys(want), time.Time.Compare) {
		if !maps.Equal(got[hour], want[hour]) {
			t.Fatalf("seed %d: in the hour of %v were counted\n%+v, want\n%+v", seed, hour, got[hour], want[hour])
		}
	}
	if len(got) != len(want) {
		t.Errorf("seed %d: %d hours, want %d", seed, len(got), len(want))
	}
}

// TestHourlyUsageFromOtherNodeIsStoredOnceAndRejectedIfCorrupt includes hours that are delivered twice or damaged.
func TestHourlyUsageFromOtherNodeIsStoredOnceAndRejectedIfCorrupt(t *testing.T) {
	l := openLedger(t, t.TempDir(), simdisk.New(), day, Config{})
	l.table.Add(keyA, &one, day)
	next := day.Add(time.Hour)
	if err := l.hours.Save(next); err != nil {
		t.Fatal(err)
	}
	names, err := l.hours.Names("fra-1", day, next)
	if err != nil || len(names) != 1 {
		t.Fatalf("names %q, %v", names, err)
	}
	b, err := l.hours.Read("fra-1", names[0])
	if err != nil {
		t.Fatal(err)
	}
	other, err := OpenHistory(simdisk.New(), "/hours", "wdc-1", l.table, next)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := other.Put("fra-1", names[0], b); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := other.Names("fra-1", time.Time{}, time.Time{}); !slices.Equal(got, names) || err != nil {
		t.Errorf("names %q, %v", got, err)
	}
	bad := slices.Clone(b)
	bad[len(bad)/2]++
	for what, err := range map[string]error{
		"changed bytes": other.Put("fra-1", names[0], bad),
		"another node":  other.Put("syd-1", names[0], b),
		"a path":        other.Put("fra-1", "../../"+names[0], b),
	} {
		if err == nil {
			t.Errorf("%s are taken", what)
		}
	}
	if err := other.deleteHoursBefore(next); err != nil {
		t.Fatal(err)
	}
	if got, _ := other.Names("fra-1", time.Time{}, time.Time{}); len(got) != 0 {
		t.Errorf("%q is kept for ever", got)
	}
}

// Counting must continue afterwards.
func TestCorruptCurrentHourFileLosesNoCompletedHours(t *testing.T) {
	l := openLedger(t, t.TempDir(), simdisk.New(), day, Config{})
	l.table.Add(keyA, &one, day)
	if err := l.hours.Save(day.Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	good, err := vfs.ReadFile(l.disk, "/hours/"+currentHourFile, maxCurrentHourBytes)
	if err != nil {
		t.Fatal(err)
	}
	var h *History
	for at := 10; at < len(good); at++ { // skip the gzip header, which has no relevant data
		bad := slices.Clone(good)
		bad[at] ^= 1 << (at % 8)
		if err := vfs.Replace(l.disk, "/hours/"+currentHourFile, bad); err != nil {
			t.Fatal(err)
		}
		if h, err = OpenHistory(l.disk, "/hours", "fra-1", l.table, day.Add(time.Hour)); err == nil {
			t.Errorf("nothing is said of byte %d", at)
		}
	}
	l.hours = h
	l.table.Add(keyA, &one, day.Add(time.Hour))
	got := l.counted(day.Add(time.Hour))
	if got[day][keyA].Requests != 1 || got[day.Add(time.Hour)][keyA].Requests != 1 {
		t.Errorf("counted %+v", got)
	}
}

// FuzzHour checks that no hour received from a peer can crash the process.
func FuzzHour(f *testing.F) {
	f.Add("fra-1,2026-11-22T12:00:00Z,2026-11-22T13:00:00Z\nfunction,revision,region,caller,account,requests,\nhello,a1,fra,wdc,shop,1,2\n")
	f.Fuzz(func(t *testing.T, text string) {
		var b bytes.Buffer
		z := gzip.NewWriter(&b)
		if _, err := z.Write([]byte(text)); err != nil || z.Close() != nil {
			t.Fatal(err)
		}
		if h, err := Unpack(hourFileName(day, b.Bytes()), b.Bytes()); err == nil {
			if again, err := Unpack(h.encode()); err != nil || !slices.Equal(again.Rows, h.Rows) {
				t.Errorf("%+v became %+v, %v", h, again, err)
			}
		}
	})
}

func BenchmarkAddByHour(b *testing.B) {
	for _, hours := range []bool{false, true, false, true} {
		b.Run(strconv.FormatBool(hours), func(b *testing.B) {
			u, _ := open(b, filepath.Join(b.TempDir(), "usage"), Config{})
			if hours {
				if _, err := OpenHistory(simdisk.New(), "/hours", "fra-1", u, day); err != nil {
					b.Fatal(err)
				}
			}
			for b.Loop() {
				u.Add(keyA, &one, day)
			}
		})
	}
}

// BenchmarkTurn measures how long the first request of an hour waits with a full table, and how long the next Save
// takes.
func BenchmarkTurn(b *testing.B) {
	u, _ := open(b, filepath.Join(b.TempDir(), "usage"), Config{})
	h, err := OpenHistory(vfs.OS{}, b.TempDir(), "fra-1", u, day)
	if err != nil {
		b.Fatal(err)
	}
	now, turns := day, time.Duration(0)
	for b.Loop() {
		for i := range DefaultRows {
			c := Counts{Requests: 1, Fuel: rand.Uint64N(1e9), Wall: rand.Uint64N(1e8), Guest: rand.Uint64N(1e8), PageMicros: rand.Uint64N(1e8), BytesOut: rand.Uint64N(1e5), Reset: 1}
			u.Add(Key{"function-" + strconv.Itoa(i%900), "a1b2c3d4e5f6", "fra", "caller-" + strconv.Itoa(i), "shop"}, &c, now)
		}
		now = now.Add(time.Hour)
		began := time.Now()
		u.Add(keyA, &one, now)
		turns += time.Since(began)
		if err := h.Save(now); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(turns.Microseconds())/float64(b.N), "µs/turn")
	names, _ := h.Names("fra-1", time.Time{}, time.Time{})
	bytes, err := h.Read("fra-1", names[len(names)-1])
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(len(bytes)), "B/hour")
}

// BenchmarkMonth adds up a month of 744 hours with 300 rows each.
func BenchmarkMonth(b *testing.B) {
	u, _ := open(b, filepath.Join(b.TempDir(), "usage"), Config{})
	h, err := OpenHistory(simdisk.New(), "/hours", "fra-1", u, day)
	if err != nil {
		b.Fatal(err)
	}
	now := day
	for range 744 {
		for i := range 300 {
			c := Counts{Requests: rand.Uint64N(1e4), Fuel: rand.Uint64N(1e12), Wall: rand.Uint64N(1e12), Guest: rand.Uint64N(1e12), PageMicros: rand.Uint64N(1e12), BytesOut: rand.Uint64N(1e9), Reset: 1}
			u.Add(Key{"function-" + strconv.Itoa(i%50), "a1b2c3d4e5f6", "fra", "caller-" + strconv.Itoa(i), "shop"}, &c, now)
		}
		now = now.Add(time.Hour)
		h.finalizeEndedHours(now) // the work of Save, without writing to a real disk
		for _, p := range h.currentHour.ClosedHours {
			if err := errors.Join(h.fs.MkdirAll("/hours/fra-1"), h.writeHourFile("fra-1", p.Name, p.Bytes)); err != nil {
				b.Fatal(err)
			}
		}
		h.currentHour.ClosedHours = nil
	}
	for b.Loop() {
		var sums Sums
		if _, err := h.Own(&sums, now, day, now); err != nil || len(sums.Rows()) != 300 {
			b.Fatal(len(sums.Rows()), err)
		}
	}
}

func TestOldHoursStayWhileTheClockIsNotTrusted(t *testing.T) {
	table, _ := open(t, t.TempDir()+"/usage", Config{Rows: 3, Now: day})
	h, err := OpenHistory(simdisk.New(), "/hours", "fra-1", table, day)
	if err != nil {
		t.Fatal(err)
	}
	table.Add(keyA, &one, day)
	for i, trusted := range []bool{false, true} {
		h.MayExpire = func() bool { return trusted }
		if err := h.Save(day.Add(2*Keep + time.Duration(i)*time.Hour)); err != nil {
			t.Fatal(err)
		}
		if names, err := h.Names("fra-1", time.Time{}, day.Add(Keep)); err != nil || (len(names) == 0) != trusted {
			t.Errorf("trusted %t: %v, %v", trusted, names, err)
		}
	}
}
