package buffers

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
)

// Serve runs a call with a Lease in its context. The lease lasts until the response has been read or closed, or the
// request is canceled.
func (b *Budget) Serve(ctx context.Context, c Caller, r *http.Request, serve func(*http.Request) (*http.Response, error)) (resp *http.Response, err error) {
	ctx, l := b.Begin(ctx, c)
	defer func() { // also after a panic
		if resp == nil || err != nil {
			l.Release()
			return
		}
		resp.Request = r // the service's copy refers to the buffered arguments
		l.releaseAfter(ctx, resp)
	}()
	return serve(r.WithContext(ctx))
}

func (l *Lease) releaseAfter(ctx context.Context, resp *http.Response) {
	// A response of unknown length may still be in the making.
	if resp.ContentLength >= 0 {
		if resp.ContentLength <= FreeBytes || resp.Body == http.NoBody || !l.counted.Load() {
			l.Release()
			return
		}
		l.shrink(resp.ContentLength)
	}

	body := &leasedBody{lease: l, stop: context.AfterFunc(ctx, l.Release)}
	body.source.Store(new(resp.Body))
	resp.Body = body
}

// leasedBody drops its buffer together with the lease, because a guest may keep a response that it has read.
type leasedBody struct {
	source atomic.Pointer[io.ReadCloser] // nil after Close
	lease  *Lease
	stop   func() bool
	ended  bool
}

func (b *leasedBody) Read(p []byte) (int, error) {
	if b.ended {
		return 0, io.EOF
	}
	source := b.source.Load()
	if source == nil {
		return 0, http.ErrBodyReadAfterClose
	}

	n, err := (*source).Read(p)
	if err == io.EOF {
		b.ended = true
		b.Close()
	}
	return n, err
}

func (b *leasedBody) Close() error {
	source := b.source.Swap(nil)
	if source == nil {
		return nil
	}

	defer b.lease.Release()
	b.stop()
	return (*source).Close()
}

// ReadAll reads a Reader to its end.
func ReadAll(ctx context.Context, r io.Reader, copies int) ([]byte, error) {
	return io.ReadAll(Reader(ctx, r, copies))
}

// Reader adds the data of r to the Lease of a context. copies is how many times the call has the data in memory at its peak.
// Until the end of the data, a slow sender holds only the bytes that it has sent.
func Reader(ctx context.Context, r io.Reader, copies int) io.Reader {
	l := From(ctx)
	if l == nil {
		return r
	}
	return &leasingReader{ctx: ctx, source: r, lease: l, copies: copies}
}

type leasingReader struct {
	ctx    context.Context
	source io.Reader
	lease  *Lease
	copies int

	read, leased int
}

func (r *leasingReader) Read(p []byte) (int, error) {
	n, err := r.source.Read(p)
	r.read += n

	needed := r.read
	if err == io.EOF {
		needed *= r.copies
	}

	if err := r.lease.Grow(r.ctx, needed-r.leased); err != nil {
		return n, err
	}
	r.leased = needed
	return n, err
}
