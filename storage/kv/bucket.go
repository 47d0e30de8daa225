package kv

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// Bucket is the Go API of one bucket. Nodes and the admin API carry bucket operations in the guests' protocol
// (docs/reference/state-api.md), so a Bucket is the function that delivers such a request. Use its methods instead of calling it.
type Bucket func(*http.Request) (*http.Response, error)

// Bucket returns a bucket of a function, which may be one of the gateway's own, such as Schedules.
func (s *Service) Bucket(function, name string) Bucket {
	return func(r *http.Request) (*http.Response, error) { return s.Do(function, name, r) }
}

// Relay reaches buckets from outside a node. *admin.Client implements it.
type Relay interface {
	Bucket(ctx context.Context, function, bucket string, r *http.Request) (*http.Response, error)
}

// Via returns a bucket that is reached through a relay. Its methods return the relay's errors unchanged.
func Via(relay Relay, function, name string) Bucket {
	return func(r *http.Request) (*http.Response, error) { return relay.Bucket(r.Context(), function, name, r) }
}

// WithStatus returns a bucket whose errors begin with the HTTP status even if they arise on this node, as those of another
// node do.
func (b Bucket) WithStatus() Bucket {
	return func(r *http.Request) (*http.Response, error) {
		resp, err := b(r)
		if resp != nil {
			return resp, nil // the response describes the error
		}
		return nil, err
	}
}

// Value is the content of a key.
type Value struct {
	Data []byte
	Type string // media type
	ETag string
}

// Get returns the value of a key. If it has none, the error is fs.ErrNotExist.
func (b Bucket) Get(ctx context.Context, key string) (Value, error) {
	h, data, err := b.send(newRequest(ctx, http.MethodGet, key, "", nil))
	return Value{Data: data, Type: h.Get("Content-Type"), ETag: h.Get("Etag")}, err
}

// PutOptions holds the optional parts of a write.
type PutOptions struct {
	Type  string // media type
	Quiet bool   // the write fires no trigger

	// IfETag makes the write fail with ErrConflict unless the key has this ETag, or has no value if it points to "".
	IfETag *string
}

// ErrConflict means that a key does not have the ETag that a write expects.
var ErrConflict = errors.New("the key has changed")

// Put sets the value of a key, and returns its new ETag. A nil value is empty.
func (b Bucket) Put(ctx context.Context, key string, value io.Reader, o PutOptions) (etag string, err error) {
	r := newRequest(ctx, http.MethodPut, key, "", value)
	if o.Type != "" {
		r.Header.Set("Content-Type", o.Type)
	}
	if o.Quiet {
		r.Header.Set(HeaderQuiet, "1")
	}
	switch {
	case o.IfETag == nil:
	case *o.IfETag == "":
		r.Header.Set("If-None-Match", "*")
	default:
		r.Header.Set("If-Match", *o.IfETag)
	}

	h, _, err := b.send(r)
	return h.Get("Etag"), err
}

// Add adds to the integer in a key, and returns the sum.
func (b Bucket) Add(ctx context.Context, key string, delta int64) (int64, error) {
	_, sum, err := b.send(newRequest(ctx, http.MethodPost, key, "add="+strconv.FormatInt(delta, 10), nil))
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(sum), 10, 64)
}

// Delete removes the value of a key, if it has one.
func (b Bucket) Delete(ctx context.Context, key string) error {
	_, _, err := b.send(newRequest(ctx, http.MethodDelete, key, "", nil))
	return err
}

// Operation is an element of a batch.
type Operation struct {
	Op    string          `json:"op"` // check, put or delete
	Key   string          `json:"key"`
	ETag  json.RawMessage `json:"etag,omitempty"` // for a check: a string, or null if the key must have no value
	Type  string          `json:"type,omitempty"`
	Value []byte          `json:"base64,omitzero"` // not nil for a put
}

// Batch applies all operations, or none.
func (b Bucket) Batch(ctx context.Context, operations []Operation) error {
	body, err := json.Marshal(map[string]any{"operations": operations})
	if err != nil {
		return err
	}
	_, _, err = b.send(newRequest(ctx, http.MethodPost, "", "batch", bytes.NewReader(body)))
	return err
}

// ListOptions selects and orders the keys of a listing.
type ListOptions struct {
	Prefix string
	ByKey  bool // otherwise the keys are ordered by their last write, oldest first
}

// List returns the keys that have a value. It requests a page at a time, and ends after an error.
func (b Bucket) List(ctx context.Context, o ListOptions) iter.Seq2[Listed, error] {
	return func(yield func(Listed, error) bool) {
		query := url.Values{"prefix": {o.Prefix}}
		if o.ByKey {
			query.Set("order", "key")
		}

		for {
			var page List
			if err := b.query(ctx, query, &page); err != nil {
				yield(Listed{}, err)
				return
			}
			for _, k := range page.Keys {
				if !yield(k, nil) {
					return
				}
			}
			if page.Next == "" {
				return
			}
			query.Set("from", page.Next)
		}
	}
}

// Changes returns the page of changes that follows a Changes.Mark. If mark is "", the page starts at the time since.
func (b Bucket) Changes(ctx context.Context, prefix, mark string, since time.Time) (Changes, error) {
	query := url.Values{"changes": {""}, "prefix": {prefix}, "after": {mark}}
	if mark == "" {
		query.Set("since", strconv.FormatInt(since.UnixMilli(), 10))
	}
	var page Changes
	err := b.query(ctx, query, &page)
	return page, err
}

// CheckAccess returns an error unless the bucket can be read. It sends no key or value, so it is safe on a node that may not
// see them.
func (b Bucket) CheckAccess(ctx context.Context) error {
	return b.query(ctx, url.Values{"limit": {"1"}}, new(List))
}

// query reads from the whole bucket.
func (b Bucket) query(ctx context.Context, query url.Values, result any) error {
	_, body, err := b.send(newRequest(ctx, http.MethodGet, "", query.Encode(), nil))
	if err != nil {
		return err
	}
	return json.Unmarshal(body, result)
}

func newRequest(ctx context.Context, method, key, query string, body io.Reader) *http.Request {
	r, _ := http.NewRequestWithContext(ctx, method, "/", body) // the method and the URL are constants
	r.URL.Path, r.URL.RawQuery = "/"+key, query
	return r
}

// send delivers a request and reads the response. An unsuccessful status is an error.
func (b Bucket) send(r *http.Request) (http.Header, []byte, error) {
	resp, err := b(r)
	if resp == nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	if err != nil {
		return nil, nil, refusal{resp.StatusCode, err.Error()}
	}

	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, nil, err
	}
	if resp.StatusCode >= http.StatusMultipleChoices {
		return nil, nil, refusal{resp.StatusCode, fmt.Sprintf("%s: %s", resp.Status, bytes.TrimSpace(body))}
	}
	return resp.Header, body, nil
}

// refusal is an unsuccessful response. It does not wrap its cause, so that a missing file cannot pass for a missing key.
type refusal struct {
	status int
	text   string
}

func (e refusal) Error() string { return e.text }

func (e refusal) Is(target error) bool {
	switch e.status {
	case http.StatusNotFound:
		return target == fs.ErrNotExist
	case http.StatusPreconditionFailed:
		return target == ErrConflict
	}
	return false
}
