package restoretest

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/storage/kv"
)

// importInto imports records, and returns the number of requests by their method.
func (w *world) importInto(bucket string, b *restore.BucketImport, records string) (requests map[string]int, _ error) {
	var mu sync.Mutex
	requests = map[string]int{}
	b.Bucket = func(r *http.Request) (*http.Response, error) {
		mu.Lock()
		requests[r.Method]++
		mu.Unlock()
		return w.operator.Bucket(w.ctx, "shop", bucket, r)
	}
	return requests, b.Import(w.ctx, strings.NewReader(records))
}

// expectValues checks the type and the value of keys, or with "" their absence.
func (w *world) expectValues(bucket string, values map[string]string) {
	w.t.Helper()
	for key, want := range values {
		got := ""
		value, err := kv.Via(w.operator, "shop", bucket).Get(w.ctx, key)
		if !errors.Is(err, fs.ErrNotExist) {
			w.must(err)
			got = value.Type + " " + string(value.Data)
		}
		if got != want {
			w.t.Errorf("%s is %.80q, want %.80q", key, got, want)
		}
	}
}

const untyped = "application/octet-stream "

func TestImportSharesRequestsAndCanBeUndone(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	w.deploy("")
	for _, key := range []string{"gone", "twice", "n/1100"} {
		w.bucket("PUT", key, "before")
	}

	var records strings.Builder
	for n := range 1200 {
		fmt.Fprintf(&records, `{"key": "n/%d", "value": "%[1]d"}`, n)
	}
	large := strings.Repeat("x", 100_000)
	records.WriteString(`{"key": "twice", "value": "` + large + `"} {"key": "empty", "value": ""} {"key": "gone", "deleted": true}
		{"key": "/ä ?<", "base64": "/w==", "type": "a/b; c=d"} {"key": "twice", "value": "before"}`)

	undo, err := restore.CreateUndoFile(filepath.Join(t.TempDir(), "undo"))
	w.must(err)
	defer undo.Close()
	b := &restore.BucketImport{Undo: undo, SkipEqual: true}
	requests, err := w.importInto("carts", b, records.String())
	w.must(err)
	if requests["POST"] != 4 || requests["PUT"] != 1 || requests["DELETE"] != 0 || b.Written != 1204 || b.Deleted != 1 {
		t.Errorf("%d keys written and %d deleted with %v", b.Written, b.Deleted, requests)
	}
	w.expectValues("carts", map[string]string{
		"n/0":    untyped + "0",
		"n/1100": untyped + "1100",
		"twice":  untyped + "before",
		"empty":  untyped,
		"gone":   "",
		"/ä ?<":  "a/b; c=d \xff",
	})

	_, err = w.importInto("carts", &restore.BucketImport{}, w.read(os.Open(undo.Name())))
	w.must(err)
	w.expectValues("carts", map[string]string{
		"n/0":    "",
		"n/1100": untyped + "before",
		"twice":  untyped + "before",
		"empty":  "",
		"gone":   untyped + "before",
		"/ä ?<":  "",
	})
}

func TestUndoFileHasWhatAnAppWroteWhileAGroupWasRead(t *testing.T) {
	for _, key := range []string{"changed", "added", "large"} {
		t.Run(key, func(t *testing.T) {
			w := newWorld(t, devcluster.Config{})
			w.deploy("")
			w.bucket("PUT", "changed", "before")

			undo, err := restore.CreateUndoFile(filepath.Join(t.TempDir(), "undo"))
			w.must(err)
			defer undo.Close()
			b := &restore.BucketImport{Undo: undo, Bucket: func(r *http.Request) (*http.Response, error) {
				if r.Method == http.MethodPost {
					w.bucket("PUT", key, "from the app")
				}
				return w.operator.Bucket(w.ctx, "shop", "carts", r)
			}}
			large := strings.Repeat("x", 100_000)
			w.must(b.Import(t.Context(), strings.NewReader(`{"key": "changed", "value": "1"} {"key": "added", "value": "2"} {"key": "large", "value": "`+large+`"}`)))
			w.expectValues("carts", map[string]string{"changed": untyped + "1", "added": untyped + "2", "large": untyped + large})

			records := w.read(os.Open(undo.Name()))
			if strings.Count(records, "\n") != 3 {
				t.Errorf("want one record for each key:\n%s", records)
			}
			_, err = w.importInto("carts", &restore.BucketImport{}, records)
			w.must(err)
			want := map[string]string{"changed": untyped + "before", "added": "", "large": ""}
			want[key] = untyped + "from the app"
			w.expectValues("carts", want)
		})
	}
}

func TestImportWritesSinglyIfABatchIsRefused(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	w.deploy("size = '1MiB'")

	// The node refuses a batch with a condition as it does one for a bucket in NATS.
	refusing := &restore.BucketImport{Bucket: func(r *http.Request) (*http.Response, error) {
		if r.Method == http.MethodPost {
			r.Header.Set("If-Match", "*")
		}
		return w.operator.Bucket(w.ctx, "shop", "carts", r)
	}}
	w.must(refusing.Import(t.Context(), strings.NewReader(`{"key": "a", "value": "1"} {"key": "b", "value": "2"} {"key": "b", "deleted": true}`)))
	w.expectValues("carts", map[string]string{"a": untyped + "1", "b": ""})

	var records strings.Builder
	for n := range 200 {
		fmt.Fprintf(&records, `{"key": "n/%d", "value": %q}`, n, strings.Repeat("x", 8000))
	}
	b := &restore.BucketImport{}
	_, err := w.importInto("carts", b, records.String())
	w.contains(fmt.Sprint(err), `write "n/`)
	w.contains(fmt.Sprint(err), "is full")
	if stored := strings.Count(w.bucket("GET", "", ""), `"n/`); stored == 0 || stored != b.Written {
		t.Errorf("%d keys are stored, and %d are reported", stored, b.Written)
	}
}

func TestImportDoesNotRepeatABatchThatMayHaveBeenApplied(t *testing.T) {
	b := &restore.BucketImport{Bucket: func(r *http.Request) (*http.Response, error) {
		if r.Method != http.MethodPost {
			t.Errorf("%s would fire its trigger again", r.URL.Path)
		}
		return nil, errInjected
	}}
	if err := b.Import(t.Context(), strings.NewReader(`{"key": "a", "value": "1"}`)); !errors.Is(err, errInjected) {
		t.Errorf("got %v", err)
	}
}

func TestUndoFileCoversABatchThatMayHaveBeenApplied(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	w.deploy("")
	w.bucket("PUT", "a", "before")

	undo, err := restore.CreateUndoFile(filepath.Join(t.TempDir(), "undo"))
	w.must(err)
	defer undo.Close()
	b := &restore.BucketImport{Undo: undo, Bucket: func(r *http.Request) (*http.Response, error) {
		response, err := w.operator.Bucket(w.ctx, "shop", "carts", r)
		if err == nil && r.Method == http.MethodPost {
			response.Body.Close()
			return nil, errInjected
		}
		return response, err
	}}
	if err := b.Import(t.Context(), strings.NewReader(`{"key": "a", "value": "1"}`)); !errors.Is(err, errInjected) {
		t.Fatalf("got %v", err)
	}
	w.expectValues("carts", map[string]string{"a": untyped + "1"})

	_, err = w.importInto("carts", &restore.BucketImport{}, w.read(os.Open(undo.Name())))
	w.must(err)
	w.expectValues("carts", map[string]string{"a": untyped + "before"})
}
