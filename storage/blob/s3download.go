package blob

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"

	"github.com/minio/minio-go/v7"
)

// s3Download is the body of an object. If the transfer is cut, it requests the rest of the same version.
type s3Download struct {
	store  s3Store
	ctx    context.Context
	cancel context.CancelFunc
	name   string
	etag   string // the service's

	mu   sync.Mutex // guards the fields below, because Close may interrupt a Read
	left Range
	body io.ReadCloser
	err  error
}

func (d *s3Download) Read(p []byte) (n int, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for cuts := 1; d.err == nil; cuts++ {
		n, err = d.body.Read(p)
		d.left = Range{d.left.Offset + int64(n), d.left.Length - int64(n)}
		switch {
		case d.left.Length == 0:
			d.err = io.EOF
		case err == nil || n > 0: // the next read repeats an error
			return n, nil
		case cuts == s3Attempts || d.ctx.Err() != nil:
			d.err = d.store.recordOutcome(d.ctx, err)
		default:
			d.err = d.resume()
		}
	}
	return n, d.err
}

func (d *s3Download) resume() error {
	var options minio.GetObjectOptions
	options.Set("Range", d.left.header())
	body, info, _, err := d.store.getObject(d.ctx, d.name, options)
	if err == nil && (strings.Trim(info.ETag, `"`) != d.etag || info.Size != d.left.Length) {
		body.Close()
		err = ErrNotFound
	}
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrRange) {
		return unavailable("the download was cut, and the object has been replaced or deleted since: request it again")
	} else if err != nil {
		return err
	}
	d.body.Close()
	d.body = body
	return nil
}

func (d *s3Download) Close() error {
	d.cancel()
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.body.Close()
}
