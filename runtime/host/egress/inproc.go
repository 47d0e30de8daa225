package egress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/internal/sys/heap"
	"github.com/perigee-edge/perigee/internal/sys/panics"
)

// serveFunction serves a call from one function to another, limiting the call depth to stop loops. It modifies the
// request's header.
func (e *Egress) serveFunction(caller string, environment *perigee.Environment, name string, w http.ResponseWriter, r *http.Request) {
	depth := perigee.DepthFrom(r.Context())
	switch {
	case e.cfg.Functions == nil:
		http.Error(w, fmt.Sprintf("Function %q can't be reached from here.", name), http.StatusNotFound)
	case depth >= perigee.MaxDepth:
		http.Error(w, fmt.Sprintf("Function %q was not called: the call chain is already %d functions deep, which indicates a loop. Make one of the functions respond without calling another.", name, depth), http.StatusLoopDetected)
	default:
		ctx := roundtrip.With(r.Context(), nil) // the called function's round trips are its own
		ctx = timeline.With(ctx, nil)
		ctx = manifest.WithCallerEnvironment(ctx, environment)
		r = r.WithContext(perigee.WithCall(ctx, depth+1, caller))
		tracing.From(ctx).AddTo(r.Header)
		e.cfg.Functions.ServeFunction(name, w, r)
	}
}

// errResponseAborted means that the called function did not finish its response.
var errResponseAborted = errors.New("the function aborted its response")

// callFunction is RoundTrip for another function. The function runs in a goroutine that ends with the
// request; bodies stream both ways.
func (t *Transport) callFunction(name string, r *http.Request) (*http.Response, error) {
	return callInProcess(r, func(w http.ResponseWriter, r *http.Request) error { return t.runFunction(name, w, r) })
}

// CallHandler is RoundTrip for a handler in this process. A panic cuts its response off.
func CallHandler(h http.Handler, r *http.Request) (*http.Response, error) {
	return callInProcess(r, func(w http.ResponseWriter, r *http.Request) (err error) {
		defer panics.Recover(&err)
		h.ServeHTTP(w, r)
		return nil
	})
}

// callInProcess runs serve in a goroutine and returns its response. An error from serve cuts the response off.
func callInProcess(r *http.Request, serve func(http.ResponseWriter, *http.Request) error) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	r = r.WithContext(ctx)
	u := *r.URL
	u.Scheme, u.Host = "", ""
	if u.Path == "" {
		u.Path = "/"
	}
	r.URL, r.RequestURI, r.RemoteAddr = &u, u.RequestURI(), ""
	r.Proto, r.ProtoMajor, r.ProtoMinor = "HTTP/1.1", 1, 1
	if r.Method == "" {
		r.Method = http.MethodGet
	}
	if r.Body == nil {
		r.Body = http.NoBody
	}
	pr, pw := io.Pipe()
	w := &inProcessWriter{header: http.Header{}, request: r, pipe: pw, responseCh: make(chan *http.Response, 1)}
	stop := context.AfterFunc(ctx, func() { pw.CloseWithError(context.Cause(ctx)) })
	go func() {
		defer stop()
		defer r.Body.Close()
		// A function that returns because the call was canceled has not completed its response.
		err := serve(w, r)
		w.finish(cmp.Or(context.Cause(ctx), err))
	}()
	select {
	case resp := <-w.responseCh:
		if resp == nil {
			cancel(errResponseAborted)
			return nil, context.Cause(ctx)
		}
		resp.Body = &functionResponseBody{pr, cancel}
		return resp, nil
	case <-ctx.Done():
		err := context.Cause(ctx)
		cancel(err)
		return nil, err
	}
}

// runFunction runs the handler and returns errResponseAborted if it panics.
func (t *Transport) runFunction(name string, w http.ResponseWriter, r *http.Request) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = errResponseAborted
			if p != http.ErrAbortHandler {
				t.egress.cfg.Logger.Error("panic while one function was calling another", "function", name, "err", p, slog.String("stack", string(debug.Stack())))
			}
		}
	}()
	heap.GrowStackForCallee()
	t.egress.serveFunction(t.function, &t.Environment, name, w, r)
	return nil
}

// functionResponseBody is the response body of a called function. Closing it cancels the call.
type functionResponseBody struct {
	*io.PipeReader
	cancel context.CancelCauseFunc
}

