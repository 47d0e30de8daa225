package restore

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/store"
)

// Store is one bucket, database or blob store in a backup.
type Store struct {
	perigee.KeptStore
	data Data
}

// Store finds a store by its perigee.KeptStore.Kind and its stored name.
func (d Data) Store(kind, name string) (Store, error) {
	stores, err := d.Stores()
	if err != nil {
		return Store{}, err
	}
	i := slices.IndexFunc(stores, func(k perigee.KeptStore) bool { return k.Kind == kind && k.Bucket == name })
	if i < 0 {
		var names []string
		for _, k := range stores {
			names = append(names, kv.Describe(k))
		}
		return Store{}, fmt.Errorf("the backup has no store %s of this kind; it has %s", name, cmp.Or(strings.Join(names, ", "), "none"))
	}
	if stores[i].Location != "" {
		return Store{}, fmt.Errorf("no backup has the objects of %s: use the tools of that service", kv.Describe(stores[i]))
	}
	return Store{stores[i], d}, nil
}

// Export passes the store to use, in the format of `perigee state export`.
func (s Store) Export(use func(io.Reader) error) error {
	return pipe(func(w io.Writer) error { return s.data.Export(s.KeptStore, w) }, use)
}

// pipe returns when both functions have. An error of write reaches read.
func pipe(write func(io.Writer) error, read func(io.Reader) error) error {
	w, done := startPipedRequest(read)
	w.CloseWithError(write(w))
	return <-done
}

// BucketChanges passes the input of `perigee state import` to use. Importing it makes the live bucket equal to this one, or
// only one key if key is not "". Deletions come first, to make room.
func (s Store) BucketChanges(ctx context.Context, live kv.Bucket, key string, use func(io.Reader) error) error {
	if key != "" {
		record, err := s.record(key)
		if err != nil {
			return err
		}
		return use(bytes.NewReader(record))
	}
	return pipe(func(w io.Writer) error {
		if err := s.data.DB().View(func(tx *store.Tx) error { return s.writeDeletions(ctx, tx, live, w) }); err != nil {
			return err
		}
		return s.data.Export(s.KeptStore, w)
	}, use)
}

// entry returns nil if a key has no value, or one that has expired by now.
func (s Store) entry(tx *store.Tx, key string) *store.Entry {
	if b := tx.Bucket(s.Bucket); b != nil {
		if e := tx.Get(b, key); e != nil && e.HasValue(b.Limits, time.Now()) {
			return e
		}
	}
	return nil
}

func (s Store) record(key string) (record []byte, err error) {
	err = s.data.DB().View(func(tx *store.Tx) error {
		e := s.entry(tx, key)
		if e == nil {
			return fmt.Errorf("the backup has no key %.80q, or its value has expired: choose another time", key)
		}
		record, err = json.Marshal(map[string]any{"key": key, "type": e.Type, "base64": append([]byte{}, e.Value...)})
		return err
	})
	return record, err
}

func (s Store) writeDeletions(ctx context.Context, tx *store.Tx, live kv.Bucket, w io.Writer) error {
	for k, err := range live.List(ctx, kv.ListOptions{ByKey: true}) {
		if err != nil {
			return err
		}
		if s.entry(tx, k.Key) != nil || tx.Err() != nil {
			continue
		}
		if err := json.NewEncoder(w).Encode(map[string]any{"key": k.Key, "deleted": true}); err != nil {
			return err
		}
	}
	return nil
}

// RevertBlobs makes the live blob store equal to this one, or only one object if key is not "".
func (s Store) RevertBlobs(r *blob.Reverter, key string) error {
	return s.data.DB().View(func(tx *store.Tx) error {
		from := tx.BlobStore(s.Bucket)
		if from == nil {
			return tx.Err()
		}
		return r.Revert(tx, from, key)
	})
}
