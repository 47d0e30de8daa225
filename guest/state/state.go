// Package state lets a Perigee function keep values under keys, in the buckets that its manifest declares:
//
//	# perigee.toml
//	[state.visits]
//
//	var visits = state.Bucket("visits")
//
//	n, err := visits.Add(r.Context(), "anna", 1)
//
// What one request has written the next one reads, wherever in the cluster each runs. It is HTTP to
// http://visits.state.internal/anna underneath, which other languages can send themselves.
package state

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/guest/internal/host"
	_ "github.com/perigee-edge/perigee/guest/outbound" // sets host.Exchange
)

// Bucket is the name of a bucket.
type Bucket string

// Value is what a bucket has under a key.
type Value struct {
	Data     []byte
	Type     string // media type, if the value was written with one
	ETag     string // changes with each write
	Modified time.Time
	Age      time.Duration // how long ago a copy that Stale allowed was surely the latest
}

// Key is one in a list.
type Key struct {
	Key      string    `json:"key"`
	ETag     string    `json:"etag"`
	Size     int       `json:"size"`
	Modified time.Time `json:"modified"`
}

var (
	// ErrNone says that a key has no value.
	ErrNone = errors.New("the key has no value")
	// ErrChanged says that a key's value is not the one that the write was to replace.
	ErrChanged = errors.New("the key was written meanwhile")
)

// Get returns the value that was written last.
func (b Bucket) Get(ctx context.Context, key string) (Value, error) { return b.get(ctx, key, "") }

// Stale is like Get, and content with the nearest copy if that is no older than maxAge; 0 = however old.
func (b Bucket) Stale(ctx context.Context, key string, maxAge time.Duration) (Value, error) {
	allowed := "cache-control: max-stale"
	if maxAge > 0 {
		allowed += "=" + strconv.Itoa(int((maxAge+time.Second-1)/time.Second))
	}
	return b.get(ctx, key, allowed+"\n")
}

func (b Bucket) get(ctx context.Context, key, fields string) (Value, error) {
	head, body, err := b.send(ctx, http.MethodGet, key, "", fields, nil)
	if err != nil {
		return Value{}, err
	}
	v := Value{Data: body, Type: host.Field(head, "content-type"), ETag: host.Field(head, "etag")}
	v.Modified, _ = http.ParseTime(host.Field(head, "last-modified"))
	if age := host.Field(head, "age"); age != "" {
		s, _ := strconv.Atoi(age)
		v.Age = time.Duration(s) * time.Second
	}
	return v, nil
}

// Put writes a value, whatever the key had. It is on the disk of the bucket's home when Put returns.
func (b Bucket) Put(ctx context.Context, key string, value []byte) (etag string, err error) {
	return b.put(ctx, key, value, "")
}

// Replace writes a value if the key still has the one with this ETag; "" = if it has none. Else the error is ErrChanged.
func (b Bucket) Replace(ctx context.Context, key string, value []byte, etag string) (string, error) {
	if etag == "" {
		return b.put(ctx, key, value, "if-none-match: *\n")
	}
	if strings.ContainsAny(etag, "\r\n") { // no value has such a one
		return "", ErrChanged
	}
	return b.put(ctx, key, value, "if-match: "+etag+"\n")
}

func (b Bucket) put(ctx context.Context, key string, value []byte, fields string) (string, error) {
	head, _, err := b.send(ctx, http.MethodPut, key, "", fields+"content-type: application/octet-stream\n", value)
	if err != nil {
		return "", err
	}
	return host.Field(head, "etag"), nil
}

// Update replaces a value by what change makes of it, nil if there is none. It calls change again when somebody else
// wrote the key meanwhile, so that no change is lost.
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

// Add adds to the whole number that a key has, 0 if it has none, and returns the sum. No addition is lost.
func (b Bucket) Add(ctx context.Context, key string, n int64) (sum int64, err error) {
	_, body, err := b.send(ctx, http.MethodPost, key, "add="+strconv.FormatInt(n, 10), "", nil)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.TrimSpace(string(body)), 10, 64)
}

// Delete removes a key's value, if it has one.
func (b Bucket) Delete(ctx context.Context, key string) error {
	_, _, err := b.send(ctx, http.MethodDelete, key, "", "", nil)
	return err
}

// List goes through the keys that begin with a prefix, ordered by their last write. It is safe to update or delete
// keys in the loop.
func (b Bucket) List(ctx context.Context, prefix string) iter.Seq2[Key, error] {
	return func(yield func(Key, error) bool) {
		for from := ""; ; {
			q := url.Values{"prefix": {prefix}}
			if from != "" {
				q.Set("from", from)
			}
			var page struct {
				Keys []Key  `json:"keys"`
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
				if !yield(k, nil) {
					return
				}
			}
			if from = page.Next; from == "" {
				return
			}
		}
	}
}
