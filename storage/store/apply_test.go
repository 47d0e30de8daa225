package store

import (
	"bufio"
	"bytes"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/mutant"
)

func seeds(t *testing.T, n uint64, run func(*testing.T, *rand.Rand)) {
	first := uint64(1)
	if os.Getenv("PERIGEE_LONG") != "" {
		n *= 20
	}
	if seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64); err == nil {
		first, n = seed, 1
	}
	for seed := first; seed < first+n; seed++ {
		t.Run(fmt.Sprint("SEED=", seed), func(t *testing.T) { run(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

var (
	modelKeys     = []string{"a", "a/1", "a/2", "a/é", "ab", "b/1", "b/2/x", "c"}
	modelPrefixes = []string{"", "a", "a/", "b/2", "c", "none"}
)

// generator makes random commands on few keys and small buckets, so that all limits are reached often.
type generator struct {
	*rand.Rand
	model
	now    time.Time
	recent []*Command
}

func newGenerator(r *rand.Rand) *generator {
	return &generator{Rand: r, now: epoch, model: model{buckets: map[string]modelBucket{}, results: map[RequestID]Result{}}}
}

func (g *generator) command() *Command {
	g.now = g.now.Add(pick(g.Rand, 0, time.Millisecond, 250*time.Millisecond, time.Second))
	c := newCommand(g.now)
	switch n := g.IntN(50); {
	case n < 4 && len(g.recent) > 0:
		retry := *pick(g.Rand, g.recent...)
		retry.Time = c.Time
		return &retry
	case n == 4:
		c.ID = NewRequestID(g.now.Add(-RequestLifetime - time.Millisecond))
	}
	for range pick(g.Rand, 1, 1, 1, 2, 4) {
		c.Ops = append(c.Ops, g.op())
	}
	g.recent = append(g.recent[max(0, len(g.recent)-20):], c)
	return c
}

func (g *generator) op() Op {
	r := g.Rand
	op := Op{
		Kind:   pick(r, OpPut, OpPut, OpPut, OpPut, OpDelete, OpDelete, OpAdd, OpAdd, OpCheck, OpInsert, OpTombstone),
		Bucket: pick(r, "one", "two", ""), Key: pick(r, modelKeys...), Quiet: r.IntN(4) == 0,
		Type:  pick(r, "", "", "", "text/\xff", fmt.Sprint("text/plain", ExpiresParameter, g.now.Unix()+r.Int64N(20))),
		Delta: pick[int64](r, 0, 1, -7, math.MaxInt64, math.MinInt64),
		Limits: Limits{
			Age: pick(r, 0, 0, 5*time.Second, 30*time.Second), Size: pick[int64](r, 0, 300, 1000), History: pick(r, -1, 0, 1, 3),
			TombstoneAge: pick(r, 0, 10*time.Second), Counted: r.IntN(2) == 0,
		},
	}
	if r.IntN(12) == 0 {
		op.Kind = pick(r, OpSweep, OpSweep, OpSweep, OpSweep, OpConfigure, OpConfigure, OpConfigure, OpRetire, OpSetPrimary, OpDrop)
	}
	if r.IntN(50) == 0 {
		op.Type = ExpiresParameter + "0"
	}
	if op.Kind == OpPut || op.Kind == OpInsert {
		op.Value = pick(r, nil, []byte("12"), []byte("-5"), bytes.Repeat([]byte("x"), 1+r.IntN(150)))
	}
	tags := pick(r, []string{"*"}, []string{`"3-1"`, g.buckets[op.Bucket].latest(op.Key).Version.ETag()}, []string{`"2-1"`})
	switch r.IntN(10) {
	case 0:
		op.IfMatch = tags
	case 1:
		op.IfNoneMatch = tags
	}
	return op
}

func TestRandomCommandsGiveSameResultsInSQLiteAndInMemoryModel(t *testing.T) {
	seeds(t, 2, func(t *testing.T, r *rand.Rand) {
		db, g := newDB(t), newGenerator(r)
		failures := map[Failure]bool{}
		for index := uint64(1); index < 1000 && !t.Failed(); {
			update(t, db, func(tx *Tx) {
				for range 1 + r.IntN(8) {
					c := g.command()
					got, want := tx.Apply(index, c), g.apply(c)
					if index, failures[want.Failure] = index+1, true; !reflect.DeepEqual(got, want) {
						t.Fatalf("command %d, %+v: got %+v, want %+v", index-1, c, got, want)
					}
				}
			})
			view(t, db, func(tx *Tx) { g.compare(t, tx) })
		}
		if len(failures) < 5 {
			t.Errorf("the commands had only the outcomes %v", failures)
		}
	})
}

func expectEqual(t *testing.T, what string, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s:\n got %+v\nwant %+v", what, got, want)
	}
}

func values(list []*Entry) (entries []Entry) {
	for _, e := range list {
		entries = append(entries, *e)
	}
	return entries
}

func (e modelEntry) read(withValue bool) Entry {
	if !withValue {
		e.Value = nil
	}
	return e.Entry
}

func (g *generator) compare(t *testing.T, tx *Tx) {
	var names []string
	for _, b := range tx.Buckets() {
		names = append(names, b.Name)
		want := g.buckets[b.Name]
		counts, keys := want.counts()
		expectEqual(t, "bucket "+b.Name, []any{b.Limits, b.Created, b.Removed, b.Next, b.Keys, b.Bytes, tx.Counts(b)},
			[]any{want.limits, want.created, want.removed, want.next, keys, want.bytes(), counts})
		g.compareKeys(t, tx, b, want)
		g.compareScan(t, tx, b, want, Range{Limit: 100, Values: true, Tombstones: true, History: true})
		g.compareScan(t, tx, b, want, Range{pick(g.Rand, modelPrefixes...), g.Uint64N(b.Next + 1), 1 + g.IntN(3), g.IntN(2) == 0, g.IntN(2) == 0, g.IntN(2) == 0})
	}
	expectEqual(t, "buckets", names, slices.Sorted(maps.Keys(g.buckets)))
	expectEqual(t, "settings", tx.Settings(), Settings{Number: modelNumber, Primary: g.primary, Chooser: g.chooser})
	if next := tx.NextSweep(); tx.queryInt("SELECT 1 FROM buckets WHERE name IS NULL") == 1 {
		expectEqual(t, "a dropped bucket is due for a sweep", !next.IsZero() && !next.After(g.now), true)
	} else {
		expectEqual(t, "next sweep", next.UTC(), g.nextSweep().UTC())
	}
}

func (g *generator) compareKeys(t *testing.T, tx *Tx, b *Bucket, want modelBucket) {
	prefix := pick(g.Rand, modelPrefixes...)
	var live, listed []Entry
	for _, key := range modelKeys {
		e, latest := tx.Get(b, key), want.latest(key)
		expectEqual(t, key+" has a value", e.HasValue(b.Limits, g.now), want.hasValue(key, g.now))
		if e == nil {
			e = &Entry{}
		}
		expectEqual(t, "Get "+key, *e, latest.Entry)
		var history []Entry
		for _, e := range want.history(key) {
			history = append(history, e.read(false))
		}
		expectEqual(t, "History "+key, values(tx.History(b, key)), history)
		if want.hasValue(key, g.now) && strings.HasPrefix(key, prefix) {
			live = append(live, latest.read(false))
		}
	}
	for from, more := "", true; more; more = from != "" {
		var page []*Entry
		page, from = tx.ScanKeys(b, prefix, from, 2, g.now)
		listed = append(listed, values(page)...)
	}
	expectEqual(t, "ScanKeys "+prefix, listed, live)
}

func (g *generator) compareScan(t *testing.T, tx *Tx, b *Bucket, model modelBucket, r Range) {
	var want []Entry
	for _, e := range model.entries {
		if strings.HasPrefix(e.Key, r.Prefix) && e.Position >= r.From && (r.Tombstones || !e.Removed) && (r.History || model.latest(e.Key).Position == e.Position) {
			want = append(want, e.read(r.Values))
		}
	}
	expectEqual(t, fmt.Sprintf("Scan %+v", r), scanAll(t, tx, b, r), want)
	longer := *b
	longer.Next += maxIndexedRows // makes Scan use the key index
	expectEqual(t, fmt.Sprintf("Scan by index %+v", r), scanAll(t, tx, &longer, r), want)
}

func scanAll(t *testing.T, tx *Tx, b *Bucket, r Range) (list []Entry) {
	for more := true; more; more = r.From != 0 {
		var page []*Entry
		if page, r.From = tx.Scan(b, r); len(page) > r.Limit {
			t.Fatalf("a page has %d entries, but the limit is %d", len(page), r.Limit)
		}
		list = append(list, values(page)...)
	}
	return list
}

// Replicas group commands into transactions differently, reopen their files, and may start from a snapshot.
func TestReplicasApplyCommandsDeterministically(t *testing.T) {
	seeds(t, 2, func(t *testing.T, r *rand.Rand) {
		leader, follower, g := newDB(t), newDB(t), newGenerator(r)
		for round := range uint64(20) {
			var log [][]byte
			var results []Result
			for i := range uint64(50) {
				c := g.command()
				g.apply(c)
				update(t, leader, func(tx *Tx) { results = append(results, tx.Apply(50*round+i, c)) })
				log = append(log, c.Encode())
			}
			update(t, follower, func(tx *Tx) {
				for i, data := range log {
					c, err := DecodeCommand(data)
					must(t, err)
					expectEqual(t, "result", tx.Apply(50*round+uint64(i), c), results[i])
				}
			})
			expectEqual(t, "digest", digest(t, follower), digest(t, leader))
			if follower.Release(); r.IntN(5) == 0 {
				follower = emptyDB(t)
				must(t, follower.ReadSnapshot(bufio.NewReader(bytes.NewReader(snapshot(t, leader)))))
			}
		}
	})
}

func TestRequestIDsExpireAfterRetryWindow(t *testing.T) {
	db, add := newDB(t), newCommand(epoch, Op{Kind: OpAdd, Bucket: "b", Key: "n", Delta: 1})
	update(t, db, func(tx *Tx) {
		first := tx.Apply(1, add)
		add.Time += RequestLifetime.Milliseconds()
		expectEqual(t, "the last valid retry", tx.Apply(forgetEvery, add), first)
		add.Time++
		expectEqual(t, "a late retry", tx.Apply(2*forgetEvery, add), Result{Failure: RequestExpired})
		expectEqual(t, "stored IDs", tx.queryInt("SELECT count(*) FROM requests"), int64(0))
	})
}

// fill writes n small values, whose keys alternate between the prefixes 0/ and 1/.
func fill(tx *Tx, bucket Bucket, n int, mediaType string) *Bucket {
	bucket.Created = epoch
	b := tx.CreateBucket(bucket)
	for i := range n {
		tx.Import(b, Entry{Key: fmt.Sprint(i%2, "/", i), Time: epoch, Type: mediaType, Value: []byte("value")})
	}
	return b
}

func TestEachCleanupPassDeletesBoundedNumberOfExpiredRows(t *testing.T) {
	const n = 2*sweepRows + 500
	db, now := newDB(t), epoch.Add(time.Hour)
	update(t, db, func(tx *Tx) {
		fill(tx, Bucket{Name: "aged", Limits: Limits{Age: time.Minute, Counted: true}}, n, "")
		fill(tx, Bucket{Name: "expired"}, n, fmt.Sprint(ExpiresParameter, now.Unix()))
		fill(tx, Bucket{Name: "dropped", Limits: Limits{Counted: true}}, n, "")
		fill(tx, Bucket{Name: "extended", Limits: Limits{Age: time.Minute}}, n, "")
		tx.Apply(1, newCommand(now, Op{Kind: OpDrop, Bucket: "dropped"}, Op{Kind: OpConfigure, Bucket: "extended"}))
		for _, want := range []int64{n - sweepRows, n - 2*sweepRows, 0} {
			expectEqual(t, "a sweep is due", tx.NextSweep().IsZero(), false)
			tx.Apply(1, newCommand(now, Op{Kind: OpSweep}))
			expectEqual(t, "entries", tx.queryInt("SELECT count(*) FROM entries"), 3*want)
		}
		expectEqual(t, "next sweep", tx.NextSweep(), time.Time{})
		expectEqual(t, "buckets", tx.queryInt("SELECT count(*) FROM buckets"), int64(3))
		expectEqual(t, "counts", tx.queryInt("SELECT count(*) FROM counts WHERE keys != 0"), int64(0))
	})
}

func TestScanPagesThroughLargeBucket(t *testing.T) {
	const n = 2*maxIndexedRows + 100
	update(t, newDB(t), func(tx *Tx) {
		b := fill(tx, Bucket{Name: "b"}, n, "")
		for prefix, want := range map[string]int{"": n, "1/": n / 2, "0/400": 6} { // the last one uses the index
			list := scanAll(t, tx, b, Range{Prefix: prefix, Limit: 1000})
			ordered := slices.IsSortedFunc(list, func(a, b Entry) int { return int(a.Position) - int(b.Position) })
			if len(list) != want || !ordered {
				t.Errorf("prefix %q: %d entries, want %d; in write order: %v", prefix, len(list), want, ordered)
			}
		}
		from := b.Next
		for i := range 6 {
			tx.Import(b, Entry{Key: fmt.Sprint("large/", i), Value: make([]byte, 1<<20)})
		}
		if page, next := tx.Scan(b, Range{From: from, Limit: 1000, Values: true}); len(page) != 5 || next != from+5 {
			t.Errorf("a page has %d MiB and continues at %d, want 5 and %d", len(page), next, from+5)
		}
	})
}

func TestForkingDatabaseChangesIdentifiersOfDatabaseAndBuckets(t *testing.T) {
	db := newDB(t)
	var label string
	update(t, db, func(tx *Tx) { label = fill(tx, Bucket{Name: "b"}, 1, "").Label; tx.Fork(0, epoch) })
	view(t, db, func(tx *Tx) {
		if number := tx.Settings().Number; number != modelNumber+1 || tx.Bucket("b").Label == label {
			t.Errorf("the number is %d and the label %q; both must change", number, tx.Bucket("b").Label)
		}
	})
}

func FuzzDecodeCommand(f *testing.F) {
	g := newGenerator(rand.New(rand.NewPCG(1, 0)))
	for range 20 {
		f.Add(g.command().Encode())
	}
	db := newDB(f)
	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := DecodeCommand(data)
		if err != nil {
			return
		}
		again, err := DecodeCommand(c.Encode())
		if err != nil || !bytes.Equal(again.Encode(), c.Encode()) {
			t.Fatalf("%+v became %+v, %v", c, again, err)
		}
		update(t, db, func(tx *Tx) { // a command that decodes must also apply
			tx.exec("SAVEPOINT input")
			tx.Apply(1, c)
			tx.flushBuckets()
			tx.exec("ROLLBACK TO input")
		})
	})
}

func TestSuiteFailsWhenASafetyCheckIsRemovedFromTheCode(t *testing.T) {
	mutant.Run(t, "testdata/mutants.txt")
}
