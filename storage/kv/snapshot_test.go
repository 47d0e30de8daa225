package kv

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

const blobKey = "../photos/"

var samplePage = bytes.Repeat([]byte("a page. "), store.PageSize/8)

// fillAllKinds writes to every table on fra-1, and more than one part of a dump.
func (w *world) fillAllKinds() {
	w.t.Helper()
	diff, zero := store.Diff(nil), make([]byte, store.PageSize)
	for number := range uint32(3) {
		diff = diff.Append(number, zero, samplePage)
	}
	put := func(key string, size int) store.Op {
		return store.Op{Kind: store.OpBlobPut, Bucket: "files", Key: key, Value: bytes.Repeat([]byte("blob"), size/4), Blob: &store.BlobOp{
			Upload: key, Size: int64(size), ETag: "x", Metadata: []byte(`{"customMetadata":{"by":"anna"}}`),
		}}
	}
	ops := []store.Op{
		{Kind: store.OpPut, Bucket: "cart", Limits: store.Limits{Counted: true}, Key: "a", Value: []byte("one")},
		{Kind: store.OpCommitPages, Bucket: "main", Pages: &store.PageChange{Pages: 3, Diff: diff}},
		put(blobKey, 8),
		{Kind: store.OpBlobMove, Bucket: "files", Blob: &store.BlobOp{Step: store.BeginMove, Location: "s3:big", Mover: "m"}},
	}
	for i := range 5 {
		ops = append(ops, put(fmt.Sprint("large", i), store.BlobChunkBytes))
	}
	w.must(group.Propose(w.t.Context(), w.service("fra-1").groups.ReplicaOf(w.View(), function), ops...))
}

// tablesIn reads the only store below a directory with plain SQLite, so it knows nothing about the format of a snapshot.
func tablesIn(t *testing.T, dir string) map[string][]string {
	t.Helper()
	paths := must(filepath.Glob(filepath.Join(dir, "*", function+"*", "state.db")))
	if len(paths) != 1 {
		t.Fatalf("stores in %s: %q", dir, paths)
	}
	c := must(sqlite3.OpenFlags(paths[0], sqlite3.OPEN_READONLY))
	defer c.Close()
	query := func(sql string) (rows []string) {
		s, _, err := c.Prepare(sql)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		for s.Step() {
			row := ""
			for i := range s.ColumnCount() {
				if s.ColumnName(i) != "label" { // a restore changes it on purpose
					row += s.ColumnText(i) + " "
				}
			}
			rows = append(rows, row)
		}
		return rows
	}
	tables := map[string][]string{}
	for _, name := range query("SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT IN ('log', 'meta')") {
		tables[name] = query("SELECT * FROM " + name)
	}
	return tables
}

func reader(parts [][]byte) func() ([]byte, error) {
	return func() (part []byte, err error) {
		if len(parts) == 0 {
			return nil, io.EOF
		}
		part, parts = parts[0], parts[1:]
		return part, nil
	}
}

func TestBackupLeavesOutNoKindOfData(t *testing.T) {
	t.Parallel()
	w := newWorld(t, nil, "fra-1", "ams-1")
	w.must(w.service("fra-1").groups.Found(t.Context(), function))
	w.fillAllKinds()
	var current, stale [][]byte
	w.must(w.service("ams-1").Dump(t.Context(), function, func(part []byte) error { current = append(current, part); return nil }))
	_, _, err := w.service("fra-1").DumpCopy(function, func(part []byte) error { stale = append(stale, part); return nil })
	w.must(err)
	if len(current) < 3 || json.Valid(bytes.SplitN(current[0], []byte("\n"), 2)[0]) {
		t.Errorf("want several parts of a snapshot, got %d", len(current))
	}
	number := w.service("fra-1").groups.ReplicaOf(w.View(), function).Status().Settings.Number
	w.service("fra-1").stop()
	want := tablesIn(t, w.service("fra-1").cfg.Dir)
	for name, rows := range want {
		if len(rows) == 0 {
			t.Errorf("the table %s is empty: add its kind of data to fillAllKinds", name)
		}
	}

	offline := t.TempDir()
	restorer := must(OpenRestorer(offline))
	for _, part := range stale {
		w.must(restorer.Add(function, part))
	}
	restorer.Close()

	again := newWorld(t, nil, "mad-1")
	online := again.service("mad-1")
	for _, truncated := range [][][]byte{current[:len(current)-1], slices.Delete(slices.Clone(current), len(current)-2, len(current)-1)} {
		if err := online.Restore(t.Context(), function, reader(truncated)); err == nil {
			t.Fatal("a truncated snapshot was restored")
		}
	}
	w.must(online.Restore(t.Context(), function, reader(current)))
	if restored := online.groups.ReplicaOf(again.View(), function).Status().Settings.Number; restored <= number {
		t.Errorf("the restored state reuses the number %d for its ETags and bookmarks", restored)
	}
	online.stop()
	for _, dir := range []string{offline, online.cfg.Dir} {
		got := tablesIn(t, dir)
		for name := range maps.Keys(want) {
			if !slices.Equal(got[name], want[name]) {
				t.Errorf("the table %s has %d rows after a restore, which differ from its %d before", name, len(got[name]), len(want[name]))
			}
		}
	}
}

