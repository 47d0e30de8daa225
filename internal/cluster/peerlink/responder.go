package peerlink

import (
	"errors"
	"fmt"
	"net/http"
	"net/textproto"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go/quicvarint"

	"github.com/perigee-edge/perigee"
)

// Responder is the http.ResponseWriter passed to this package's handlers, which reach the extra methods by type
// assertion. It supports Flush and http.ResponseController. The only 1xx response a handler can send is Early Hints, up
// to maxEarlyHints times.
type Responder interface {
	http.ResponseWriter

	// Accept tells the requester that the request is about to start and reports this node's load, unless that is zero.
	// The first Write or body read accepts implicitly with a zero Load. Later calls do nothing.
	//
	// If the request has a body, Accept blocks for one round trip until the requester confirms. If the requester
	// canceled instead, the request's context is done and the handler must not start, because another node may be
	// running the request.
	Accept(perigee.Load)

	// Refuse rejects the request without starting it and ends the response. limit optionally names the exhausted
	// resource. Refuse does nothing after Accept.
	Refuse(code perigee.RefuseCode, l perigee.Load, limit string)

	// SetLoad sets the load that is reported with the end of the response.
	SetLoad(perigee.Load)

	// Compress compresses the rest of the body on the network, if the requester allows that and is not very near. The
	// requester still reads the original header and body.
	Compress()
}

// maxEarlyHints limits informational responses for one request.
const maxEarlyHints = 8

var (
	errRefused          = errors.New("cannot write a response after rejecting the request")
	errResponseFinished = errors.New("the response has ended")
)

// responder writes the response side of a stream. The request body may call it from another goroutine, so mu guards its
// mutable state.
type responder struct {
	stream            *stream
	requiresAccept    bool         // the requester expects an accepted or refused frame first
	hasRequestBody    bool         // the requester sends a body after acceptance
	codec             *frameCodec  // nil unless the response may be compressed
	isHEAD            bool         // the method is HEAD
	expectsContinue   bool         // the requester withholds the body until 100 Continue
	processHandedOver *atomic.Bool // a replacement process handles new requests
	awaitConfirm      func() error // waits for the requester to confirm acceptance; nil without flagRequireConfirm
	header            http.Header

	mu                  sync.Mutex // guards the rest
	w                   frameWriter
	continueSent        bool // 100 Continue was sent
	earlyHintsSent      int
	acceptOrRefusalSent bool // an accepted or refused frame was written, or none is required
	refused             bool
	finished            bool
	status              int   // 0 until the head is written
	sizeFieldOffset     int   // offset of the size field in the buffered head; 0 if it must not be patched
	declaredLength      int64 // declared body length; -1 if unknown
	bodyBytesWritten    int64 // number of body bytes written
	trailers            []string
	loadToReport        perigee.Load
	acceptFlushTimer    *time.Timer // flushes a delayed accepted frame; nil if none was delayed
}

// acceptFlushDelay is how long the accepted frame is buffered for a request without a body. Most guests respond within
// this time, so one packet carries both the frame and the response.
const acceptFlushDelay = time.Millisecond

func newResponder(st *stream, flags uint64, headOnly bool) *responder {
	answerFirst := flags&flagRequireAccept != 0
	return &responder{
		stream:              st,
		w:                   frameWriter{w: st},
		header:              make(http.Header),
		requiresAccept:      answerFirst,
		hasRequestBody:      flags&flagNoBody == 0,
		acceptOrRefusalSent: !answerFirst,
		isHEAD:              headOnly,
		declaredLength:      -1,
	}
}

// Accept implements Responder.
func (w *responder) Accept(l perigee.Load) {
	if !w.sendAccepted(l) || w.awaitConfirm == nil {
		return
	}
	switch err := w.awaitConfirm(); {
	case errors.Is(err, os.ErrDeadlineExceeded):
		w.abort(ResetDeadline)
	case err != nil:
		w.abort(ResetCanceled)
	}
}

// sendAccepted writes the accepted frame. It returns false if the request was already accepted or rejected.
func (w *responder) sendAccepted(l perigee.Load) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.acceptOrRefusalSent {
		return false
	}
	w.writeAccepted(l)
	if w.hasRequestBody {
		_ = w.w.flush() // the next write reports the error
	} else {
		w.acceptFlushTimer = time.AfterFunc(acceptFlushDelay, w.flushAccepted)
	}
	return true
}

// flushAccepted flushes the delayed accepted frame and any other buffered data.
func (w *responder) flushAccepted() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.finished {
		w.sizeFieldOffset = 0
		_ = w.w.flush() // the next write reports the error
	}
}

