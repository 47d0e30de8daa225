package nats

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/store"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

const keys = 9

// filled returns a bucket whose keys have the value "v", the last ones with a header.
func filled(e *Engine) *Bucket {
	b := must(e.Create(Info{Function: "f", Name: "b"}))
	for i := range keys {
		m := b.encodeMessage(&store.Entry{Key: fmt.Sprint("key", i), Value: []byte("v")})
		if i > keys/2 {
			m.Header.Set("A", "b")
		}
		must(b.publish(m))
	}
	return b
}

// values returns the values of all keys as one string, with "-" for a missing one.
func values(b *Bucket) (row string) {
	for i := range keys {
		if e, err := b.Get(fmt.Sprint("key", i)); err == nil {
			row += string(e.Value)
		} else {
			row += "-"
		}
	}
	return row
}

func flip(t testing.TB, path string, at int) {
	t.Helper()
	data := must(os.ReadFile(path))
	data[at] ^= 2
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// recordOf returns the offset and size of a key's record in the first block.
func recordOf(b *Bucket, key int) (at, size int) {
	records := must(b.readBlock(1, new(bytes.Buffer))).records
	for _, r := range records[:key] {
		at += len(r.raw)
	}
	return at, len(records[key].raw)
}

// crash leaves the files of a closed engine as a killed process does.
func crash(t testing.TB, e *Engine) {
	t.Helper()
	for _, path := range append(must(filepath.Glob(filepath.Join(e.streamsDir(), "*", "msgs", "*.db"))), filepath.Join(e.cfg.Dir, cleanShutdownFile)) {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
}

// A bit is flipped in each byte of a record in turn. All keys must be writable afterwards.
func TestBitFlipLosesOnlyOneEntry(t *testing.T) {
	need.LongOrRace(t)
	for _, key := range []int{0, keys / 2, keys - 1} {
		for _, crashed := range []bool{false, true} {
			t.Run(fmt.Sprint(key, crashed), func(t *testing.T) {
				t.Parallel()
				e := open(t, t.TempDir())
				_, size := recordOf(filled(e), key)
				for len(e.Buckets()) < size {
					filled(e)
				}
				e.Close()
				for i, b := range e.Buckets() {
					at, _ := recordOf(b, key)
					flip(t, b.blockPath(1), at+i)
				}
				if crashed {
					crash(t, e)
				}
				e = open(t, e.cfg.Dir)
				for _, b := range e.Buckets() {
					if got := values(b); strings.Count(got, "v") != keys-1 || got[key] != '-' || b.Damaged() == 0 {
						t.Fatalf("has %s, damaged at %d", got, b.Damaged())
					}
					for i := range keys {
						if seq := must(b.Put(&store.Entry{Key: fmt.Sprint("key", i), Value: []byte("n")})); seq <= keys && !crashed {
							t.Fatalf("place %d is given twice", seq)
						}
					}
				}
				e.Close()
				buckets := open(t, e.cfg.Dir).Buckets()
				for _, b := range buckets {
					if got := values(b); got != "nnnnnnnnn" || b.Damaged() != 0 {
						t.Fatalf("written again, it has %s, damaged at %d", got, b.Damaged())
					}
				}
				if len(buckets) != size {
					t.Errorf("%d buckets of %d are there", len(buckets), size)
				}
			})
		}
	}
}

// damagedWhileOpen returns a bucket in which a byte of a key's record changed after the engine had checked it.
func damagedWhileOpen(t *testing.T, c Config, key, offset int) *Bucket {
	e := must(Open(c))
	t.Cleanup(e.Close)
	b := filled(e)
	at, _ := recordOf(b, key)
	e.serverMu.Lock()
	defer e.serverMu.Unlock()
	e.shutdown() // otherwise the engine caches the block for several minutes
	flip(t, b.blockPath(1), at+offset)
	if err := e.startServer(); err != nil {
		t.Fatal(err)
	}
	return b
}

// However the damage is detected, no write that was acknowledged after it may be lost.
func TestCorruptionWhileOpenIsRepaired(t *testing.T) {
	for name, offset := range map[string]int{"length": 2, "place": 4, "time": 13, "subject": 23, "scrubbed": 41} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := damagedWhileOpen(t, Config{Dir: t.TempDir(), Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}, 0, offset)
			if name == "scrubbed" {
				b.scrub(t.Context(), time.Now())
			}
			poll.Until(t, "a write", func() bool {
				_, err := b.Put(&store.Entry{Key: "key0", Value: []byte("n")})
				return err == nil
			})
			poll.Until(t, "a repair", func() bool { return b.Damaged() != 0 })
			if got := values(b); got[0] != 'n' {
				t.Errorf("has %s", got)
			}
		})
	}
}

