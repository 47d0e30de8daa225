package storeimport

import (
	"bytes"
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

// A group is a run of records with different keys. Its earlier values are saved before any of it is written, and its small
// records share one request and one commit.
const (
	maxGroupRecords = 1000 // the limit of a batch
	maxGroupBytes   = 1 << 20

	// maxBatchedBytes is about the size from which a value costs more as JSON than in a request of its own.
	maxBatchedBytes = 8 << 10
)

// write applies the selected records in groups.
func (b *Bucket) write(from io.Reader, selects pass) error {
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

func (b *Bucket) writeGroup(group []importRecord) error {
	group, err := b.saveEarlierValues(group)
	if err != nil {
		return err
	}

	// Buckets in NATS and the gateway's own take no batches, and a full disk takes only single deletions. A refused batch has
	// changed nothing, so single writes either succeed or name the key at fault.
	err = b.sendBatch(slices.DeleteFunc(slices.Clone(group), needsOwnRequest))
	if err == nil {
		group = slices.DeleteFunc(group, func(e importRecord) bool { return !needsOwnRequest(e) })
	} else if !errors.Is(err, fs.ErrInvalid) {
		return err
	}
	return concurrently(group, func(_ int, e importRecord) error { return b.send(e) })
}

// saveEarlierValues adds a group to the undo file, and returns the records that have to be written.
func (b *Bucket) saveEarlierValues(group []importRecord) (changes []importRecord, _ error) {
	if b.Undo == nil && !b.SkipEqual {
		return group, nil
	}

	isSkipped := make([]bool, len(group))
	err := concurrently(group, func(i int, e importRecord) error {
		present, err := b.read(e.Key)
		if err != nil {
			return err
		}

		isSkipped[i] = b.SkipEqual && present.sameValue(e)
		if isSkipped[i] {
			return nil
		}
		if err := b.save(present); err != nil {
			return fmt.Errorf("save the earlier value of %q: %w", e.Key, err)
		}
		return nil
	})

	for i, e := range group {
		if !isSkipped[i] {
			changes = append(changes, e)
		}
	}
	return changes, err
}

// needsOwnRequest is also true of a type with surrounding spaces, which a batch would store with them.
func needsOwnRequest(e importRecord) bool {
	return len(e.Data()) > maxBatchedBytes || strings.TrimSpace(e.Type) != e.Type
}

func (b *Bucket) sendBatch(records []importRecord) error {
	if len(records) == 0 {
		return nil
	}

	type operation struct {
		Op     string `json:"op"`
		Key    string `json:"key"`
		Type   string `json:"type,omitempty"`
		Base64 []byte `json:"base64,omitzero"`
	}
	operations := make([]operation, len(records))
	for i, e := range records {
		operations[i] = operation{Op: "put", Key: e.Key, Type: e.Type, Base64: append([]byte{}, e.Data()...)}
		if e.Deleted {
			operations[i] = operation{Op: "delete", Key: e.Key}
		}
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