// Close cancels the call.
func (b *functionResponseBody) Close() error {
	b.cancel(context.Canceled)
	return b.PipeReader.Close()
}

// inProcessWriter is the http.ResponseWriter of an in-process call. Only the handler's goroutine may use it, except
// where noted.
type inProcessWriter struct {
	header     http.Header
	request    *http.Request
	pipe       *io.PipeWriter
	once       sync.Once
	responseCh chan *http.Response // receives the response, or nil if the handler aborted; capacity 1
	resp       *http.Response
	noBody     bool

	headersSent         atomic.Bool // the headers were delivered
	writeDeadlinePassed atomic.Bool // the write deadline has passed
}

// Header implements http.ResponseWriter.
func (w *inProcessWriter) Header() http.Header { return w.header }

// WriteHeader delivers the status and headers to the caller. It drops 1xx responses.
func (w *inProcessWriter) WriteHeader(status int) {
	if status < 200 {
		return
	}
	w.once.Do(func() {
		w.noBody = w.request.Method == http.MethodHead || status == http.StatusNoContent || status == http.StatusNotModified
		w.resp = &http.Response{
			Status:        strconv.Itoa(status) + " " + http.StatusText(status),
			StatusCode:    status,
			Proto:         "HTTP/1.1",
			ProtoMajor:    1,
			ProtoMinor:    1,
			Header:        w.header.Clone(),
			Trailer:       http.Header{},
			ContentLength: -1,
			Request:       w.request,
		}
		if n, err := strconv.ParseInt(w.header.Get("Content-Length"), 10, 64); err == nil && n >= 0 {
			w.resp.ContentLength = n
		}
		w.headersSent.Store(true)
		w.responseCh <- w.resp
	})
}

// SetWriteDeadline makes writes fail, including blocked ones, if t is in the past. Any other value allows writes again
// if the response has not started; future deadlines are not enforced. It may be called from any goroutine.
func (w *inProcessWriter) SetWriteDeadline(t time.Time) error {
	over := isPast(t)
	w.writeDeadlinePassed.Store(over)
	if over && w.headersSent.Load() {
		w.pipe.CloseWithError(os.ErrDeadlineExceeded)
	}
	return nil
}

// SetReadDeadline closes the request body if t is in the past.
func (w *inProcessWriter) SetReadDeadline(t time.Time) error {
	if isPast(t) {
		_ = w.request.Body.Close() // closing a pipe unblocks its readers
	}
	return nil
}

func isPast(t time.Time) bool { return !t.IsZero() && !t.After(time.Now()) }

// Write waits until the caller has read p, or until the request ends.
func (w *inProcessWriter) Write(p []byte) (int, error) {
	if w.writeDeadlinePassed.Load() {
		return 0, os.ErrDeadlineExceeded
	}
	w.WriteHeader(http.StatusOK)
	if w.noBody {
		return 0, http.ErrBodyNotAllowed
	}
	return w.pipe.Write(p)
}

// FlushError delivers the headers. The body is unbuffered.
func (w *inProcessWriter) FlushError() error {
	w.WriteHeader(http.StatusOK)
	return nil
}

// Flush is FlushError for http.Flusher.
func (w *inProcessWriter) Flush() { w.WriteHeader(http.StatusOK) }

// finish completes the response with its trailers, or aborts it if err is not nil.
func (w *inProcessWriter) finish(err error) {
	if err != nil {
		w.once.Do(func() { w.responseCh <- nil })
		w.pipe.CloseWithError(io.ErrUnexpectedEOF)
		return
	}
	w.WriteHeader(http.StatusOK)
	if w.resp == nil { // the connection was hijacked
		return
	}
	for name, values := range w.header {
		if t, ok := strings.CutPrefix(name, http.TrailerPrefix); ok {
			w.resp.Trailer[http.CanonicalHeaderKey(t)] = values
		}
	}
	for _, line := range w.resp.Header["Trailer"] {
		for name := range strings.SplitSeq(line, ",") {
			name = http.CanonicalHeaderKey(strings.TrimSpace(name))
			if values := w.header[name]; len(values) > 0 {
				w.resp.Trailer[name] = values
			}
		}
	}
	w.pipe.Close()
}
