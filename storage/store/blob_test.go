package store

import (
	"bufio"
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// blobScript applies operations to the store "files" at a time that the test controls.
type blobScript struct {
	*testing.T
	db  *DB
	now time.Time
}

func (s *blobScript) do(want Failure, kind OpKind, key string, data []byte, args BlobOp) {
	s.Helper()
	update(s, s.db, func(tx *Tx) {
		c := newCommand(s.now, Op{Kind: kind, Bucket: "files", Key: key, Value: data, Blob: &args})
		must(s, c.Validate())
		if got := tx.Apply(1, c).Failure; got != want {
			s.Errorf("operation %d on %q with %+v: failure %d, want %d", kind, key, args, got, want)
		}
	})
}

func (s *blobScript) put(key string, data []byte, args BlobOp) {
	s.Helper()
	for args.Size, args.ETag = int64(len(data)), "etag"; len(data) > BlobChunkBytes; data, args.Offset = data[BlobChunkBytes:], args.Offset+BlobChunkBytes {
		s.do(Succeeded, OpBlobChunk, key, data[:BlobChunkBytes], args)
	}
	s.do(Succeeded, OpBlobPut, key, data, args)
}

// sweepAfter lets time pass, and returns the number of blobs and chunks after all sweeps that are due.
func (s *blobScript) sweepAfter(d time.Duration) (rows [2]int64) {
	s.now = s.now.Add(d)
	update(s, s.db, func(tx *Tx) {
		for next := tx.NextSweep(); !next.IsZero() && !next.After(s.now) && tx.err == nil; next = tx.NextSweep() {
			tx.Apply(1, newCommand(s.now, Op{Kind: OpSweep}))
		}
		rows = [2]int64{tx.queryInt("SELECT count(*) FROM blobs"), tx.queryInt("SELECT count(*) FROM blob_chunks")}
		if stored := tx.queryInt("SELECT sum(length(data)) FROM blob_chunks"); stored != tx.Size() {
			s.Errorf("the chunks have %d bytes, but the stores count %d", stored, tx.Size())
		}
	})
	return rows
}

func blobData(seed byte, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func TestBlobSweepsDeleteExactlyWhatHasExpired(t *testing.T) {
	s, two := &blobScript{t, newDB(t), epoch}, blobData(1, BlobChunkBytes+1)
	s.put("replaced", two, BlobOp{Upload: "old"})
	s.put("replaced", []byte("x"), BlobOp{Upload: "new"})
	s.do(Succeeded, OpBlobChunk, "stalled", two[:BlobChunkBytes], BlobOp{Upload: "stalled"})
	for _, id := range []string{"abandoned", "completed"} {
		s.do(Succeeded, OpBlobStart, id, nil, BlobOp{Multipart: id})
		s.put(id, two, BlobOp{Upload: id + "1", Multipart: id, Part: 1})
		s.put(id, []byte("y"), BlobOp{Upload: id + "2", Multipart: id, Part: 2})
	}
	s.do(BlobPartMissing, OpBlobComplete, "completed", nil, BlobOp{Multipart: "completed", Parts: []string{"abandoned1"}})
	s.do(Succeeded, OpBlobComplete, "completed", nil, BlobOp{Multipart: "completed", Parts: []string{"completed1"}, ETag: "etag"})

	restored := emptyDB(t)
	must(t, restored.ReadSnapshot(bufio.NewReader(bytes.NewReader(snapshot(t, s.db)))))
	if digest(t, restored) != digest(t, s.db) {
		t.Error("a snapshot differs")
	}
	for _, step := range []struct {
		after time.Duration
		rows  [2]int64
	}{{time.Minute, [2]int64{8, 9}}, {time.Hour, [2]int64{6, 6}}, {multipartLifetime, [2]int64{3, 3}}} {
		if rows := s.sweepAfter(step.after); rows != step.rows {
			t.Errorf("after %v more: %d blobs and chunks, want %d", step.after, rows, step.rows)
		}
	}
	s.do(BlobUploadMissing, OpBlobPut, "stalled", []byte("z"), BlobOp{Upload: "stalled", Offset: BlobChunkBytes, Size: BlobChunkBytes + 1})
	view(t, s.db, func(tx *Tx) {
		if !bytes.Equal(tx.ReadBlob("completed", 0, int64(len(two))), two) || tx.ReadBlob("old", 0, 1) != nil {
			t.Error("the sweeps have deleted the wrong data")
		}
	})
	s.do(Succeeded, OpBlobLifecycle, "", nil, BlobOp{Step: DropBlobStore})
	if rows := s.sweepAfter(0); rows != [2]int64{} {
		t.Errorf("a dropped store has left %d blobs and chunks", rows)
	}
}

func TestSalvageKeepsIntactBlobsOnly(t *testing.T) {
	s := &blobScript{t, newDB(t), epoch}
	for i := range 3 {
		s.put(fmt.Sprint(i), blobData(byte(i), BlobChunkBytes+9999), BlobOp{Upload: fmt.Sprint("token", i)})
	}
	s.db.Release()
	path := filepath.Join(s.db.Dir(), fileName)
	file, err := os.ReadFile(path)
	must(t, err)
	file[bytes.Index(file, blobData(1, BlobChunkBytes+9999)[BlobChunkBytes+9000:][:16])] ^= 1
	must(t, os.WriteFile(path, file, 0o600))

	from := s.db
	s.db = emptyDB(t)
	if lost, err := Salvage(from, s.db); lost != 1 || err != nil {
		t.Fatalf("%d lost, %v", lost, err)
	}
	view(t, s.db, func(tx *Tx) {
		for i := range 3 {
			b := tx.Blob(tx.BlobStore("files"), fmt.Sprint(i))
			if (b == nil) != (i == 1) || (b != nil && !bytes.Equal(tx.ReadBlob(b.Token, 0, b.Size), blobData(byte(i), BlobChunkBytes+9999))) {
				t.Errorf("object %d: %+v", i, b)
			}
		}
	})
	if rows := s.sweepAfter(0); rows != [2]int64{2, 4} {
		t.Errorf("%d blobs and chunks remain", rows)
	}
}
