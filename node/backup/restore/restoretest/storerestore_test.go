package restoretest

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

func (w *world) store(name string) restore.StoreOptions {
	o, err := restore.SelectStore(&w.function().Live.Manifest, name)
	w.must(err)
	o.UndoPath = filepath.Join(w.t.TempDir(), "undo")
	return o
}

func TestFailedRestoreOfABucketCanBeUndone(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	w.deploy("")
	w.bucket("PUT", "large", strings.Repeat("x", 100_000)) // it is not written in a batch
	s, _, second := w.twoRevisions()
	w.bucket("PUT", "added", "later")
	w.bucket("PUT", "large", "shrunk")
	for _, request := range []string{"GET /v1/state", "GET .*order", "GET .*carts.*(/|%2F)k$", "POST .*batch", "PUT "} {
		var result restore.RestoredItems
		w.failing(fault{request: request, late: true}, func() (err error) {
			result, err = w.RestoreItems(w.ctx, s, w.store("carts"))
			return err
		})
		if result.UndoFile != "" {
			undo := restore.BucketImport{Bucket: kv.Via(w.operator, "shop", "carts")}
			w.must(undo.Import(w.ctx, strings.NewReader(w.read(os.Open(result.UndoFile)))))
		}
		w.expect(second, "new")
		w.contains(w.bucket("GET", "added", ""), "later")
		w.contains(w.bucket("GET", "large", ""), "shrunk")
	}
	w.contains(w.warnings, "expire after 1h")
}

func TestFailedRestoreOfADatabaseChangesNothing(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	w.deploy("[sql.main]")
	db := sqltool.Database{Client: w.Admin.Client, Function: "shop", Name: "main"}
	migrate := func(table string) {
		_, err := db.Migrate(w.ctx, []sqlapi.Migration{{Name: table + ".sql", SQL: "CREATE TABLE " + table + " (v)"}})
		w.must(err)
	}
	migrate("earlier")
	s := w.backup()
	migrate("later")
	for _, request := range []string{"/bookmark", "/import"} {
		w.failing(fault{request: request}, func() error {
			_, _, err := w.RestoreDatabase(w.ctx, s, w.store("main"), db)
			return err
		})
		w.contains(w.read(db.Export(w.ctx, "")), "TABLE later")
	}
}

func TestBlobsThatExceedALimitChangeNothing(t *testing.T) {
	w := newWorld(t, devcluster.Config{})
	w.deploy("[blob.photos]")
	send := func(r *http.Request) (*http.Response, error) { return w.operator.Blob(w.ctx, "shop", "photos", r) }
	load := func(undo *os.File, archive io.Reader) error {
		present, err := w.operator.State(w.ctx, "shop")
		w.must(err)
		_, err = restore.ImportBlobs(send, restore.SpaceOf(present, &w.function().Live.Manifest, perigee.KindBlob, "photos"), undo, archive)
		return err
	}
	archive := func(files ...tar.Header) io.Reader {
		var b bytes.Buffer
		out := tar.NewWriter(&b)
		for _, h := range files {
			w.must(out.WriteHeader(&h))
			_, err := out.Write(make([]byte, h.Size))
			w.must(err)
		}
		return &b
	}
	file := func(name string, kib int64) tar.Header { return tar.Header{Name: name, Size: kib << 10} }
	expect := func(a, b int64) {
		t.Helper()
		for key, kib := range map[string]int64{"a": a, "b": b} {
			if size, err := (&blob.Reverter{Send: send}).Size(key); size != kib<<10 || err != nil {
				t.Fatalf("%s has %d bytes, want %d KiB: %v", key, size, kib, err)
			}
		}
	}
	w.must(load(nil, archive(file("b", 1100))))
	s := w.backup()
	w.must(load(nil, archive(file("a", 1), file("b", 900))))
	w.deploy("[blob.photos]\nsize = '1MiB'")

	_, err := w.RestoreItems(w.ctx, s, w.store("photos"))
	w.contains(fmt.Sprint(err), "raise blob.photos.size")
	w.contains(fmt.Sprint(load(nil, archive(file("a", 2), file("c", 200)))), "raise blob.photos.size")
	w.contains(fmt.Sprint(load(nil, archive(file("a", 2), file(strings.Repeat("k", 1025), 1)))), "nothing was written")
	expect(1, 900)

	undo, err := restore.CreateUndoFile(w.store("photos").UndoPath)
	w.must(err)
	defer undo.Close()
	w.must(load(undo, archive(file("a", 900), file("b", 2)))) // it fits only in the other order
	expect(900, 2)
	w.must(load(nil, strings.NewReader(w.read(os.Open(undo.Name())))))
	expect(1, 900)
}