// stopAcceptTimer cancels the delayed flush of the accepted frame.
func (w *responder) stopAcceptTimer() {
	if w.acceptFlushTimer != nil {
		w.acceptFlushTimer.Stop()
	}
}

func (w *responder) writeAccepted(l perigee.Load) {
	w.acceptOrRefusalSent = true
	w.w.writeFrame(frameAccepted, func(b []byte) []byte {
		holds := byte(0)
		if w.expectsContinue {
			holds = 1
		}
		return append(appendLoad(b, l), holds, 1)
	})
}

// acceptAndRequestBody makes the requester send the body.
func (w *responder) acceptAndRequestBody() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.refused {
		return errRefused
	}
	if w.acceptOrRefusalSent && (w.continueSent || !w.expectsContinue) {
		return nil
	}
	if !w.acceptOrRefusalSent {
		w.writeAccepted(perigee.Load{})
	}
	if w.expectsContinue && !w.continueSent {
		w.continueSent = true
		w.writeInterim(http.StatusContinue, nil)
	}
	w.sizeFieldOffset = 0 // the flush also sends a buffered head
	return toStreamError(w.w.flush())
}

func (w *responder) writeInterim(status int, h http.Header) {
	w.w.writeFrame(frameInterimResponse, func(b []byte) []byte { return appendHeaders(quicvarint.Append(b, uint64(status)), h) })
}

// sendEarlyHints sends 103 Early Hints on a best-effort basis.
func (w *responder) sendEarlyHints() {
	answered := w.refused || w.finished || w.status != 0
	if answered || w.earlyHintsSent >= maxEarlyHints || validateHeaderFrame(w.header) != nil {
		return
	}
	w.earlyHintsSent++
	if !w.acceptOrRefusalSent {
		w.writeAccepted(perigee.Load{})
	}
	w.writeInterim(http.StatusEarlyHints, w.header)
	_ = w.w.flush() // the next write reports the error
}

// Refuse implements Responder.
func (w *responder) Refuse(code perigee.RefuseCode, l perigee.Load, limit string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	decided := w.acceptOrRefusalSent && w.requiresAccept
	if decided || w.status != 0 || w.finished {
		return
	}
	w.acceptOrRefusalSent, w.refused, w.finished = true, true, true
	if code == perigee.RefusedDraining && w.processHandedOver.Load() { // the request arrived just before the handover
		w.reset(ResetMoved)
		return
	}
	w.w.writeFrame(frameRefused, func(b []byte) []byte {
		return appendString(appendLoad(append(b, byte(refuseToResetCode(code))), l), limit)
	})
	if w.w.flush() == nil {
		_ = w.stream.Close() // fails only if the requester has gone
	}
}

// SetLoad implements Responder.
func (w *responder) SetLoad(l perigee.Load) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.loadToReport = l
}

// Compress implements Responder.
func (w *responder) Compress() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.w.codec = w.codec
}

// Header implements http.ResponseWriter.
func (w *responder) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter.
func (w *responder) WriteHeader(status int) {
	if status < 100 || status > 999 {
		panic(fmt.Sprintf("peerlink: invalid HTTP status %d", status))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case status == http.StatusEarlyHints:
		w.sendEarlyHints()
	case status >= 200:
		_ = w.bufferResponseHeader(status) // the next write reports the error
	}
}

// bufferResponseHeader buffers the response head until the next flush.
func (w *responder) bufferResponseHeader(status int) error {
	switch {
	case w.refused:
		return errRefused
	case w.finished:
		return errResponseFinished
	case w.status != 0:
		return nil
	}

	if !w.acceptOrRefusalSent {
		w.writeAccepted(perigee.Load{})
		_ = w.w.flush() // accept now in case the handler is slow; the next write reports any error
	}

	w.status = status
	size, err := contentLength(w.header)
	if err == nil {
		err = validateHeaderFrame(w.header)
	}
	if err != nil {
		w.w.discard()
		w.reset(ResetInternal)
		return fmt.Errorf("response head: %w", err)
	}

	for _, v := range w.header["Trailer"] {
		for name := range strings.SplitSeq(v, ",") {
			if name = textproto.CanonicalMIMEHeaderKey(strings.TrimSpace(name)); trailerAllowed(name) {
				w.trailers = append(w.trailers, name)
			}
		}
	}

	// The stream uses the length to choose how it sends the body. There, 0 instead of -1 means unknown.
	w.declaredLength, w.stream.send.declared = size, max(0, size)
	head := responseHeader{status: status, bodySize: size, header: w.header}
	w.w.writeFrame(frameResponse, func(b []byte) []byte {
		b, w.sizeFieldOffset = head.append(b)
		return b
	})

	// If the handler finishes before the head is sent, the actual body length is patched into it. That applies only to a
	// body of unknown length without trailers.
	if size >= 0 || !bodyAllowed(status) || len(w.trailers) > 0 {
		w.sizeFieldOffset = 0
	}
	return nil
}

