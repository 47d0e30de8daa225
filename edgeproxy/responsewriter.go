package edgeproxy

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
)

// responseWriter wraps the http.ResponseWriter of a client. It adds the receipt, strips reserved headers, extends the
// write deadline, and flushes bodies of unknown length. It is not safe for concurrent use.
type responseWriter struct {
	w      http.ResponseWriter
	isHEAD bool // the request's method is HEAD

	request    *requestState
	stallGuard *stallGuard
	altSvc     string // value of the Alt-Svc header, if any

	onHeader func(status int, h http.Header) // optional; called before reserved headers are stripped

	rateLimitHeader, rateLimitPolicyHeader string // values of the RateLimit and RateLimit-Policy headers, if any

	closeConn bool // close the HTTP/1 connection after this response

	isPrivate    bool     // the client needed a password
	loginCookies []string // values of Set-Cookie headers

	upgrade *webSocketUpgrade // nil unless the client requested a WebSocket
	tunnels *tunnelRegistry

	encoders      *encoderPool // nil if compression is disabled
	requestHeader http.Header
	metrics       *Metrics
	contentCoding contentCoding
	encoder       bodyEncoder // nil if this response is not compressed
	compressor    compressor  // nil until the encoder needs one
	cached        storedBody  // set if the response is served from the cache

	replaying   atomic.Bool // the response asks for a replay, so it is discarded
	writeFailed atomic.Bool // the client has disconnected or stopped reading

	headerAt time.Time // when the function produced its final header

	earlyHintsSent    int   // number of Early Hints responses sent
	status            int   // 0 until the header is written
	mustOmitBody      bool  // the response has no body: HEAD, 204, 304
	contentLength     int64 // -1 if unknown
	uncompressedBytes int64 // body bytes written, before compression
	wireBytes         int64 // body bytes written, after compression
	headerErr         error // set if the status or headers were invalid
}

// maxEarlyHints limits the informational responses per request, because clients accept only a few.
const maxEarlyHints = 4

var (
	errBadStatus                = &GuestError{Kind: FaultBad, Detail: "the response status is not between 200 and 599"}
	errBadContentLength         = &GuestError{Kind: FaultBad, Detail: "the response's Content-Length is not a number"}
	errUpgradeDeclined          = errors.New("the function responded to a WebSocket handshake without upgrading")
	errBodyExceedsContentLength = errors.New("the response is longer than its Content-Length")
)

// Header returns the header fields of the response.
func (a *responseWriter) Header() http.Header { return a.w.Header() }

// WriteHeader sends the response header. Informational responses are dropped, except for Early Hints (RFC 8297) and a
// requested upgrade.
func (a *responseWriter) WriteHeader(status int) {
	if a.replaying.Load() || a.headerWritten() || a.headerErr != nil {
		return
	}

	if status == http.StatusEarlyHints && a.earlyHintsSent < maxEarlyHints {
		a.earlyHintsSent++
		stripResponseHeaders(a.w.Header())
		a.w.WriteHeader(status)
		return
	}
	if status >= 100 && status < 200 && !a.isUpgrade(status) {
		return
	}

	// A response that asks for a replay never reaches the client. followReplays runs the request again.
	h := a.w.Header()
	if len(h[headerReplay]) > 0 {
		a.replaying.Store(true)
		return
	}

	a.headerAt = time.Now()
	if a.onHeader != nil {
		a.onHeader(status, h) // the cache saves the directives for the gateway, or adds Cache-Status
	}
	stripResponseHeaders(h)
	if a.isUpgrade(status) {
		a.switchProtocols(h)
		return
	}
	if a.headerErr = a.validateHeader(status, h); a.headerErr != nil {
		return
	}

	if announced, ok := h["Trailer"]; ok {
		setOrDelete(h, "Trailer", allowedTrailers(announced))
	}
	if _, ok := h["Content-Type"]; !ok {
		h["Content-Type"] = nil // disable content type sniffing
	}
	a.negotiateCompression(status, h)
	a.addGatewayHeaders(h)

	a.status = status
	a.w.WriteHeader(status)
	a.request.body.stopBuffering() // the request can no longer be retried
}

