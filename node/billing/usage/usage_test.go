package usage

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

const childEnv = "PERIGEE_USAGE_CHILD"

// TestMain lets this program be the one that is killed in TestUsageCountsSurviveKillingTheProcess.
func TestMain(m *testing.M) {
	if path := os.Getenv(childEnv); path != "" {
		addForEver(path)
	}
	os.Exit(m.Run())
}

var (
	day  = time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	keyA = Key{"hello", "a1b2c3d4e5f6", "fra", "wdc", "shop"}
	one  = Counts{
		Requests: 1, Errors: 2, Cut: 3, Fuel: 4, Wall: 5, Guest: 6, PageMicros: 7, PeakPages: 8,
		BytesIn: 9, BytesOut: 10, Fresh: 11, Image: 12, Reset: 13, Cold: 14, Stored: 15,
	}
)

func open(t testing.TB, path string, cfg Config) (*Table, Opened) {
	t.Helper()
	u, report, err := Open(path, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { u.Close() })
	return u, report
}

func find(t testing.TB, u *Table, k Key) Row {
	t.Helper()
	for _, r := range u.Rows() {
		if r.Key == k {
			return r
		}
	}
	t.Fatalf("no row %+v in %+v", k, u.Rows())
	return Row{}
}

func total(u *Table) (c Counts) {
	for _, r := range u.Rows() {
		c.Plus(&r.Counts)
	}
	return c
}

func TestUsageCountsSurviveReopeningTheFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "usage")
	u, _ := open(t, path, Config{Now: day})
	if rows := u.Rows(); len(rows) != 0 {
		t.Errorf("a new table has %+v", rows)
	}
	u.Add(keyA, &one, day)
	u.Add(keyA, &Counts{Requests: 1, PeakPages: 3}, day.Add(time.Hour))
	u.Add(Key{"hello", "a1b2c3d4e5f6", "fra", "fn:shop", ""}, &one, day)
	check := func(when string, u *Table) {
		t.Helper()
		want := one
		want.Requests = 2
		if got := find(t, u, keyA); got.Counts != want || !got.First.Equal(day) || !got.Last.Equal(day.Add(time.Hour)) || got.Other {
			t.Errorf("%s: got %+v, want %+v", when, got, want)
		}
		if n := len(u.Rows()); n != 2 || !u.Began().Equal(day) {
			t.Errorf("%s: %d rows since %v", when, n, u.Began())
		}
	}
	check("at once", u)
	if err := u.Close(); err != nil {
		t.Fatal(err)
	}
	u.Add(keyA, &one, day) // a request that ends late
	if err := u.Close(); err != nil {
		t.Errorf("second Close: %v", err)
	}
	again, report := open(t, path, Config{Now: day})
	check("after a restart", again)
	if report != (Opened{}) {
		t.Errorf("opening it reports %+v", report)
	}
}

