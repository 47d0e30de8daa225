// Package state lets a Perigee function store values under keys, in the buckets that its manifest declares:
//
//	# perigee.toml
//	[state.visits]
//
//	var visits = state.Bucket("visits")
//
//	n, err := visits.Add(r.Context(), "anna", 1)
//
// Reads see all acknowledged writes, wherever in the cluster they run, unless the manifest sets reads = "local"; see
// [Bucket.Bookmark]. Each operation is an HTTP request to a URL such as
// http://visits.state.internal/anna, and counts towards the request's limit on outbound calls. A [Batch]
// applies several operations atomically with one request.
package state

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/guest/internal/host"
	_ "github.com/perigee-edge/perigee/guest/outbound" // sets host.Exchange
)

// valueMediaType is the media type of the values that this package writes.
const valueMediaType = "application/octet-stream"

// bookmarkQuery addresses the request's bookmark instead of a key.
const bookmarkQuery = "bookmark"

// Bucket is the name of a bucket.
type Bucket string

// Value is a stored value and its metadata.
type Value struct {
	Data     []byte
	Type     string // media type, if the value was written with one
	ETag     string // changes with each write
	Modified time.Time
	Expires  time.Time     // zero unless the key has its own TTL
	Age      time.Duration // for Stale: how long ago the standby was last known to be up to date
}

// Key is an entry in a listing.
type Key struct {
	Key      string    `json:"key"`
	ETag     string    `json:"etag"`
	Size     int       `json:"size"`
	Modified time.Time `json:"modified"`
	Expires  time.Time `json:"expires,omitzero"` // for ListByKey: zero unless the key has its own TTL
}

var (
	// ErrNone means that the key does not exist.
	ErrNone = errors.New("the key has no value")
	// ErrChanged means that a conditional write, or a check in a Batch, failed because the key has changed.
	ErrChanged = errors.New("the key was written meanwhile")
)

// Get returns the current value of a key, or ErrNone.
func (b Bucket) Get(ctx context.Context, key string) (Value, error) { return b.get(ctx, key, "") }

// Stale is like Get, but may read from the standby if it is at most maxAge behind. Zero accepts any age.
func (b Bucket) Stale(ctx context.Context, key string, maxAge time.Duration) (Value, error) {
	cacheControl := "cache-control: max-stale"
	if maxAge > 0 {
		cacheControl += "=" + strconv.Itoa(int((maxAge+time.Second-1)/time.Second))
	}
	return b.get(ctx, key, cacheControl+"\n")
}

func (b Bucket) get(ctx context.Context, key, fields string) (Value, error) {
	head, body, err := b.send(ctx, http.MethodGet, key, "", fields, nil)
	if err != nil {
		return Value{}, err
	}
	v := Value{Data: body, ETag: host.Field(head, "etag")}
	v.Type, v.Expires = splitExpiry(host.Field(head, "content-type"))
	v.Modified, _ = http.ParseTime(host.Field(head, "last-modified"))
	if age := host.Field(head, "age"); age != "" {
		s, _ := strconv.Atoi(age)
		v.Age = time.Duration(s) * time.Second
	}
	return v, nil
}

// Put writes a value unconditionally. It is on disk when Put returns.
func (b Bucket) Put(ctx context.Context, key string, value []byte) (etag string, err error) {
	return b.put(ctx, key, value, "", "")
}

// PutTTL is like Put, but the value expires after ttl, which must be positive and is rounded up to whole seconds.
func (b Bucket) PutTTL(ctx context.Context, key string, value []byte, ttl time.Duration) (etag string, err error) {
	seconds, err := formatTTL(ttl)
	if err != nil {
		return "", fmt.Errorf("state %s: %w", b, err)
	}
	return b.put(ctx, key, value, "ttl="+seconds, "")
}

// Replace writes a value if the key still has this ETag, and returns ErrChanged otherwise. An empty ETag requires
// that the key does not exist.
func (b Bucket) Replace(ctx context.Context, key string, value []byte, etag string) (string, error) {
	if etag == "" {
		return b.put(ctx, key, value, "", "if-none-match: *\n")
	}
	if strings.ContainsAny(etag, "\r\n") { // never a valid ETag
		return "", ErrChanged
	}
	return b.put(ctx, key, value, "", "if-match: "+etag+"\n")
}

