package edgeproxy

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
)

// passthroughOffer is the request body with which a connection is offered to one gateway. Each of its readers begins with
// the ClientHello, so the mesh can send that at once. Only the reader that the gateway accepted continues with the
// client's connection. Its methods belong to the goroutine that sends the request.
type passthroughOffer struct {
	ctx      context.Context
	client   io.ReadCloser
	hello    []byte
	original *passthroughReader
	lastCopy *passthroughReader // may be nil
}

func newPassthroughOffer(ctx context.Context, client io.ReadCloser, hello []byte) *passthroughOffer {
	o := &passthroughOffer{ctx: ctx, client: client, hello: hello}
	o.original = o.newReader()
	return o
}

func (o *passthroughOffer) newReader() *passthroughReader {
	return &passthroughReader{offer: o, hello: o.hello, decided: make(chan struct{})}
}

// newCopy is the request's GetBody.
func (o *passthroughOffer) newCopy() (io.ReadCloser, error) {
	o.lastCopy = o.newReader()
	return o.lastCopy, nil
}

// accept hands the client's connection to the reader that the mesh is using. The mesh has closed any copy that it gave up.
func (o *passthroughOffer) accept() {
	r := o.original
	if o.lastCopy != nil && !o.lastCopy.closed.Load() {
		r = o.lastCopy
	}
	r.accepted.Store(true)
	r.decide()
}

// passthroughReader is one reader of a passthroughOffer.
type passthroughReader struct {
	offer *passthroughOffer
	hello []byte // the unread part

	accepted, closed atomic.Bool
	once             sync.Once
	decided          chan struct{} // closed once accepted or closed is set
}

func (r *passthroughReader) decide() { r.once.Do(func() { close(r.decided) }) }

// Read returns the ClientHello, and then waits until the reader is accepted.
func (r *passthroughReader) Read(b []byte) (int, error) {
	if len(r.hello) > 0 {
		n := copy(b, r.hello)
		r.hello = r.hello[n:]
		return n, nil
	}
	select {
	case <-r.decided:
	case <-r.offer.ctx.Done():
		return 0, context.Cause(r.offer.ctx)
	}
	if r.closed.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	return r.offer.client.Read(b)
}

// Close interrupts Read. It affects the client's connection only if the reader was accepted.
func (r *passthroughReader) Close() error {
	r.closed.Store(true)
	r.decide()
	if r.accepted.Load() {
		return r.offer.client.Close()
	}
	return nil
}
