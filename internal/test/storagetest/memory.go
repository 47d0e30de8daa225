package storagetest

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// memoryTransport carries full-duplex requests between two processes without sockets, so that it works with testing/synctest.
// A request breaks when either process stops, and the data that is on its way is lost.
type memoryTransport struct {
	from, to *process
	delay    time.Duration
}

// RoundTrip implements http.RoundTripper.
func (t memoryTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(t.to.ctx)
	for _, other := range []context.Context{r.Context(), t.from.ctx} {
		stop := context.AfterFunc(other, cancel)
		context.AfterFunc(ctx, func() { stop() })
	}
	served, request := r.Clone(ctx), newDelayedStream(ctx, t.delay)
	served.Body, served.GetBody = io.NopCloser(request), nil
	go func() {
		body := cmp.Or[io.ReadCloser](r.Body, http.NoBody)
		context.AfterFunc(ctx, func() { body.Close() })
		_, err := io.CopyBuffer(request, body, make([]byte, 4<<10))
		request.send(chunk{err: cmp.Or(err, io.EOF)})
	}()
	w := &memoryResponse{header: http.Header{}, body: newDelayedStream(ctx, t.delay), head: make(chan *http.Response, 1)}
	go func() {
		if backoff.Sleep(ctx, t.delay) {
			w.serve(t.to.handler, served)
		}
	}()
	select {
	case resp := <-w.head:
		time.Sleep(t.delay)
		resp.Request, resp.Body = r, cancelingBody{w.body, cancel}
		return resp, nil
	case <-ctx.Done():
		cancel()
		return nil, cmp.Or(context.Cause(r.Context()), io.ErrClosedPipe)
	}
}

type cancelingBody struct {
	io.Reader
	cancel func()
}

func (b cancelingBody) Close() error {
	b.cancel()
	return nil
}

// memoryResponse implements http.ResponseWriter and http.Flusher.
type memoryResponse struct {
	header http.Header
	body   *delayedStream
	head   chan *http.Response
	once   sync.Once
}

func (w *memoryResponse) serve(h http.Handler, r *http.Request) {
	end := io.ErrUnexpectedEOF
	defer func() {
		if p := recover(); p != nil && p != http.ErrAbortHandler {
			panic(p)
		}
		w.Flush()
		w.body.send(chunk{err: end})
	}()
	h.ServeHTTP(w, r)
	end = io.EOF
}

func (w *memoryResponse) Header() http.Header { return w.header }
func (w *memoryResponse) Flush()              { w.WriteHeader(http.StatusOK) }

func (w *memoryResponse) WriteHeader(status int) {
	w.once.Do(func() { w.head <- &http.Response{StatusCode: status, Header: w.header.Clone(), ContentLength: -1} })
}

func (w *memoryResponse) Write(b []byte) (int, error) {
	w.Flush()
	return w.body.Write(b)
}

// delayedStream is a pipe whose data can be read some time after it was written.
type delayedStream struct {
	ctx    context.Context
	delay  time.Duration
	chunks chan chunk
	unread chunk
}

type chunk struct {
	data []byte
	err  error
	due  time.Time
}

func newDelayedStream(ctx context.Context, delay time.Duration) *delayedStream {
	return &delayedStream{ctx: ctx, delay: delay, chunks: make(chan chunk, 32)}
}

func (s *delayedStream) send(c chunk) bool {
	c.due = time.Now().Add(s.delay)
	select {
	case s.chunks <- c:
		return true
	case <-s.ctx.Done():
		return false
	}
}

func (s *delayedStream) Write(b []byte) (int, error) {
	if !s.send(chunk{data: bytes.Clone(b)}) {
		return 0, io.ErrClosedPipe
	}
	return len(b), nil
}

func (s *delayedStream) Read(b []byte) (int, error) {
	for len(s.unread.data) == 0 && s.unread.err == nil {
		select {
		case s.unread = <-s.chunks:
			time.Sleep(time.Until(s.unread.due))
		case <-s.ctx.Done():
		}
		if s.ctx.Err() != nil {
			s.unread = chunk{err: io.ErrClosedPipe}
		}
	}
	n := copy(b, s.unread.data)
	s.unread.data = s.unread.data[n:]
	return n, s.unread.err
}