func (b Bucket) put(ctx context.Context, key string, value []byte, query, fields string) (string, error) {
	head, _, err := b.send(ctx, http.MethodPut, key, query, fields+"content-type: "+valueMediaType+"\n", value)
	if err != nil {
		return "", err
	}
	return host.Field(head, "etag"), nil
}

// Update replaces a value with the result of change, which receives nil for a missing key. It retries after a
// concurrent write, so change may be called more than once.
func (b Bucket) Update(ctx context.Context, key string, change func(old []byte) ([]byte, error)) error {
	for {
		old, err := b.Get(ctx, key)
		if err != nil && !errors.Is(err, ErrNone) {
			return err
		}
		value, err := change(old.Data)
		if err != nil {
			return err
		}
		if _, err := b.Replace(ctx, key, value, old.ETag); !errors.Is(err, ErrChanged) {
			return err
		}
	}
}

// Add atomically adds n to an integer value and returns the sum. A missing key counts as 0.
func (b Bucket) Add(ctx context.Context, key string, n int64) (sum int64, err error) {
	return b.add(ctx, key, n, "")
}

// AddTTL is like Add, but also makes the key expire after ttl unless it already has an expiry. A counter for a time
// window therefore keeps the deadline that its first addition set.
func (b Bucket) AddTTL(ctx context.Context, key string, n int64, ttl time.Duration) (sum int64, err error) {
	seconds, err := formatTTL(ttl)
	if err != nil {
		return 0, fmt.Errorf("state %s: %w", b, err)
	}
	return b.add(ctx, key, n, "&ttl="+seconds)
}

func (b Bucket) add(ctx context.Context, key string, n int64, extraQuery string) (int64, error) {
	_, body, err := b.send(ctx, http.MethodPost, key, "add="+strconv.FormatInt(n, 10)+extraQuery, "", nil)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.TrimSpace(string(body)), 10, 64)
}

// Delete removes a key. Deleting a missing key is not an error.
func (b Bucket) Delete(ctx context.Context, key string) error {
	_, _, err := b.send(ctx, http.MethodDelete, key, "", "", nil)
	return err
}

// Bookmark returns a short text that stands for this request's writes to all buckets of the function. With
// reads = "local", a later request of the same client passes it to UseBookmark to see those writes in any region.
func (b Bucket) Bookmark(ctx context.Context) (string, error) {
	_, body, err := b.send(ctx, http.MethodGet, "", bookmarkQuery, "", nil)
	return string(body), err
}

// UseBookmark makes this request's reads see the writes that a bookmark stands for. It ignores an empty bookmark.
func (b Bucket) UseBookmark(ctx context.Context, bookmark string) error {
	if bookmark == "" {
		return nil
	}
	_, _, err := b.send(ctx, http.MethodPut, "", bookmarkQuery, "", []byte(bookmark))
	return err
}

// List iterates over the keys that begin with a prefix, ordered by their last write. It is safe to update or delete
// keys in the loop.
func (b Bucket) List(ctx context.Context, prefix string) iter.Seq2[Key, error] {
	return b.list(ctx, prefix, "")
}

// ListByKey is like List, but orders the keys by their UTF-8 bytes.
func (b Bucket) ListByKey(ctx context.Context, prefix string) iter.Seq2[Key, error] {
	return b.list(ctx, prefix, "key")
}

func (b Bucket) list(ctx context.Context, prefix, order string) iter.Seq2[Key, error] {
	return func(yield func(Key, error) bool) {
		for from := ""; ; {
			q := url.Values{"prefix": {prefix}}
			if order != "" {
				q.Set("order", order)
			}
			if from != "" {
				q.Set("from", from)
			}
			var page struct {
				Keys []struct {
					Key
					Type string `json:"type"`
				} `json:"keys"`
				Next string `json:"next"`
			}
			_, body, err := b.send(ctx, http.MethodGet, "", q.Encode(), "", nil)
			if err == nil {
				err = json.Unmarshal(body, &page)
			}
			if err != nil {
				yield(Key{}, err)
				return
			}
			for _, k := range page.Keys {
				_, k.Expires = splitExpiry(k.Type)
				if !yield(k.Key, nil) {
					return
				}
			}
			if from = page.Next; from == "" {
				return
			}
		}
	}
}
