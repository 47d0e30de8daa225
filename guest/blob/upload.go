package blob

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strconv"
)

// Upload is a multipart upload. Any request that knows its fields can continue it, for a week after its last part.
type Upload struct {
	Store   Store
	Key, ID string
}

// Part identifies a part of an Upload.
type Part struct {
	Number int    `json:"partNumber"`
	ETag   string `json:"etag"`
}

// CreateUpload starts a multipart upload. m must have no checksums.
func (s Store) CreateUpload(ctx context.Context, key string, m Metadata) (Upload, error) {
	var created struct{ UploadID string }
	err := s.exchange(ctx, call{
		method:   http.MethodPost,
		query:    url.Values{"key": {key}, "uploads": {""}},
		metadata: m,
	}, &created)
	return Upload{s, key, created.UploadID}, err
}

func (u Upload) query() url.Values { return url.Values{"key": {u.Key}, "uploadId": {u.ID}} }

// Put stores or replaces a part. Numbers go from 1 to 10,000, and every part but the last must have at least 5 MiB. size is
// like PutOptions.Size.
func (u Upload) Put(ctx context.Context, number int, data io.Reader, size int64) (part Part, err error) {
	query := u.query()
	query.Set("partNumber", strconv.Itoa(number))
	err = u.Store.exchange(ctx, call{method: http.MethodPut, query: query, body: data, size: size}, &part)
	return part, err
}

// Complete publishes the object, which consists of the parts in the order of their numbers.
func (u Upload) Complete(ctx context.Context, parts []Part) (Object, error) {
	var d description
	err := u.Store.exchange(ctx, call{method: http.MethodPost, query: u.query(), body: jsonBody(parts)}, &d)
	return d.object(), err
}

// Abort deletes the parts.
func (u Upload) Abort(ctx context.Context) error {
	return u.Store.exchange(ctx, call{method: http.MethodDelete, query: u.query()}, nil)
}
