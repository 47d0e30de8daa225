package peerlink

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
)

// exchange is the client side of one request stream and also serves as the response body. Only one goroutine may call
// Read, but Close may be called concurrently.
type exchange struct {
	st   *quic.Stream
	ctx  context.Context
	conn *conn
	stop func() bool // stops watching ctx

	fr     frameReader
	resp   *http.Response
	remain int64 // remaining bytes of the declared response length; -1 if unknown
	err    error // sticky error returned by Read
	early  int   // interim frames read

	over atomic.Bool // the requester is done with the stream

	mu      sync.Mutex   // guards the rest
	load    perigee.Load // the load most recently reported by the worker
	hasLoad bool
	upload  io.Closer     // request body whose upload is pending or in progress
	held    *http.Request // request whose upload has not started
}

var errBodyClosed = errors.New("read of a closed response body")

// answer is the worker's decision to accept or reject a request.
type answer struct {
	refused bool
	code    ResetCode
	load    perigee.Load
	limit   string // the exhausted resource, if reported
	holds   bool   // the worker supports flagHold
	waits   bool   // the worker supports flagConfirm
}

// startExchange sends the request head on a new stream, and closes the send side if there is no body. A nonzero
// deadline covers both sending and waiting for the worker's decision. On error the head is incomplete, so the peer
// cannot have started the request.
func startExchange(ctx context.Context, c *conn, head *requestHead, deadline time.Time) (*exchange, error) {
	st, err := c.openStream(ctx, !deadline.IsZero())
	if err != nil {
		return nil, err
	}
	x := &exchange{st: st, ctx: ctx, conn: c, remain: -1, stop: func() bool { return true }}
	if err := head.setTimeout(ctx); err != nil {
		x.abort(ResetCanceled)
		return nil, err
	}
	if !deadline.IsZero() {
		_ = st.SetDeadline(deadline) // never fails
	}
	if ctx.Done() != nil {
		x.stop = context.AfterFunc(ctx, func() { x.reset(ResetCanceled) })
	}
	w := frameWriter{w: st}
	w.frame(frameRequest, head.append)
	if err := w.flush(); err != nil {
		x.abort(ResetCanceled)
		return nil, err
	}
	if head.flags&flagNoBody != 0 {
		_ = st.Close() // fails only if the peer reset the stream, which the reader will see
	}
	x.fr = newFrameReader(st)
	return x, nil
}

// newRequestHead builds the head for r and validates it as the receiver would.
func newRequestHead(r *http.Request, flags uint64) (*requestHead, error) {
	h := &requestHead{flags: flags, size: -1, method: r.Method, authority: r.Host, target: r.URL.RequestURI(), header: r.Header}
	if h.method == "" {
		h.method = http.MethodGet
	}
	if h.authority == "" {
		h.authority = r.URL.Host
	}
	switch {
	case !hasBody(r):
		h.flags |= flagNoBody
		h.size = 0
	case r.ContentLength > 0:
		h.size = r.ContentLength
	}
	if len(r.Trailer) > 0 && len(r.Header["Trailer"]) == 0 {
		h.header = http.Header{"Trailer": nil}
		maps.Copy(h.header, r.Header)
		for name := range r.Trailer {
			h.header["Trailer"] = append(h.header["Trailer"], name)
		}
	}
	if !validToken(h.method) || h.method == http.MethodConnect || !validAuthority(h.authority) || !validValue(h.target) {
		return nil, fmt.Errorf("request %.20q %.80q %.80q can't be sent to a peer", h.method, h.authority, h.target)
	}
	return h, checkFields(h.header, len(h.method)+len(h.authority)+len(h.target))
}

// setTimeout tells the worker how long the requester will still wait.
func (h *requestHead) setTimeout(ctx context.Context) error {
	deadline, ok := ctx.Deadline()
	if !ok {
		return nil
	}
	if h.timeout = time.Until(deadline); h.timeout <= 0 {
		return context.DeadlineExceeded
	}
	h.timeout = max(h.timeout, time.Microsecond) // 0 would mean no timeout
	return nil
}

func hasBody(r *http.Request) bool { return r.Body != nil && r.Body != http.NoBody }

// A timeout that fires lateEnd or more after its deadline means that this process was suspended or starved of CPU. The
// reply may already be in the socket buffer, so the wait is extended, up to maxExtensions times.
const (
	lateEnd       = 50 * time.Millisecond
	maxExtensions = 3
)

// answer waits for the worker to accept or reject the request, until the deadline passed to startExchange.
func (x *exchange) answer(deadline time.Time, wait time.Duration) (answer, error) {
	for range maxExtensions {
		_, err := x.fr.br.Peek(1)
		if !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(deadline) < lateEnd {
			break // fr.next reports any error again
		}
		deadline = time.Now().Add(wait)
		_ = x.st.SetDeadline(deadline) // never fails
	}
	t, size, err := x.fr.next()
	if err != nil {
		return answer{}, unexpectedEOF(err)
	}
	if t != frameAccepted && t != frameRefused {
		return answer{}, malformed("frame type %#02x before accepted", byte(t))
	}
	payload, err := x.fr.payload(size)
	if err != nil {
		return answer{}, err
	}
	_ = x.st.SetDeadline(time.Time{}) // never fails
	return x.decodeAnswer(t, payload)
}

func (x *exchange) decodeAnswer(t frameType, payload string) (answer, error) {
	c := cursor{s: payload}
	a := answer{refused: t == frameRefused}
	if a.refused {
		a.code = ResetCode(c.uint())
	}
	a.load = c.load()
	switch {
	case !a.refused:
		a.holds, a.waits = strings.HasPrefix(c.s, "\x01"), len(c.s) > 1 && c.s[1] == 1
	case c.s != "": // older releases omit this field
		a.limit = c.str()
	}
	x.setLoad(a.load)
	return a, c.err
}

// Close discards the rest of the response.
func (x *exchange) Close() error {
	x.abort(ResetCanceled)
	return nil
}

// fail ends the exchange after err and returns what the caller should see. Only the reading
// goroutine calls it.
func (x *exchange) fail(err error) error {
	x.fr.release()
	canceled := x.ctx.Err() != nil
	var fe *formatError
	if errors.As(err, &fe) {
		x.abort(fe.code)
	} else {
		x.abort(ResetCanceled)
	}
	if canceled {
		return context.Cause(x.ctx)
	}
	return streamErr(err)
}

// abort resets the stream if it is unfinished and releases the exchange.
func (x *exchange) abort(code ResetCode) {
	if !x.over.Load() {
		x.reset(code)
	}
	x.end()
}

func (x *exchange) reset(code ResetCode) {
	x.st.CancelWrite(quic.StreamErrorCode(code))
	x.st.CancelRead(quic.StreamErrorCode(code))
}

// end releases the exchange's resources. A request body that is still uploading is closed in a goroutine, because some
// bodies block in Close until Read returns.
func (x *exchange) end() {
	if x.over.Swap(true) {
		return
	}
	x.stop()
	x.mu.Lock()
	upload := x.upload
	x.upload = nil
	x.mu.Unlock()
	if upload != nil {
		x.st.CancelWrite(quic.StreamErrorCode(ResetNone))
		go func() { _ = upload.Close() }()
	}
	x.conn.closeStream()
}

func (x *exchange) setLoad(l perigee.Load) {
	if l == (perigee.Load{}) {
		return
	}
	x.mu.Lock()
	x.load, x.hasLoad = l, true
	x.mu.Unlock()
}