// Before version 2.15.4, the embedded server looped forever on this damage.
func TestWritesAfterACorruptTimestampSurviveARestart(t *testing.T) {
	dir := t.TempDir()
	b := damagedWhileOpen(t, Config{Dir: dir}, 1, 13)
	must(b.Put(&store.Entry{Key: "key0", Value: []byte("n")}))
	must(b.Put(&store.Entry{Key: "key1", Value: []byte("n")}))
	b.engine.Close()

	if got := values(open(t, dir).Buckets()[0]); got != "nnvvvvvvv" {
		t.Errorf("has %s", got)
	}
}

// The configuration and its checksum can differ after a crash between the two writes.
func TestCorruptStreamConfigLosesNoData(t *testing.T) {
	e := open(t, t.TempDir())
	b := filled(e)
	for _, name := range []string{configBackupFile, server.JetStreamMetaFile, server.JetStreamMetaFileSum} {
		e.Close()
		flip(t, b.configPath(name), 5)
		e = open(t, e.cfg.Dir)
		if got := e.Buckets(); len(got) != 1 || got[0].Info() != b.Info() || values(got[0]) != "vvvvvvvvv" {
			t.Fatalf("after a flip in %s: %v", name, got)
		}
	}
}

// A deleted key is forgotten after a week, but its old value must never reappear.
func TestTombstonesExpireWithoutResurrectingValues(t *testing.T) {
	for _, history := range []int{0, 2} {
		e := open(t, t.TempDir())
		b := must(e.Create(Info{Function: "f", Name: "b", Limits: perigee.BucketLimits{History: history}}))
		large := make([]byte, 3<<20) // each such value starts a new block
		for _, entry := range []*store.Entry{
			{Key: "stays", Value: large}, {Key: "beside it", Value: []byte("v")}, {Key: "alone", Value: large}, {Key: "last", Value: large},
			{Key: "beside it", Removed: true}, {Key: "alone", Removed: true},
		} {
			must(b.Put(entry))
		}
		for days, want := range []int{4, 3} {
			for range 2 {
				b.scrub(t.Context(), time.Now().AddDate(0, 0, 6+2*days))
			}
			if got := must(b.Size()).Keys; got != want {
				t.Errorf("history %d: %d keys after %d days, want %d", history, got, 6+2*days, want)
			}
		}
		e.Close()
		crash(t, e)
		b = open(t, e.cfg.Dir).Buckets()[0]
		for _, key := range []string{"beside it", "alone"} {
			if got, err := b.Get(key); !errors.Is(err, ErrNone) && (err != nil || !got.Removed) {
				t.Errorf("history %d: %q is back: %v", history, key, err)
			}
		}
	}
}

func FuzzBlock(f *testing.F) {
	f.Add([]byte("\x2a\x00\x00\x80place...time....\x03\x00s.k\x04\x00\x00\x00\r\n\r\nvchecksum"))
	f.Fuzz(func(t *testing.T, data []byte) {
		blk := parseBlock("s", 1, data)
		size := blk.corruptBytes
		for _, r := range blk.records {
			size += len(r.raw)
		}
		if size != len(data) {
			t.Errorf("records and damage have %d bytes of %d", size, len(data))
		}
	})
}