// Write implements http.ResponseWriter. It buffers up to 16 KiB until Flush is called or the handler returns.
func (w *responder) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.status == 0 || w.refused || w.finished {
		if err := w.bufferResponseHeader(http.StatusOK); err != nil {
			return 0, err
		}
	}
	if !bodyAllowed(w.status) {
		return 0, http.ErrBodyNotAllowed
	}
	if w.declaredLength >= 0 && w.bodyBytesWritten+int64(len(p)) > w.declaredLength {
		return 0, http.ErrContentLength
	}
	w.bodyBytesWritten += int64(len(p))
	if w.isHEAD {
		return len(p), nil
	}
	if w.bodyBytesWritten >= maxDataFrameBytes { // the head is about to be sent
		w.stopAcceptTimer()
		w.sizeFieldOffset = 0
	}
	n, err := w.w.writeData(p)
	return n, toStreamError(err)
}

// Flush implements http.Flusher.
func (w *responder) Flush() { _ = w.FlushError() }

// FlushError sends buffered data. http.ResponseController calls it.
func (w *responder) FlushError() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.bufferResponseHeader(http.StatusOK); err != nil {
		return err
	}
	w.stopAcceptTimer()
	w.sizeFieldOffset = 0
	return toStreamError(w.w.flush())
}

// SetReadDeadline is called by http.ResponseController.
func (w *responder) SetReadDeadline(t time.Time) error { return w.stream.SetReadDeadline(t) }

// SetWriteDeadline is called by http.ResponseController.
func (w *responder) SetWriteDeadline(t time.Time) error { return w.stream.SetWriteDeadline(t) }

// EnableFullDuplex is called by http.ResponseController. Streams are always full duplex.
func (w *responder) EnableFullDuplex() error { return nil }

// finish completes the response after the handler returns.
func (w *responder) finish() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.finished {
		return nil
	}
	w.stopAcceptTimer()
	if err := w.bufferResponseHeader(http.StatusOK); err != nil {
		return err
	}

	// Trailers may say why a body is short. The receiver gets them together with io.ErrUnexpectedEOF.
	isShort := w.declaredLength > w.bodyBytesWritten && !w.isHEAD && bodyAllowed(w.status)
	if isShort && w.trailer() == nil {
		return fmt.Errorf("handler wrote %d body bytes, but Content-Length is %d", w.bodyBytesWritten, w.declaredLength)
	}
	w.writeEnd()
	if err := w.w.flush(); err != nil {
		return toStreamError(err)
	}
	w.finished = true
	return toStreamError(w.stream.Close())
}

// writeEnd appends the trailers and load, and sets the body length if the whole response is still buffered.
func (w *responder) writeEnd() {
	trailer := w.trailer()
	sizeIsKnown := !w.isHEAD || w.bodyBytesWritten > 0
	if len(trailer) == 0 && w.sizeFieldOffset > 0 && sizeIsKnown {
		patchBodySize(*w.w.buf, w.sizeFieldOffset, w.bodyBytesWritten)
	}
	if len(trailer) > 0 || w.loadToReport != (perigee.Load{}) {
		w.w.writeFrame(frameEnd, func(b []byte) []byte { return appendHeaders(appendLoad(b, w.loadToReport), trailer) })
	}
}

// trailer returns the headers that the handler set as trailers, or nil if they are invalid.
func (w *responder) trailer() http.Header {
	var t http.Header
	for name, values := range w.header {
		bare, prefixed := strings.CutPrefix(name, http.TrailerPrefix)
		if prefixed {
			bare = textproto.CanonicalMIMEHeaderKey(bare)
		}
		if (prefixed || slices.Contains(w.trailers, name)) && trailerAllowed(bare) {
			if t == nil {
				t = http.Header{}
			}
			t[bare] = values
		}
	}
	if validateHeaderFrame(t) != nil {
		return nil
	}
	return t
}

// abort resets the stream unless the response was finished.
func (w *responder) abort(code ResetCode) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.finished {
		w.stopAcceptTimer()
		w.w.discard()
		w.reset(code)
	}
}

func (w *responder) reset(code ResetCode) {
	w.finished = true
	resetStream(w.stream, code)
}
