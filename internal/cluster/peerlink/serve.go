package peerlink

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee/internal/sys/heap"
)

// serveStream dispatches an inbound stream according to its first frame.
func (l *Link) serveStream(in *inboundConn, st *stream) {
	if in.proto == protoPeer {
		heap.GrowStack()
	}
	if l.processHandedOver.Load() {
		resetStream(st, ResetMoved)
		return
	}
	if l.draining.Load() {
		resetStream(st, ResetDraining)
		return
	}
	_ = st.SetReadDeadline(time.Now().Add(l.cfg.HeadTimeout)) // never fails
	fr := newFrameReader(st)
	t, payload, err := readFirstFrame(&fr)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		resetStream(st, ResetTimeout)
	case err != nil:
		resetStream(st, resetCodeOf(err))
	case t == frameRawStream && in.proto == protoControl:
		l.serveRaw(in, st.Stream, fr, payload)
		return
	case t == framePrime && in.lanes != nil && l.admitPriming(in.conn):
		_ = exchangePadding(st, &fr) // the dialer sees a failure too
	case t == frameRequest && in.handler != nil:
		l.serveRequest(in, st, fr, payload)
		return
	default:
		resetStream(st, ResetProtocol)
	}
	fr.release()
}

func readFirstFrame(fr *frameReader) (frameType, string, error) {
	t, size, err := fr.nextFrame()
	if err != nil {
		return 0, "", unexpectedEOF(err)
	}
	if t == frameData {
		return 0, "", newFormatError("data frame received before the request header")
	}
	payload, err := fr.readPayload(size)
	return t, payload, err
}

// resettable is a *quic.Stream or a *stream.
type resettable interface {
	CancelWrite(quic.StreamErrorCode)
	CancelRead(quic.StreamErrorCode)
}

func resetStream(st resettable, code ResetCode) {
	st.CancelWrite(quic.StreamErrorCode(code))
	st.CancelRead(quic.StreamErrorCode(code))
}

// serveRequest runs the handler of a connection for one request.
func (l *Link) serveRequest(in *inboundConn, st *stream, fr frameReader, payload string) {
	head, err := decodeRequest(payload)
	if err != nil {
		resetStream(st, resetCodeOf(err))
		fr.release()
		return
	}
	url, err := head.url()
	if err != nil {
		resetStream(st, resetCodeOf(err))
		fr.release()
		return
	}

	// If enter refuses, no reset is needed. The close reason tells the requester which streams never started,
	// and those may be sent again.
	if in.proto == protoPeer && !in.starts.enter(st.StreamID()) { // the connection is closing
		fr.release()
		return
	}
	in.counters.exchanges.Add(1)
	l.metrics.requestsServed[in.proto].Inc()

	// The stream's context is canceled when the requester resets the stream or the connection closes.
	ctx := context.WithValue(st.Context(), inboundConnContextKey{}, in)
	var deadline time.Time
	if head.timeout > 0 {
		deadline = time.Now().Add(head.timeout)
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline)
		defer cancel()
	}
	_ = st.SetDeadline(deadline) // never fails

	r := (&http.Request{
		Method:        head.method,
		URL:           url,
		Proto:         "HTTP/2.0",
		ProtoMajor:    2,
		Header:        head.header,
		Host:          head.authority,
		RequestURI:    head.target,
		ContentLength: head.bodySize,
		RemoteAddr:    in.addr,
		TLS:           &in.tls,
		Trailer:       extractDeclaredTrailers(head.header),
		Body:          http.NoBody,
	}).WithContext(ctx)

	// After a handover to a new process, the responder turns a refusal for draining into ResetMoved.
	w := newResponder(st, head.flags, head.method == http.MethodHead)
	w.expectsContinue, w.processHandedOver = head.flags&flagExpectContinue != 0, &l.processHandedOver
	if head.flags&flagAcceptCompressed != 0 && in.quicConn.ConnectionStats().MinRTT >= minCompressedRTT {
		w.codec = l.codec
	}

	body := &requestBody{stream: st, w: w, r: r, frames: fr, bodyRemaining: head.bodySize}
	if head.flags&flagNoBody != 0 {
		r.ContentLength, body.err = 0, io.EOF
		body.frames.release() // the handler does not need the buffer
	} else {
		if head.bodySize != 0 { // otherwise the stream is open only for the confirm frame
			r.Body = body
		}
		if head.flags&flagRequireConfirm != 0 {
			// Before the work starts, the requester must confirm the acceptance. Any further data, or the end of the stream,
			// counts as that.
			w.awaitConfirm = body.awaitData
		}
		if head.bodySize > 0 {
			r.Header["Content-Length"] = []string{strconv.FormatInt(head.bodySize, 10)}
		}
	}

	defer func() {
		code := ResetInternal
		if ctx.Err() == context.DeadlineExceeded {
			code = ResetDeadline
		}
		w.abort(code) // no effect on a finished response
		body.cleanup()
	}()
	if l.runHandler(in, w, r) {
		if err := w.finish(); err != nil {
			l.log.Debug("cannot send response", "peer", string(in.claims.ID), "err", err)
		}
	}
}

// runHandler reports whether the handler returned rather than panicked.
func (l *Link) runHandler(in *inboundConn, w *responder, r *http.Request) (returned bool) {
	defer func() {
		if returned {
			return
		}
		if cause := recover(); cause != http.ErrAbortHandler {
			l.metrics.panics.Inc()
			l.log.Error("handler panicked", "peer", string(in.claims.ID), "err", fmt.Sprint(cause), "stack", string(debug.Stack()))
		}
	}()
	in.handler.ServeHTTP(w, r)
	return true
}
