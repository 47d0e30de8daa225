package restore

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/sys/keyedbatch"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/nats"
)

// BucketImport is one import into a bucket.
type BucketImport struct {
	Bucket       kv.Bucket
	Space        Space
	KeepsHistory bool      // so an overwritten value may free no space
	Undo         *os.File  // optional; it is not buffered, so it also covers an import that is interrupted
	Oldest       time.Time // records that were modified earlier count as expired, and are skipped
	// SkipEqual leaves equal values alone, so that they keep their ETag and expiry, and cause no events.
	SkipEqual bool
	Progress  func(changed int) // optional

	writesSingly bool // the store has refused a batch

	mu                        sync.Mutex // guards Undo, Progress and the fields below
	Written, Deleted, Expired int
	saved                     map[string]bool
}

// Import writes the records of an export, unless any of them is invalid. If a key is repeated, the later record wins.
func (b *BucketImport) Import(ctx context.Context, in io.Reader) error {
	b.saved = map[string]bool{}
	return withInput(in, func(open func() io.Reader) error {
		var writes []write
		err := b.each(open(), func(_ int, e importRecord) error {
			if size := len(e.Data()); size > nats.MaxValue {
				return fmt.Errorf("the value of %.80q has %d bytes, but the limit is %d: split it, or put it in a blob store", e.Key, size, nats.MaxValue)
			}
			if b.Space.Limit > 0 {
				writes = append(writes, write{e.Key, e.cost()})
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("nothing was written: %w", err)
		}

		passes, err := b.plan(ctx, writes, open)
		if err != nil {
			return err
		}
		for _, selects := range passes {
			if err := b.write(ctx, open(), selects); err != nil {
				return err
			}
		}
		return nil
	})
}

func (b *BucketImport) plan(ctx context.Context, writes []write, open func() io.Reader) ([]pass, error) {
	var equal sync.Map // only with a history does it matter which writes are skipped
	if b.KeepsHistory && b.SkipEqual && b.Space.Limit > 0 {
		var reads keyedbatch.Batch
		err := b.each(open(), func(_ int, e importRecord) error {
			return reads.Start(e.Key, func() error {
				present, err := b.read(ctx, e.Key)
				equal.Store(e.Key, present.sameValue(e))
				return err
			})
		})
		if err := cmp.Or(err, reads.Wait()); err != nil {
			return nil, err
		}
	}
	return b.Space.plan(writes, func(w write) (int64, error) {
		if skipped, _ := equal.Load(w.key); b.KeepsHistory && w.size > 0 && skipped != true {
			return 0, nil
		}
		present, err := b.read(ctx, w.key)
		if present.Type == untyped { // it may be stored without a type
			present.Type = ""
		}
		return present.cost(), err
	})
}

// each calls f for the records that have not expired.
func (b *BucketImport) each(from io.Reader, f func(index int, e importRecord) error) error {
	in := newImportReader(from)
	b.Expired = 0
	for index := 0; ; {
		switch e, err := in.next(); {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case !e.Modified.IsZero() && e.Modified.Before(b.Oldest):
			b.Expired++
		default:
			if err := f(index, e); err != nil {
				return err
			}
			index++
		}
	}
}

// apply writes one record in a request of its own.
func (b *BucketImport) apply(ctx context.Context, e importRecord) error {
	if b.Undo != nil || b.SkipEqual {
		present, err := b.read(ctx, e.Key)
		if err != nil || (b.SkipEqual && present.sameValue(e)) {
			return err
		}
		if err := b.save(present.importRecord); err != nil {
			return fmt.Errorf("save the earlier value of %q: %w", e.Key, err)
		}
	}

	var err error
	if e.Deleted {
		err = b.Bucket.Delete(ctx, e.Key)
	} else {
		_, err = b.Bucket.Put(ctx, e.Key, bytes.NewReader(e.Data()), kv.PutOptions{Type: e.Type})
	}
	if err != nil {
		return fmt.Errorf("write %q: %w", e.Key, err)
	}
	b.count(e)
	return nil
}

// count reports a record that has been applied.
func (b *BucketImport) count(e importRecord) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e.Deleted {
		b.Deleted++
	} else {
		b.Written++
	}
	if b.Progress != nil {
		b.Progress(b.Written + b.Deleted)
	}
}

// save records a value, unless an earlier one is recorded. It leaves out the modification time, because an import would skip an
// expired record and keep the wrong value.
func (b *BucketImport) save(e importRecord) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.Undo == nil || b.saved[e.Key] {
		return nil
	}
	b.saved[e.Key] = true
	record := struct {
		Tag     string  `json:"etag"` // must come first
		Key     string  `json:"key"`
		Type    string  `json:"type,omitempty"`
		Value   *string `json:"value,omitempty"`
		Base64  []byte  `json:"base64,omitempty"`
		Deleted bool    `json:"deleted,omitempty"`
	}{Tag: selection.UndoTag, Key: e.Key}
	if e.Type != untyped { // naming the default would take more space than the value had
		record.Type = e.Type
	}
	switch value := e.Data(); {
	case e.Deleted:
		record.Deleted = true
	case utf8.Valid(value):
		record.Value = new(string(value))
	default:
		record.Base64 = value
	}
	return json.NewEncoder(b.Undo).Encode(record)
}

// storedValue is the present value of a key, or its absence.
type storedValue struct {
	importRecord
	etag *string // nil if the key has no value
}

func (b *BucketImport) read(ctx context.Context, key string) (e storedValue, err error) {
	value, err := b.Bucket.Get(ctx, key)
	e.Key, e.Deleted = key, errors.Is(err, fs.ErrNotExist)
	if e.Deleted {
		return e, nil
	} else if err != nil {
		return e, fmt.Errorf("read %q: %w", key, err)
	}
	e.Type = value.Type
	e.Base64 = value.Data
	e.etag = &value.ETag
	return e, nil
}
