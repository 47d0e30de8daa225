// Package blob lets a Perigee function store files, in the blob stores that its manifest declares:
//
//	# perigee.toml
//	[blob.photos]
//
//	var photos = blob.Store("photos")
//
//	o, err := photos.Put(r.Context(), "anna.jpg", r.Body, &blob.PutOptions{Size: r.ContentLength})
//
// Data is streamed in both directions. An object becomes visible when it is complete, and reads see all acknowledged
// writes. Each operation is an HTTP request to a host such as photos.blob.internal, and counts towards the request's limit
// on outbound calls.
package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"
)

// Store is the name of a blob store.
type Store string

// Object describes a stored file.
type Object struct {
	Key      string
	Size     int64
	ETag     string // without quotes
	Uploaded time.Time
	Metadata // in a listing, only Checksums may be set
}

// Metadata is stored with an object.
type Metadata struct {
	HTTP   HTTPMetadata      `json:"httpMetadata"`
	Custom map[string]string `json:"customMetadata,omitempty"`
	// Checksums are hexadecimal, by algorithm: md5, sha1, sha256, sha384 or sha512. Put fails unless the data has them.
	Checksums map[string]string `json:"checksums,omitempty"`
}

// HTTPMetadata holds the headers with which an object should be served.
type HTTPMetadata struct {
	ContentType        string `json:"contentType,omitempty"`
	ContentLanguage    string `json:"contentLanguage,omitempty"`
	ContentDisposition string `json:"contentDisposition,omitempty"`
	ContentEncoding    string `json:"contentEncoding,omitempty"`
	CacheControl       string `json:"cacheControl,omitempty"`
}

// Conditions restrict a read or a write by the key's current object. Each is an ETag, or "*" for any object.
type Conditions struct {
	IfMatch, IfNoneMatch string
}

// GetOptions are the options of [Store.Get].
type GetOptions struct {
	Offset int64 // a negative offset counts from the end
	Length int64 // 0 = up to the end
	Conditions
}

// PutOptions are the options of [Store.Put].
type PutOptions struct {
	Size int64 // optional size of the data, which lets a full store refuse the upload at once
	Metadata
	Conditions
}

// ListOptions select a page of a listing.
type ListOptions struct {
	Prefix     string
	Delimiter  string // keys that have it after the prefix are summarized in Page.Prefixes
	StartAfter string
	Cursor     string // from the previous page
	Limit      int    // default 1,000
}

// Page is a part of a listing, in key order.
type Page struct {
	Objects  []Object
	Prefixes []string
	Cursor   string // "" at the end
}

var (
	// ErrNone means that the key does not exist.
	ErrNone = errors.New("the key has no object")
	// ErrCondition means that the Conditions did not hold.
	ErrCondition = errors.New("the object does not meet the conditions")
)

// Error is any other refusal. After status 503, a write may or may not have been applied.
type Error struct {
	Store   Store
	Status  int
	Message string
}

func (e *Error) Error() string {
	return fmt.Sprintf("blob %s: %d %s: %s", e.Store, e.Status, http.StatusText(e.Status), e.Message)
}

// Head describes an object, or returns ErrNone.
func (s Store) Head(ctx context.Context, key string) (Object, error) {
	o, body, err := s.read(ctx, call{method: http.MethodHead, query: url.Values{"key": {key}}})
	if err == nil {
		body.Close()
	}
	return o, err
}

// Get returns an object and its data, which the caller must close, or ErrNone. The data belongs to that object even if the
// key is written meanwhile. o may be nil.
func (s Store) Get(ctx context.Context, key string, o *GetOptions) (Object, io.ReadCloser, error) {
	c := call{method: http.MethodGet, query: url.Values{"key": {key}}}
	switch {
	case o == nil:
		return s.read(ctx, c)
	case o.Length < 0 || (o.Length > 0 && o.Offset < 0):
		return Object{}, nil, fmt.Errorf("blob %s: the length must be positive, and cannot be combined with a negative offset", s)
	case o.Offset < 0:
		c.byteRange = fmt.Sprintf("bytes=%d", o.Offset)
	case o.Length > 0:
		c.byteRange = fmt.Sprintf("bytes=%d-%d", o.Offset, o.Offset+o.Length-1)
	case o.Offset > 0:
		c.byteRange = fmt.Sprintf("bytes=%d-", o.Offset)
	}
	c.conditions = o.Conditions
	return s.read(ctx, c)
}

// Put stores an object. If reading the data fails, nothing is stored. o may be nil.
func (s Store) Put(ctx context.Context, key string, data io.Reader, o *PutOptions) (Object, error) {
	c := call{method: http.MethodPut, query: url.Values{"key": {key}}, body: data}
	if o != nil {
		c.size, c.metadata, c.conditions = o.Size, o.Metadata, o.Conditions
	}
	var d description
	err := s.exchange(ctx, c, &d)
	return d.object(), err
}

// Delete removes the keys that exist.
func (s Store) Delete(ctx context.Context, keys ...string) error {
	for batch := range slices.Chunk(keys, 1000) {
		if err := s.exchange(ctx, call{
			method: http.MethodPost,
			query:  url.Values{"delete": {""}},
			body:   jsonBody(batch),
		}, nil); err != nil {
			return err
		}
	}
	return nil
}

// List yields the objects with a prefix in key order, fetching one page at a time. It ends after an error.
func (s Store) List(ctx context.Context, prefix string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		for o := (ListOptions{Prefix: prefix}); ; {
			page, err := s.Page(ctx, o)
			if err != nil {
				yield(Object{}, err)
				return
			}
			for _, object := range page.Objects {
				if !yield(object, nil) {
					return
				}
			}
			if o.Cursor = page.Cursor; o.Cursor == "" {
				return
			}
		}
	}
}

// Page returns one page of a listing.
func (s Store) Page(ctx context.Context, o ListOptions) (Page, error) {
	query := url.Values{"prefix": {o.Prefix}, "delimiter": {o.Delimiter}, "startAfter": {o.StartAfter}, "cursor": {o.Cursor}}
	if o.Limit != 0 {
		query.Set("limit", strconv.Itoa(o.Limit))
	}
	var listed struct {
		Objects  []description
		Prefixes []string
		Cursor   string
	}
	err := s.exchange(ctx, call{method: http.MethodGet, query: query}, &listed)
	page := Page{Prefixes: listed.Prefixes, Cursor: listed.Cursor}
	for _, d := range listed.Objects {
		page.Objects = append(page.Objects, d.object())
	}
	return page, err
}