// TestConcurrentAddsLoseNothing is also meant for the race detector.
func TestConcurrentAddsLoseNothing(t *testing.T) {
	u, _ := open(t, filepath.Join(t.TempDir(), "usage"), Config{Rows: 20})
	const workers, each = 8, 2000
	var all sync.WaitGroup
	for w := range workers {
		all.Go(func() {
			for i := range each {
				u.Add(Key{Function: "f" + strconv.Itoa((w+i)%30)}, &Counts{Requests: 1, Fuel: 7, PeakPages: uint64(w)}, day)
				if i%500 == 0 {
					if err := u.Sync(); err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
	all.Wait()
	if got, want := total(u), (Counts{Requests: workers * each, Fuel: 7 * workers * each, PeakPages: workers - 1}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestUsageBeyondTableCapacityIsCountedInOneOverflowRow(t *testing.T) {
	path := filepath.Join(t.TempDir(), "usage")
	u, _ := open(t, path, Config{Rows: 3})
	for i := range 10 {
		u.Add(Key{Function: "f" + strconv.Itoa(i)}, &Counts{Requests: 1}, day)
	}
	u.Add(Key{Function: strings.Repeat("f", 300)}, &Counts{Requests: 1}, day)
	for range 2 {
		rest := find(t, u, Key{})
		if len(u.Rows()) != 4 || !rest.Other || rest.Requests != 8 {
			t.Errorf("got %+v", u.Rows())
		}
		u.Close()
		u, _ = open(t, path, Config{Rows: 3, Now: day})
	}
}

func TestMergingUsageOfOldRevisionsKeepsTotals(t *testing.T) {
	path := filepath.Join(t.TempDir(), "usage")
	u, _ := open(t, path, Config{Rows: 12, Now: day})
	for i := range 4 {
		u.Add(Key{"hello", perigee.RevisionID(fmt.Sprint(i)), "fra", "wdc", ""}, &one, day)
	}
	u.Add(Key{"hello", "9", "fra", "wdc", ""}, &one, day.Add(FoldAfter))
	sum := total(u)
	u.Close()
	later := day.Add(FoldAfter + time.Hour)
	u, report := open(t, path, Config{Rows: 12, Now: later})
	if report.Folded != 0 || len(u.Rows()) != 5 {
		t.Errorf("not crowded: %+v, %d rows", report, len(u.Rows()))
	}
	u.Add(Key{"hello", "10", "fra", "wdc", ""}, &one, later)
	sum.Plus(&one)
	u.Close()
	u, report = open(t, path, Config{Rows: 12, Now: later})
	old := find(t, u, Key{"hello", "", "fra", "", ""})
	if report.Folded != 4 || len(u.Rows()) != 3 || old.Requests != 4 || !old.First.Equal(day) || old.Other || total(u) != sum {
		t.Errorf("crowded: %+v, %+v", report, u.Rows())
	}
	if !u.Began().Equal(day) {
		t.Errorf("it began %v", u.Began())
	}
	// Folded records are not folded again, and a table may grow.
	u.Close()
	u, report = open(t, path, Config{Rows: 500, Now: later.Add(2 * FoldAfter)})
	if report.Folded != 0 || u.slotCount != 501 || total(u) != sum {
		t.Errorf("grown: %+v, %+v", report, u.Rows())
	}
}

// endAsFirstRelease does what Close did in release 5b61081, even if another process is still counting.
func endAsFirstRelease(t *testing.T, u *Table) {
	t.Helper()
	for _, s := range u.rows {
		s.storeChecksum()
	}
	u.writeHeader(1)
	if err := u.Close(); err != nil {
		t.Fatal(err)
	}
}

// Three processes take over the file from each other, and the last one is killed. Each keeps counting until its last
// requests finish, which is after its successor has started.
func TestUsageCountsSurviveProcessUpgradesAndKill(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *Table){
		"this release":  func(t *testing.T, u *Table) { u.Close() },
		"first release": endAsFirstRelease,
	} {
		for _, told := range []bool{true, false} { // killed before or after the last process learns that it is alone
			t.Run(fmt.Sprint(name, " ", told), func(t *testing.T) {
				path := filepath.Join(t.TempDir(), "usage")
				u, _ := open(t, path, Config{Rows: 20, Now: day})
				u.Add(keyA, &one, day)
				for i := range 2 {
					u.Settle()
					next, report := open(t, path, Config{Rows: 20, Now: day, Shared: true})
					if report != (Opened{}) {
						t.Errorf("upgrade %d reports %+v", i, report)
					}
					own := Key{Function: "f" + strconv.Itoa(i)}
					next.Add(own, &one, day)
					next.Add(keyA, &one, day)
					u.Add(keyA, &one, day)
					u.Add(own, &one, day) // this process has no such record yet
					end(t, u)
					next.Add(keyA, &one, day)
					if told || i == 0 {
						next.Alone()
					}
					next.Add(keyA, &one, day)
					u = next
				}
				left, err := os.ReadFile(path) // the file as a killed process would leave it
				if err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path+".left", left, 0o600); err != nil {
					t.Fatal(err)
				}
				after, report := open(t, path+".left", Config{Rows: 20, Now: day})
				if got := total(after).Requests; got != 13 || report != (Opened{}) {
					t.Errorf("%d requests are counted, want 13; reported: %+v", got, report)
				}
				if got := find(t, after, keyA).Requests; got != 9 {
					t.Errorf("%d requests of one function are counted, want 9", got)
				}
			})
		}
	}
}

// A process takes over a table without a free slot. It folds only after its predecessor has exited, and new keys then
// get their own slots.
func TestOldUsageRowsAreMergedOnlyAfterPreUpgradeProcessExits(t *testing.T) {
	path := filepath.Join(t.TempDir(), "usage")
	u, _ := open(t, path, Config{Rows: 10, Now: day})
	for i := range 10 {
		u.Add(Key{"hello", perigee.RevisionID(fmt.Sprint(i)), "fra", "wdc", ""}, &one, day)
	}
	u.Settle()
	later := day.Add(2 * FoldAfter)
	next, _ := open(t, path, Config{Rows: 10, Now: later, Shared: true})
	if folded, err := next.Fold(later); folded != 0 || err != nil {
		t.Errorf("%d rows that another process adds to were folded; %v", folded, err)
	}
	u.Add(Key{"hello", "3", "fra", "wdc", ""}, &one, day)
	u.Close()
	next.Alone()
	if folded, err := next.Fold(later); folded != 10 || err != nil {
		t.Errorf("%d rows were folded, want 10; %v", folded, err)
	}
	next.Add(Key{Function: "new"}, &one, later)
	if find(t, next, Key{"hello", "", "fra", "", ""}).Requests != 11 || find(t, next, Key{Function: "new"}).Requests != 1 || len(next.Rows()) != 2 {
		t.Errorf("got %+v", next.Rows())
	}
	next.Close()
	if again, report := open(t, path, Config{Rows: 10, Now: later}); report != (Opened{}) || total(again).Requests != 12 {
		t.Errorf("after a restart: %+v, %+v", report, again.Rows())
	}
}

// TestMergingOldUsageRowsLosesNoConcurrentCounts folds while requests are being counted. It is also meant for the race
// detector.
func TestMergingOldUsageRowsLosesNoConcurrentCounts(t *testing.T) {
	u, _ := open(t, filepath.Join(t.TempDir(), "usage"), Config{Rows: 10, Now: day})
	const workers, each = 4, 2000
	var all sync.WaitGroup
	for range workers {
		all.Go(func() {
			for i := range each {
				u.Add(Key{Function: "f", Revision: perigee.RevisionID(strconv.Itoa(i % 10))}, &Counts{Requests: 1, PeakPages: 3}, day)
			}
		})
	}
	sum := 0
	for range 10 {
		folded, err := u.Fold(day.Add(2 * FoldAfter))
		if err != nil {
			t.Fatal(err)
		}
		sum += folded
	}
	all.Wait()
	if got, want := total(u), (Counts{Requests: workers * each, PeakPages: 3}); got != want {
		t.Errorf("got %+v, want %+v, with %d rows folded", got, want, sum)
	}
}

// TestDamagedFilesAreReportedAndSalvaged applies each kind of damage that the header and the records can detect.
func TestDamagedFilesAreReportedAndSalvaged(t *testing.T) {
	good := func(t *testing.T) string {
		path := filepath.Join(t.TempDir(), "usage")
		u, _ := open(t, path, Config{Rows: 20, Now: day})
		u.Add(keyA, &one, day)
		u.Add(Key{Function: "b"}, &one, day)
		u.Close()
		return path
	}
	for name, c := range map[string]struct {
		break_     func(b []byte) []byte
		quarantine bool
		rows       int
	}{
		"empty":         {func(b []byte) []byte { return nil }, true, 0},
		"a text":        {func(b []byte) []byte { return []byte(strings.Repeat("no usage ", 1000)) }, true, 0},
		"cut short":     {func(b []byte) []byte { return b[:len(b)-1] }, true, 0},
		"too long":      {func(b []byte) []byte { return append(b, 0) }, true, 0},
		"newer":         {func(b []byte) []byte { b[16]++; return b }, true, 0},
		"head":          {func(b []byte) []byte { b[33]++; return b }, true, 0},
		"zeros":         {func(b []byte) []byte { clear(b); return b }, true, 0},
		"key":           {func(b []byte) []byte { b[fileHeaderSize+slotSize+12]++; return b }, false, 1},
		"mark":          {func(b []byte) []byte { b[fileHeaderSize+slotSize] = 2; return b }, false, 1},
		"half made row": {func(b []byte) []byte { b[fileHeaderSize+3*slotSize+20] = 9; return b }, false, 2},
		"same row twice": {func(b []byte) []byte {
			copy(b[fileHeaderSize+3*slotSize:], b[fileHeaderSize+slotSize:fileHeaderSize+2*slotSize])
			return b
		}, false, 2},
		"first row": {func(b []byte) []byte { b[fileHeaderSize+5]++; return b }, false, 2},
	} {
		t.Run(name, func(t *testing.T) {
			path := good(t)
			b, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, c.break_(b), 0o600); err != nil {
				t.Fatal(err)
			}
			u, report := open(t, path, Config{Rows: 20, Now: day})
			if len(u.Rows()) != c.rows || (report.Quarantined != "") != c.quarantine {
				t.Errorf("%+v, rows %+v", report, u.Rows())
			}
			if c.quarantine {
				if _, err := os.Stat(report.Quarantined); err != nil || report.Why == "" {
					t.Errorf("put aside: %v, %q", err, report.Why)
				}
			} else if damaged := name != "half made row"; (report.Damaged == 1) != damaged {
				t.Errorf("%d rows damaged", report.Damaged)
			}
			u.Add(keyA, &Counts{Requests: 1}, day)
			u.Close()
			if u, report = open(t, path, Config{Rows: 20, Now: day}); report != (Opened{}) {
				t.Errorf("the next start reports %+v", report)
			}
			find(t, u, keyA)
		})
	}
}

func TestOpeningUsageFileRejectsNegativeOrExcessiveCapacity(t *testing.T) {
	for _, rows := range []int{-1, maxRows + 1} {
		if _, _, err := Open(filepath.Join(t.TempDir(), "usage"), Config{Rows: rows}); err == nil {
			t.Errorf("%d rows are accepted", rows)
		}
	}
}

// The table must never replace the file of another table.
func TestUsageIsCountedInMemoryUntilItsFileCanBeCreated(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "later")
	path := filepath.Join(dir, "usage")
	u, report := open(t, path, Config{Rows: 4, Now: day})
	other, _ := open(t, path, Config{Rows: 4, Now: day})
	if report.Unsaved == nil {
		t.Fatal("it has a file")
	}
	u.Add(keyA, &one, day)
	other.Add(keyA, &one, day)
	if err := u.Sync(); err == nil {
		t.Error("it is said to be on disk")
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the first call creates the file, the second writes to it
		u.Add(keyA, &one, day)
		if err := u.Sync(); err != nil {
			t.Fatal(err)
		}
	}
	if err := other.Sync(); err == nil {
		t.Error("the file of another table was replaced")
	}
	u.Add(Key{Function: "b"}, &one, day)
	if err := u.Close(); err != nil {
		t.Fatal(err)
	}
	u, report = open(t, path, Config{Rows: 4, Now: day})
	if report != (Opened{}) {
		t.Errorf("the next start reports %+v", report)
	}
	if got := find(t, u, keyA).Requests; got != 3 {
		t.Errorf("%d requests, want 3", got)
	}
	find(t, u, Key{Function: "b"})
}

// addForEver counts requests and prints a line after each.
func addForEver(path string) {
	u, _, err := Open(path, Config{Rows: 50})
	if err != nil {
		panic(err)
	}
	for i := 0; ; i++ {
		u.Add(Key{Function: "f" + strconv.Itoa(i%40)}, &Counts{Requests: 1, Fuel: 3}, time.Now())
		fmt.Println(i + 1)
	}
}

func TestUsageCountsSurviveKillingTheProcess(t *testing.T) {
	path := filepath.Join(t.TempDir(), "usage")
	counted := 0
	for range 5 {
		c := exec.Command(os.Args[0])
		c.Env = append(os.Environ(), childEnv+"="+path)
		out, err := c.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		lines := bufio.NewScanner(out)
		last := 0
		for lines.Scan() {
			n, err := strconv.Atoi(lines.Text())
			if err != nil {
				t.Fatal(err)
			}
			if last = n; n == 777 {
				if err := c.Process.Kill(); err != nil {
					t.Fatal(err)
				}
			}
		}
		_ = c.Wait() // killed
		u, report := open(t, path, Config{Rows: 50})
		sum := total(u)
		u.Close()
		// The process may have counted one more request than it printed.
		if report != (Opened{}) || last < 777 || sum.Requests < uint64(counted+last) || sum.Requests > uint64(counted+last+1) || sum.Fuel > 3*sum.Requests || sum.Fuel < 3*(sum.Requests-1) {
			t.Fatalf("%d were said, %d before; counted %+v, %+v", last, counted, sum, report)
		}
		counted = int(sum.Requests)
	}
}

func FuzzOpen(f *testing.F) {
	path := filepath.Join(f.TempDir(), "usage")
	u, _ := open(f, path, Config{Rows: 2, Now: day})
	u.Add(keyA, &one, day)
	u.Close()
	b, err := os.ReadFile(path)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b[:64], b[fileHeaderSize:])
	f.Add(b[:64], b[fileHeaderSize:][:700])
	f.Fuzz(func(t *testing.T, head, rows []byte) {
		file := make([]byte, fileSize(3))
		copy(file[:fileHeaderSize], head)
		copy(file[fileHeaderSize:], rows)
		path := filepath.Join(t.TempDir(), "usage")
		if err := os.WriteFile(path, file, 0o600); err != nil {
			t.Fatal(err)
		}
		u, _ := open(t, path, Config{Rows: 2, Now: day})
		before := total(u)
		u.Add(keyA, &Counts{Requests: 1}, day)
		if total(u).Requests != before.Requests+1 {
			t.Errorf("%d and 1 make %d", before.Requests, total(u).Requests)
		}
	})
}

func BenchmarkAdd(b *testing.B) {
	u, _ := open(b, filepath.Join(b.TempDir(), "usage"), Config{})
	keys := make([]Key, 5000)
	for i := range keys {
		keys[i] = Key{"function-" + strconv.Itoa(i%50), "a1b2c3d4e5f6", "fra", "caller-" + strconv.Itoa(i), ""}
		u.Add(keys[i], &one, day)
	}
	b.Run("one row", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			u.Add(keys[0], &one, day)
		}
	})
	b.Run("5000 rows", func(b *testing.B) {
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			u.Add(keys[i%len(keys)], &one, day)
		}
	})
	b.Run("one row, all processors", func(b *testing.B) {
		b.ReportAllocs()
		b.RunParallel(func(p *testing.PB) {
			for p.Next() {
				u.Add(keys[0], &one, day)
			}
		})
	})
}

