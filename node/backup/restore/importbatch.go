package restore

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/keyedbatch"
)

// A group is a run of records with different keys. Its small records share one request and one commit.
const (
	maxGroupRecords = 500 // with a check for each, the limit of a batch
	maxGroupBytes   = 1 << 20

	// maxBatchedBytes is about the size from which a value costs more as JSON than in a request of its own.
	maxBatchedBytes = 8 << 10
)

// write applies the selected records in groups.
func (b *BucketImport) write(from io.Reader, selects pass) error {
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
			if err := b.writeGroup(group); err != nil {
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
	return b.writeGroup(group)
}

func (b *BucketImport) writeGroup(group []importRecord) error {
	if !b.writesSingly {
		err := b.writeBatch(slices.DeleteFunc(slices.Clone(group), needsOwnRequest))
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
	return concurrently(group, func(_ int, e importRecord) error { return b.apply(e) })
}

// operation is an element of a batch (docs/reference/state-api.md).
type operation struct {
	Op     string          `json:"op"`
	Key    string          `json:"key"`
	ETag   json.RawMessage `json:"etag,omitempty"`
	Type   string          `json:"type,omitempty"`
	Base64 []byte          `json:"base64,omitzero"`
}

// writeBatch writes records together. If the store refuses them, neither the bucket nor the undo file has changed.
func (b *BucketImport) writeBatch(records []importRecord) error {
	changes, earlier, err := b.findChanges(records)
	if err != nil || len(changes) == 0 {
		return err
	}
	if b.Undo == nil {
		return b.sendBatch(nil, changes)
	}

	undoSize, err := b.Undo.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}

	// Reading a group takes many round trips. Without the checks, a value that an app has written since then would be lost
	// for good.
	var checks []operation
	for _, value := range earlier {
		if b.saved[value.Key] {
			continue
		}
		if err := b.save(value.importRecord); err != nil {
			return fmt.Errorf("save the earlier value of %q: %w", value.Key, err)
		}
		etag, _ := json.Marshal(value.etag) // a string always encodes
		checks = append(checks, operation{Op: "check", Key: value.Key, ETag: etag})
	}

	err = b.sendBatch(checks, changes)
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
func (b *BucketImport) findChanges(records []importRecord) (changes []importRecord, earlier []storedValue, _ error) {
	if b.Undo == nil && !b.SkipEqual {
		return records, nil, nil
	}

	present := make([]storedValue, len(records))
	err := concurrently(records, func(i int, e importRecord) (err error) {
		present[i], err = b.read(e.Key)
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

func (b *BucketImport) sendBatch(checks []operation, records []importRecord) error {
	operations := slices.Clone(checks)
	for _, e := range records {
		o := operation{Op: "put", Key: e.Key, Type: e.Type, Base64: append([]byte{}, e.Data()...)}
		if e.Deleted {
			o = operation{Op: "delete", Key: e.Key}
		}
		operations = append(operations, o)
	}
	body, _ := json.Marshal(map[string]any{"operations": operations}) // strings and bytes always encode

	r := keyRequest(http.MethodPost, "", bytes.NewReader(body))
	r.URL.RawQuery = "batch"
	resp, err := b.Send(r)
	if err != nil {
		return fmt.Errorf("write the batch that starts with %q: %w", records[0].Key, err)
	}

	for _, e := range records {
		b.count(e)
	}
	return resp.Body.Close()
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