func TestSetAsideDatabasesAndBlobsAreListedExportedAndReinstated(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]perigee.Bucket{"cart": {}}, "fra-1")
	s := w.service("fra-1")
	w.must(s.groups.Found(t.Context(), function))
	w.fillAllKinds()
	st := must(s.groups.AwaitStorage(t.Context()))
	w.must(s.createGroupFromDump(t.Context(), st, function, must(st.Replicas.Stage()))) // sets the data aside
	check := func(role string) (copyID string) {
		t.Helper()
		exports := map[string][]byte{}
		for _, k := range must(s.KeptOfAllKinds(function)) {
			if k.Role == role && k.Kind != "" {
				var out bytes.Buffer
				w.must(s.Export(function, k.ID, &out))
				exports[k.Kind], copyID = out.Bytes(), k.Copy
			}
		}
		if !bytes.Equal(exports[perigee.KindSQL], bytes.Repeat(samplePage, 3)) {
			t.Errorf("%s: the database has %d bytes, or other contents", role, len(exports[perigee.KindSQL]))
		}
		var uploads []string
		objects, err := blob.ReadArchive(bytes.NewReader(exports[perigee.KindBlob]), func(r *http.Request) error {
			uploads = append(uploads, fmt.Sprintf("%s %.8s %s", r.URL.Query().Get("key"), must(io.ReadAll(r.Body)), r.Header.Get(blob.Header)))
			return nil
		})
		if err != nil || objects != 6 || !strings.HasPrefix(uploads[0], blobKey+" blobblob ") || !strings.Contains(uploads[0], "anna") {
			t.Errorf("%s: the blob store has %q, %v", role, uploads, err)
		}
		return copyID
	}
	w.must(s.groups.Reinstate(t.Context(), group.KeyNamed(function), check(KeptAside)))
	w.until("a primary", func() bool { return s.groups.ReplicaOf(w.View(), function).Reads() })
	check(KeptPrimary)
}

func TestSalvageNamesWhatItHasLost(t *testing.T) {
	t.Parallel()
	w := newWorld(t, nil, "fra-1")
	s := w.service("fra-1")
	w.must(s.groups.Found(t.Context(), function))
	w.fillAllKinds()
	s.stop()
	path := must(filepath.Glob(filepath.Join(s.cfg.Dir, "*", function+"*", "state.db")))[0]
	db := store.Open(filepath.Dir(path))
	w.must(db.Update(store.Sync, func(tx *store.Tx) error { tx.DeleteLog(0, 1<<62); return nil })) // it has the same bytes
	w.until("the log to be erased", func() bool { return must(db.Erase()) })
	db.Close()
	file := must(os.ReadFile(path))
	file[bytes.Index(file, samplePage[:3000])+100]++
	file[bytes.Index(file, bytes.Repeat([]byte("blob"), 1000))+100]++
	w.must(os.WriteFile(path, file, 0o600))
	damaged, salvaged := store.Open(filepath.Dir(path)), must(store.Create(filepath.Join(t.TempDir(), "salvaged")))
	defer damaged.Close()
	defer salvaged.Close()
	must(store.Salvage(damaged, salvaged))
	w.must(salvaged.View(func(tx *store.Tx) error {
		if got, want := tx.Losses(), []store.Loss{{Extension: store.Databases, Name: "main", Count: 1}, {Extension: store.Blobs, Name: "files", Count: 1}}; !slices.Equal(got, want) {
			t.Errorf("losses: %+v", got)
		}
		return nil
	}))
}