// BenchmarkWrite measures the rejected alternative: writing the record to the file for each request.
func BenchmarkWrite(b *testing.B) {
	f, err := os.Create(filepath.Join(b.TempDir(), "rows"))
	if err != nil {
		b.Fatal(err)
	}
	defer f.Close()
	var row [slotSize]byte
	for b.Loop() {
		if _, err := f.WriteAt(row[:], fileHeaderSize); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkOpenNew(b *testing.B) {
	for b.Loop() {
		u, _, err := Open(filepath.Join(b.TempDir(), "usage"), Config{})
		if err != nil {
			b.Fatal(err)
		}
		u.Close()
	}
}

// TestMergingOldUsageRowsLosesNoConcurrentlyAddedRows calls functions for the first time while records are folded. It is
// also meant for the race detector.
func TestMergingOldUsageRowsLosesNoConcurrentlyAddedRows(t *testing.T) {
	u, _ := open(t, filepath.Join(t.TempDir(), "usage"), Config{Rows: 500, Now: day})
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := range 300 {
			u.Add(Key{Function: "f" + strconv.Itoa(i), Revision: "r"}, &one, day)
		}
	})
	for range 20 {
		if _, err := u.Fold(day.Add(2 * FoldAfter)); err != nil {
			t.Fatal(err)
		}
	}
	wg.Wait()
	sum := uint64(0)
	for _, r := range u.Rows() {
		sum += r.Requests
	}
	if sum != 300*one.Requests {
		t.Errorf("%d requests, want %d", sum, 300*one.Requests)
	}
}