// addGatewayHeaders adds the gateway's own fields to a response header. It clips the function's values before appending, so
// that it never writes to an array that they share with another response.
func (a *responseWriter) addGatewayHeaders(h http.Header) {
	if s := a.request.formatReceipt(); s != "" {
		h[ReceiptHeader] = []string{s}
	}
	if s := a.request.formatServerTiming(); s != "" {
		h[headerServerTiming] = append(slices.Clip(h[headerServerTiming]), s)
	}
	if a.request.isInvokedByOwner() {
		h[HeaderTiming] = a.request.encodeParts()
	}

	if a.request.servesPreview() && !slices.Contains(h[headerRobotsTag], "noindex") { // a cached response has it already
		h[headerRobotsTag] = append(slices.Clip(h[headerRobotsTag]), "noindex")
	}
	if a.request.cookieBookmarks != nil {
		a.request.setBookmarkCookies(h)
	}

	if a.isPrivate {
		markPrivate(h)
	}
	if len(a.loginCookies) > 0 {
		h["Set-Cookie"] = append(slices.Clip(h["Set-Cookie"]), a.loginCookies...)
	}

	if a.altSvc != "" {
		h["Alt-Svc"] = []string{a.altSvc}
	}
	if a.rateLimitHeader != "" {
		h["Ratelimit"] = append(slices.Clip(h["Ratelimit"]), a.rateLimitHeader)
		h["Ratelimit-Policy"] = append(slices.Clip(h["Ratelimit-Policy"]), a.rateLimitPolicyHeader)
	}
	if a.closeConn {
		h["Connection"] = []string{"close"}
	}
}

// hasBodyOfUnknownLength reports whether the response may have a body, and has no Content-Length.
func (a *responseWriter) hasBodyOfUnknownLength() bool { return a.contentLength < 0 && !a.mustOmitBody }

// servesPreview reports whether a client requested the URL of a preview, which search engines should not index.
func (v *requestState) servesPreview() bool {
	return v.fn != nil && v.targetFunction == nil && v.fn.Live.Manifest.Environment.IsPreview()
}

// isUpgrade reports whether status accepts the protocol upgrade that the client requested.
func (a *responseWriter) isUpgrade(status int) bool {
	return status == http.StatusSwitchingProtocols && a.upgrade != nil
}

// switchProtocols completes the WebSocket handshake and opens the tunnel.
func (a *responseWriter) switchProtocols(h http.Header) {
	if s := a.request.formatReceipt(); s != "" {
		h[ReceiptHeader] = []string{s}
	}
	u := a.upgrade
	a.status, a.contentLength = http.StatusSwitchingProtocols, -1
	u.tunnel.send = func(p []byte) (int, error) {
		n, err := a.writeChunks(p)
		if err == nil {
			err = a.flush()
		}
		return n, err
	}
	a.metrics.openWebSockets.Inc()
	u.idleTimer = time.AfterFunc(u.idleTimeout, u.tunnel.startGracefulClose)
	u.stopHandshakeTimer()
	u.tunnel.mu.Lock() // a concurrent shutdown may already try to send a close frame
	if a.w, a.headerErr = u.completeHandshake(a.w); a.headerErr == nil {
		a.headerErr = a.flush()
	}
	u.tunnel.mu.Unlock()
	a.tunnels.add(&u.tunnel)
	a.request.body.stopBuffering()
}

// validateHeader rejects an invalid status or Content-Length, which net/http would send unchecked or panic on.
func (a *responseWriter) validateHeader(status int, h http.Header) error {
	if status < 200 || status > 599 {
		return errBadStatus
	}
	if a.upgrade != nil && a.upgrade.key == "" && status < 300 {
		return errUpgradeDeclined // a 2xx response to an extended CONNECT would signal a successful upgrade
	}
	noBody := status == http.StatusNoContent || status == http.StatusNotModified
	a.contentLength = -1
	if v, ok := h["Content-Length"]; ok {
		n, err := strconv.ParseUint(v[0], 10, 63)
		if err != nil || len(v) > 1 {
			return errBadContentLength
		}
		a.contentLength = int64(n)
	}
	if status == http.StatusNoContent {
		delete(h, "Content-Length")
	}
	a.mustOmitBody = a.isHEAD || noBody
	return nil
}

