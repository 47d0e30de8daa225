package store

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"
)

func TestDroppedBucketIsErasedFromFiles(t *testing.T) {
	for name, maxRewrite := range map[string]int64{"small database": maxRewriteBytes, "large database": 0} {
		t.Run(name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			db, err := Create(filepath.Join(t.TempDir(), "db"))
			must(err)
			defer db.Close()
			index, deleted := uint64(0), false
			apply := func(ops ...Op) {
				t.Helper()
				index++
				must(db.Update(NoSync, func(tx *Tx) error {
					tx.Apply(index, &Command{ID: NewRequestID(time.Now()), Time: time.Now().UnixMilli(), Ops: ops})
					deleted = tx.DeletedData()
					return nil
				}))
			}
			stored := func(text string) (found bool) {
				for _, suffix := range []string{"", "-wal"} {
					data, err := os.ReadFile(filepath.Join(db.Dir(), fileName+suffix))
					must(err)
					found = found || bytes.Contains(data, []byte(text))
				}
				return found
			}
			for i := range 40 {
				apply(Op{Kind: OpPut, Bucket: "gone", Key: "secret" + strconv.Itoa(i%30), Value: bytes.Repeat([]byte("secret"), 1+i*i)},
					Op{Kind: OpPut, Bucket: "kept", Key: strconv.Itoa(i), Value: []byte("public")})
			}
			apply(Op{Kind: OpDrop, Bucket: "gone"})
			if apply(Op{Kind: OpSweep}); !deleted || !stored("secret") {
				t.Fatalf("before the erasure: deleted = %v, in the files = %v", deleted, stored("secret"))
			}
			must(db.View(func(tx *Tx) error {
				tx.Buckets()
				if done, err := db.erase(maxRewrite); done || err != nil {
					t.Errorf("during a read: done = %v, %v", done, err)
				}
				return nil
			}))
			if done, err := db.erase(maxRewrite); !done || err != nil || stored("secret") || !stored("public") {
				t.Errorf("done = %v, %v; the files have the deleted data: %v, the other data: %v", done, err, stored("secret"), stored("public"))
			}
			apply(Op{Kind: OpPut, Bucket: "kept", Key: "later"})
			db.Close()
			reopened := Open(db.Dir())
			defer reopened.Close()
			must(reopened.Verify())
		})
	}
}
