package state

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/guest/queue"
)

// Batch collects operations on the function's buckets and queues, which Commit applies atomically. The zero value is
// an empty batch. A batch can have 1,000 operations and about 6 MB of values.
//
//	var batch state.Batch
//	batch.Check(stock, "tea", tea.ETag)
//	batch.Add(stock, "tea", -1)
//	batch.Send("shipping", queue.Message{Data: order})
//	_, err := batch.Commit(ctx)
type Batch struct {
	operations []operation
	bucket     Bucket // the first bucket that an operation names, which receives the request
	err        error  // the error of the first invalid operation
}

// Result is the result of one operation in a Batch.
type Result struct {
	ETag string `json:"etag"`         // for Put and Add: the key's new ETag
	Sum  int64  `json:"value,string"` // for Add: the key's new value
	ID   string `json:"id"`           // for Send: the message's ID
}

// operation is an operation in the format of the HTTP API. Pointers mark the fields whose zero value must be sent.
type operation struct {
	Op     string          `json:"op"`
	Bucket Bucket          `json:"bucket,omitempty"`
	Key    string          `json:"key,omitempty"`
	Queue  queue.Queue     `json:"queue,omitempty"`
	ID     string          `json:"id,omitempty"`
	ETag   json.RawMessage `json:"etag,omitempty"`
	Base64 *string         `json:"base64,omitempty"`
	Type   string          `json:"type,omitempty"`
	Delta  *int64          `json:"delta,omitempty"`
	TTL    string          `json:"ttl,omitempty"`
	Delay  string          `json:"delay,omitempty"`
}

// Check makes Commit fail with ErrChanged unless the key has this ETag. An empty ETag requires that the key does not
// exist, and "*" that it exists. All checks see the state before the batch, regardless of their position in it.
func (b *Batch) Check(bucket Bucket, key, etag string) {
	op := operation{Op: "check", Bucket: bucket, Key: key, ETag: json.RawMessage("null")}
	if etag != "" {
		op.ETag, _ = json.Marshal(etag) // encoding a string cannot fail
	}
	b.append(op)
}

// Put adds a [Bucket.Put] to the batch.
func (b *Batch) Put(bucket Bucket, key string, value []byte) {
	b.append(operation{Op: "put", Bucket: bucket, Key: key, Base64: encodeBase64(value), Type: valueMediaType})
}

// PutTTL adds a [Bucket.PutTTL] to the batch.
func (b *Batch) PutTTL(bucket Bucket, key string, value []byte, ttl time.Duration) {
	b.Put(bucket, key, value)
	b.setTTL(ttl)
}

// Add adds a [Bucket.Add] to the batch.
func (b *Batch) Add(bucket Bucket, key string, n int64) {
	b.append(operation{Op: "add", Bucket: bucket, Key: key, Delta: &n})
}

// AddTTL adds a [Bucket.AddTTL] to the batch.
func (b *Batch) AddTTL(bucket Bucket, key string, n int64, ttl time.Duration) {
	b.Add(bucket, key, n)
	b.setTTL(ttl)
}

// Delete adds a [Bucket.Delete] to the batch.
func (b *Batch) Delete(bucket Bucket, key string) {
	b.append(operation{Op: "delete", Bucket: bucket, Key: key})
}

// Send adds a [queue.Queue.Send] to the batch. The queue must belong to this function, and m.Encoding must be empty.
func (b *Batch) Send(q queue.Queue, m queue.Message) {
	op := operation{Op: "send", Queue: q, ID: m.ID, Base64: encodeBase64(m.Data), Type: m.Type}
	if m.Delay > 0 {
		op.Delay = m.Delay.String()
	}
	if m.Encoding != "" {
		b.fail(errors.New("a message in a batch cannot have an Encoding: send it uncompressed"))
	}
	b.append(op)
}

// Commit applies all operations or none, and returns one result for each, in order. It returns ErrChanged if a check
// fails. If the error reports status 503 or a canceled context, the batch may or may not have been applied.
func (b *Batch) Commit(ctx context.Context) ([]Result, error) {
	switch {
	case b.err != nil:
		return nil, b.err
	case len(b.operations) == 0:
		return nil, nil
	case b.bucket == "":
		return nil, errors.New("state: the batch names no bucket: add an operation on a key, or use Queue.Send")
	}
	request, err := json.Marshal(map[string]any{"operations": b.operations})
	if err != nil {
		return nil, err
	}
	_, body, err := b.bucket.send(ctx, http.MethodPost, "", "batch", "content-type: application/json\n", request)
	if err != nil {
		return nil, err
	}
	var response struct {
		Results []Result `json:"results"`
	}
	if err := json.Unmarshal(body, &response); err != nil {
		return nil, fmt.Errorf("state %s: invalid batch response: %w", b.bucket, err)
	}
	return response.Results, nil
}

func (b *Batch) append(op operation) {
	if op.Op != "send" && op.Bucket == "" { // the server would use the bucket of another operation
		b.fail(errors.New("the bucket name is empty"))
	}
	for _, name := range []string{op.Key, op.ID} {
		if !utf8.ValidString(name) { // encoding/json would replace the invalid bytes
			b.fail(fmt.Errorf("%.80q is not valid UTF-8", name))
		}
	}
	b.bucket = cmp.Or(b.bucket, op.Bucket)
	b.operations = append(b.operations, op)
}

// setTTL sets the TTL of the last operation.
func (b *Batch) setTTL(ttl time.Duration) {
	seconds, err := formatTTL(ttl)
	if err != nil {
		b.fail(err)
	}
	b.operations[len(b.operations)-1].TTL = seconds
}

// fail records an error for Commit to return.
func (b *Batch) fail(err error) {
	if b.err == nil {
		b.err = fmt.Errorf("state: invalid batch: %w", err)
	}
}

func encodeBase64(data []byte) *string { return new(base64.StdEncoding.EncodeToString(data)) }