// Write writes body data. It flushes immediately if the response has no Content-Length.
func (a *responseWriter) Write(p []byte) (int, error) {
	a.WriteHeader(http.StatusOK)
	switch {
	case a.headerErr != nil:
		return 0, a.headerErr
	case a.mustOmitBody, a.replaying.Load():
		return len(p), nil
	case a.status == http.StatusSwitchingProtocols:
		n, err := a.upgrade.tunnel.Write(p)
		a.uncompressedBytes += int64(n)
		a.upgrade.markActive()
		return n, err
	case a.contentLength >= 0 && a.uncompressedBytes+int64(len(p)) > a.contentLength:
		return 0, errBodyExceedsContentLength
	}
	to := io.Writer(clientBodyWriter{a})
	if a.encoder != nil {
		to = a.encoder
	}
	n, err := to.Write(p)
	a.uncompressedBytes += int64(n)
	if err == nil && a.contentLength < 0 {
		err = a.flush()
	}
	return n, err
}

// writeChunkSize is the number of bytes that a slow client must read within the stall timeout.
const writeChunkSize = 64 << 10

// writeChunks writes p in chunks and extends the write deadline before each one.
func (a *responseWriter) writeChunks(p []byte) (int, error) {
	return writeInChunks(p, func(piece []byte) (int, error) {
		if err := a.stallGuard.beforeWrite(len(piece)); err != nil {
			return 0, err
		}
		n, err := a.w.Write(piece)
		a.stallGuard.afterWrite(false)
		a.wireBytes += int64(n)
		return n, a.noteWriteError(err)
	})
}

// noteWriteError returns err, and remembers that whatever fails next is a consequence of the client's failure.
func (a *responseWriter) noteWriteError(err error) error {
	if err != nil {
		a.writeFailed.Store(true)
	}
	return err
}

// Flush sends what was written so far.
func (a *responseWriter) Flush() { _ = a.FlushError() } // the next Write reports any error

// FlushError sends the header and any buffered data.
func (a *responseWriter) FlushError() error {
	a.WriteHeader(http.StatusOK)
	if a.headerErr != nil || a.replaying.Load() || a.status == http.StatusSwitchingProtocols { // tunnels flush on every Write
		return a.headerErr
	}
	return a.flush()
}

func (a *responseWriter) flush() error {
	if a.encoder != nil && a.uncompressedBytes > 0 {
		if err := a.encoder.Flush(); err != nil {
			return err
		}
	}
	if err := a.stallGuard.beforeWrite(http2WriteBufferBytes); err != nil {
		return err
	}
	defer a.stallGuard.afterWrite(true)
	switch f := a.w.(type) {
	case interface{ FlushError() error }:
		return a.noteWriteError(f.FlushError())
	case http.Flusher:
		f.Flush()
	}
	return nil
}

// SetReadDeadline aborts all reads of the request body if t is in the past. It ignores other deadlines, which the
// gateway manages itself. Like SetWriteDeadline, it supports http.ResponseController and may be called from any
// goroutine.
func (a *responseWriter) SetReadDeadline(t time.Time) error {
	if isPast(t) && !a.replaying.Load() { // a replay still needs the body
		a.stallGuard.abortReads()
	}
	return nil
}

// SetWriteDeadline aborts writes if t is in the past. Any other value allows writes again.
func (a *responseWriter) SetWriteDeadline(t time.Time) error {
	a.stallGuard.setWritesAborted(isPast(t))
	return nil
}

func isPast(t time.Time) bool { return !t.IsZero() && !t.After(time.Now()) }

// Report implements Reporter.
func (a *responseWriter) Report(r Result) { a.request.recordResult(r) }

// Alone implements LastCandidate.
func (a *responseWriter) Alone() bool { return a.request.mustQueue() }

// headerWritten reports whether the response header has been written.
func (a *responseWriter) headerWritten() bool { return a.status != 0 }

// discardHeaders discards headers that were set but not yet written.
func (a *responseWriter) discardHeaders() {
	clear(a.w.Header())
	a.headerErr = nil
	a.replaying.Store(false)
}

// isBodyTruncated reports whether the body is shorter than its Content-Length.
func (a *responseWriter) isBodyTruncated() bool {
	return !a.mustOmitBody && a.contentLength > a.uncompressedBytes
}
