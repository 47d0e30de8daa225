package restore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/keyedbatch"
	"github.com/perigee-edge/perigee/storage/kv"
)

// A group is a run of records with different keys. Its small records share one request and one commit.
const (
	maxGroupRecords = 500 // with a check for each, the limit of a batch
	maxGroupBytes   = 1 << 20

	// maxBatchedBytes is about the size from which a value costs more as JSON than in a request of its own.
	maxBatchedBytes = 8 << 10
)

// write applies the selected records in groups.
func (b *BucketImport) write(ctx context.Context, from io.Reader, selects pass) error {
	var group []importRecord
	var size int64
	keys := map[string]bool{}

	err := b.each(from, func(i int, e importRecord) error {
		if !selects(i) {
			return nil
		}

		// Large values still have to share their round trips.
		isFull := len(group) == maxGroupRecords || (size >= maxGroupBytes && len(group) >= keyedbatch.Size)
		if isFull || keys[e.Key] {
			if err := b.writeGroup(ctx, group); err != nil {
				return err
			}
			group, size = nil, 0
			clear(keys)
		}

		group = append(group, e)
		size += e.cost()
		keys[e.Key] = true
		return nil
	})
	if err != nil {
		return err
	}
	return b.writeGroup(ctx, group)
}

func (b *BucketImport) writeGroup(ctx context.Context, group []importRecord) error {
	if !b.writesSingly {
		err := b.writeBatch(ctx, slices.DeleteFunc(slices.Clone(group), needsOwnRequest))
		switch {
		case err == nil:
			group = slices.DeleteFunc(group, func(e importRecord) bool { return !needsOwnRequest(e) })
		case errors.Is(err, fs.ErrInvalid):
			// Buckets in NATS and the gateway's own take no batches, a full disk takes only single deletions, and an app
			// may be writing the same keys. Single writes either succeed or name the key at fault.
			b.writesSingly = true
		default:
			return err
		}
	}
	return concurrently(group, func(_ int, e importRecord) error { return b.apply(ctx, e) })
}

// writeBatch writes records together. If the store refuses them, neither the bucket nor the undo file has changed.
func (b *BucketImport) writeBatch(ctx context.Context, records []importRecord) error {
	changes, earlier, err := b.findChanges(ctx, records)
	if err != nil || len(changes) == 0 {
		return err
	}
	if b.Undo == nil {
		return b.sendBatch(ctx, nil, changes)
	}

	undoSize, err := b.Undo.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}

	// Reading a group takes many round trips. Without the checks, a value that an app has written since then would be lost
	// for good.
	var checks []kv.Operation
	for _, value := range earlier {
		if b.saved[value.Key] {
			continue
		}
		if err := b.save(value.importRecord); err != nil {
			return fmt.Errorf("save the earlier value of %q: %w", value.Key, err)
		}
		etag, _ := json.Marshal(value.etag) // a string always encodes
		checks = append(checks, kv.Operation{Op: "check", Key: value.Key, ETag: etag})
	}

	err = b.sendBatch(ctx, checks, changes)
	if !errors.Is(err, fs.ErrInvalid) {
		return err
	}

	for _, check := range checks {
		delete(b.saved, check.Key)
	}
	_, seekErr := b.Undo.Seek(undoSize, io.SeekStart)
	return cmp.Or(seekErr, b.Undo.Truncate(undoSize), err)
}

// findChanges returns the records that have to be written, and the values that they replace if it had to read those.
func (b *BucketImport) findChanges(ctx context.Context, records []importRecord) (changes []importRecord, earlier []storedValue, _ error) {
	if b.Undo == nil && !b.SkipEqual {
		return records, nil, nil
	}

	present := make([]storedValue, len(records))
	err := concurrently(records, func(i int, e importRecord) (err error) {
		present[i], err = b.read(ctx, e.Key)
		return err
	})

	for i, e := range records {
		if !b.SkipEqual || !present[i].sameValue(e) {
			changes = append(changes, e)
			earlier = append(earlier, present[i])
		}
	}
	return changes, earlier, err
}

// needsOwnRequest is also true of a type with surrounding spaces, which a batch would store with them.
func needsOwnRequest(e importRecord) bool {
	return len(e.Data()) > maxBatchedBytes || strings.TrimSpace(e.Type) != e.Type
}

func (b *BucketImport) sendBatch(ctx context.Context, checks []kv.Operation, records []importRecord) error {
	operations := slices.Clone(checks)
	for _, e := range records {
		o := kv.Operation{Op: "put", Key: e.Key, Type: e.Type, Value: append([]byte{}, e.Data()...)}
		if e.Deleted {
			o = kv.Operation{Op: "delete", Key: e.Key}
		}
		operations = append(operations, o)
	}
	if err := b.Bucket.Batch(ctx, operations); err != nil {
		return fmt.Errorf("write the batch that starts with %q: %w", records[0].Key, err)
	}

	for _, e := range records {
		b.count(e)
	}
	return nil
}

func concurrently(records []importRecord, f func(index int, e importRecord) error) error {
	var requests keyedbatch.Batch
	for i, e := range records {
		if err := requests.Start(e.Key, func() error { return f(i, e) }); err != nil {
			return err
		}
	}
	return requests.Wait()
}
