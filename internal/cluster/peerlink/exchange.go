package peerlink

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
)

// clientStream is the client side of one request stream and also serves as the response body. Only one goroutine may
// call Read, but Close may be called concurrently.
type clientStream struct {
	stream           *stream
	ctx              context.Context
	conn             *conn
	stopContextWatch func() bool // stops watching ctx

	frames               frameReader
	resp                 *http.Response
	bodyRemaining        int64 // remaining bytes of the declared response length; -1 if unknown
	err                  error // sticky error returned by Read
	interimResponseCount int   // interim frames read

	finished atomic.Bool // the requester is done with the stream

	permissionMu sync.Mutex // guards permission; held while a confirm frame is written
	permission   startPermission

	mu             sync.Mutex   // guards the rest
	workerLoad     perigee.Load // the load most recently reported by the worker
	hasWorkerLoad  bool
	uploadBody     io.Closer     // request body whose upload is pending or in progress
	pendingRequest *http.Request // request whose upload has not started
}

var errBodyClosed = errors.New("read of a closed response body")

// acceptDecision is the worker's decision to accept or reject a request.
type acceptDecision struct {
	refused        bool
	refusalCode    ResetCode
	workerLoad     perigee.Load
	exhaustedLimit string // the exhausted resource, if reported
}

// startRequest sends the request head on a new stream, and closes the send side if there is no body. A nonzero
// deadline covers both sending and waiting for the worker's decision. On error the head is incomplete, so the peer
// cannot have started the request.
func startRequest(ctx context.Context, c *conn, head *requestHeader, deadline time.Time) (*clientStream, error) {
	opened, err := c.openStream(ctx, !deadline.IsZero())
	if err != nil {
		return nil, err
	}
	c.counters.exchanges.Add(1)
	st := &stream{Stream: opened, conn: c}
	x := &clientStream{stream: st, ctx: ctx, conn: c, bodyRemaining: -1, stopContextWatch: func() bool { return true }}
	if head.flags&flagRequireConfirm == 0 {
		x.permission = startPermitted
	}
	if err := head.setTimeout(ctx); err != nil {
		x.abort(ResetCanceled)
		return nil, err
	}
	if !deadline.IsZero() {
		_ = st.SetDeadline(deadline) // never fails
	}
	if ctx.Done() != nil {
		x.stopContextWatch = context.AfterFunc(ctx, func() { x.reset(ResetCanceled) })
	}
	w := frameWriter{w: headWriter{st}}
	w.writeFrame(frameRequest, head.append)
	if err := w.flush(); err != nil {
		x.abort(ResetCanceled)
		return nil, err
	}
	if head.flags&flagNoBody != 0 {
		_ = st.Close() // fails only if the peer reset the stream, which the reader will see
	}
	x.frames = newFrameReader(st)
	return x, nil
}

// headWriter writes the first bytes of a stream. A head that fits into the stream's window is queued without blocking.
type headWriter struct{ *stream }

func (w headWriter) Write(p []byte) (int, error) {
	if !w.conn.proto.isShared() || len(p) > unknownSourceWindow {
		return w.stream.Write(p)
	}
	if w.conn.lanes != nil {
		w.conn.countWrite(len(p), time.Now())
	}
	if err := w.TryWriteAll(p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// newRequestHeader builds the request frame's contents for r and validates them as the receiver would.
func newRequestHeader(r *http.Request, flags uint64) (*requestHeader, error) {
	h := &requestHeader{
		flags:     flags,
		bodySize:  -1,
		method:    r.Method,
		authority: r.Host,
		target:    r.URL.RequestURI(),
		header:    r.Header,
	}
	if h.method == "" {
		h.method = http.MethodGet
	}
	if h.authority == "" {
		h.authority = r.URL.Host
	}

	switch {
	case !hasBody(r):
		h.flags |= flagNoBody
		h.bodySize = 0
	case r.ContentLength > 0:
		h.bodySize = r.ContentLength
	}
	if len(r.Trailer) > 0 && len(r.Header["Trailer"]) == 0 {
		h.header = http.Header{"Trailer": nil}
		maps.Copy(h.header, r.Header)
		for name := range r.Trailer {
			h.header["Trailer"] = append(h.header["Trailer"], name)
		}
	}

	validMethod := validToken(h.method) && h.method != http.MethodConnect
	if !validMethod || !validAuthority(h.authority) || !validHeaderValue(h.target) {
		return nil, fmt.Errorf("request %.20q %.80q %.80q can't be sent to a peer", h.method, h.authority, h.target)
	}
	return h, validateHeaders(h.header, len(h.method)+len(h.authority)+len(h.target))
}

// setTimeout tells the worker how long the requester will still wait.
func (h *requestHeader) setTimeout(ctx context.Context) error {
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

// readDecision reads the frame with which the worker accepts or rejects the request.
func (x *clientStream) readDecision() (acceptDecision, error) {
	t, size, err := x.frames.nextFrame()
	if err != nil {
		return acceptDecision{}, unexpectedEOF(err)
	}
	if t != frameAccepted && t != frameRefused {
		return acceptDecision{}, newFormatError("unexpected frame type %#02x before the request was accepted", byte(t))
	}
	payload, err := x.frames.readPayload(size)
	if err != nil {
		return acceptDecision{}, err
	}
	_ = x.stream.SetDeadline(time.Time{}) // never fails
	return x.decodeDecision(t, payload)
}

func (x *clientStream) decodeDecision(t frameType, payload string) (acceptDecision, error) {
	c := payloadReader{remaining: payload}
	a := acceptDecision{refused: t == frameRefused}
	if a.refused {
		a.refusalCode = ResetCode(c.readVarint())
	}
	a.workerLoad = c.readLoad()
	if a.refused && c.remaining != "" {
		a.exhaustedLimit = c.readString()
	}
	x.setLoad(a.workerLoad)
	return a, c.err
}

// Close discards the rest of the response.
func (x *clientStream) Close() error {
	x.abort(ResetCanceled)
	return nil
}

// fail aborts the stream after err and returns the error to report to the caller. Only the reading goroutine may call
// it.
func (x *clientStream) fail(err error) error {
	x.frames.release()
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
	return toStreamError(err)
}

// abort resets the stream if it is unfinished and releases the exchange.
func (x *clientStream) abort(code ResetCode) {
	if !x.finished.Load() {
		x.reset(code)
	}
	x.release()
}

func (x *clientStream) reset(code ResetCode) {
	x.stream.CancelWrite(quic.StreamErrorCode(code))
	x.stream.CancelRead(quic.StreamErrorCode(code))
}

// release releases the exchange's resources. A request body that is still uploading is closed in a goroutine, because
// some bodies block in Close until Read returns.
func (x *clientStream) release() {
	if x.finished.Swap(true) {
		return
	}
	x.stopContextWatch()
	x.mu.Lock()
	upload := x.uploadBody
	x.uploadBody = nil
	x.mu.Unlock()
	if upload != nil {
		x.stream.CancelWrite(quic.StreamErrorCode(ResetNone))
		go func() { _ = upload.Close() }()
	}
	x.conn.closeStream()
}

func (x *clientStream) setLoad(l perigee.Load) {
	if l == (perigee.Load{}) {
		return
	}
	x.mu.Lock()
	x.workerLoad, x.hasWorkerLoad = l, true
	x.mu.Unlock()
}
