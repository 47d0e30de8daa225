package edgeproxy

import (
	"bytes"
	"io"
	"log/slog"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
)

// finishResponse completes the response after the function succeeded, and checks that the response is valid.
func (v *requestState) finishResponse() {
	v.response.WriteHeader(http.StatusOK)

	stripForbiddenResponseTrailers(v.response.Header())
	if v.receiptNeedsTrailer && v.response.status != http.StatusSwitchingProtocols && v.response.hasBodyOfUnknownLength() {
		v.response.Header()[http.TrailerPrefix+ReceiptHeader] = []string{v.receipt.Format(v.receiptLevel)}
	}
	if v.isInvokedByOwner() && v.streamedSlowly() {
		v.response.Header()[http.TrailerPrefix+HeaderTiming] = v.encodeParts()
	}

	switch {
	case v.response.headerErr != nil:
		v.err = v.response.headerErr
		problem := errorResponseFor(v.err, v.fn)
		v.writeError(&problem)
	case v.response.isBodyTruncated():
		v.err = errShortBody
		v.abortResponse()
	case v.response.closeEncoder() != nil:
		v.err = errClientGone
		v.abortResponse()
	}
}

// streamedSlowly reports whether a body without a length took so long that the timing in the header is outdated.
func (v *requestState) streamedSlowly() bool {
	streamed := v.upgrade == nil && v.response.contentLength < 0 && v.response.wireBytes > 0
	return streamed && time.Since(v.response.headerAt) > slowBody
}

// abortResponse terminates an incomplete response in a way that the client can detect, by panicking as net/http
// expects. HTTP/1.0 connections are reset, because a clean close could be mistaken for the end of the body.
func (v *requestState) abortResponse() {
	if !v.clientRequest.ProtoAtLeast(1, 1) {
		conn.Reset(v.response.w)
	}
	panic(http.ErrAbortHandler)
}

// writeError sends an error response, unless the client has disconnected.
func (v *requestState) writeError(pr *errorResponse) {
	if v.err == nil {
		v.err = rejectionCauseError(pr.causeLabel)
	}
	v.sentError = pr
	v.proxy.metrics.gatewayErrorResponses.WithLabelValues(pr.causeLabel).Inc()
	if pr.status == statusClientClosedRequest {
		v.response.status = statusClientClosedRequest
		panic(http.ErrAbortHandler)
	}

	shown := *pr
	if v.mayShowDetail() {
		shown.message = pr.messageForAuthor()
	}
	v.response.discardHeaders()
	body := shown.render(v.response.Header(), v.clientRequest.Header["Accept"], v.meta.id)
	addCORSHeaders(v.response.Header(), v.clientRequest.Header.Get("Origin"))
	v.response.WriteHeader(pr.status)
	_, _ = v.response.Write(body) // the client may have disconnected
}

// mayShowDetail reports whether an error response may quote the guest, whose errors and output often contain secrets. It
// may under `perigee invoke` and `perigee dev`. No header or setting must change that, and a calling function counts as a
// visitor, because it may pass the response on or cache it.
func (v *requestState) mayShowDetail() bool {
	return v.isInvokedByOwner() || v.proxy.cfg.Disposable
}

// rejectionCauseError is an error whose text is the reason for rejecting a request. It is used for logging.
type rejectionCauseError string

func (e rejectionCauseError) Error() string { return string(e) }

// recordResult adds execution metadata from Local or a peer to the receipt.
func (v *requestState) recordResult(r Result) {
	if r.Start != "" {
		v.receipt.Start = r.Start
	}
	if r.Exception != "" {
		v.exception = r.Exception
	}
	v.receipt.Fuel, v.receipt.Partial = max(v.receipt.Fuel, r.Fuel), r.Partial
}

// formatReceipt returns the receipt for the response header and notes whether a trailer must update it.
func (v *requestState) formatReceipt() string {
	v.receiptNeedsTrailer = v.receiptLevel == ReceiptFull && v.receipt.Partial
	return v.receipt.Format(v.receiptLevel)
}

// discardUnreadBody drains the rest of an HTTP/1 request body, or marks the connection for closing. If net/http drained
// it, an early refusal would wait for a body that may never come.
func (v *requestState) discardUnreadBody(w http.ResponseWriter) {
	if !v.mustDrainBody || v.body.atEOF() {
		return
	}
	v.stallGuard.setFinalReadDeadline(unreadBodyTimeout)
	if (v.body.state() == bodyUnread && v.clientRequest.Header.Get("Expect") != "") || !v.body.drain() { // the client sends no body without a 100 Continue
		closeConnAfterResponse(w)
		v.clientSession.Linger()
		return
	}
	v.stallGuard.clearFinalReadDeadline()
}

// closeConnAfterResponse closes an HTTP/1 connection after this response. It adds "Connection: close" if the
// header has not been sent yet.
func closeConnAfterResponse(w http.ResponseWriter) {
	var one [1]byte
	_, _ = http.MaxBytesReader(w, io.NopCloser(bytes.NewReader(one[:])), 0).Read(one[:]) // exceeding the limit triggers the close
}

// cleanUpAndLog releases resources and records metrics and logs. It runs even if the handler panics.
func (v *requestState) cleanUpAndLog() {
	if v.upgrade != nil {
		v.proxy.closeWebSocket(v.upgrade) // no other goroutine writes after this
	}
	if !v.body.atEOF() {
		// Reading on for a moment lets a client that is still uploading get the response instead of a reset.
		v.stallGuard.setFinalReadDeadline(lingerTimeout)
	}
	v.body.returnBorrowedMemory()
	v.response.releaseEncoder()
	v.stallGuard.extendWriteDeadline() // covers net/http's final flush

	p, elapsed := v.proxy, time.Since(v.startedAt)
	v.clientSession.Ended(v.clientRequest, v.startedAt.Add(elapsed)) // if the next HTTP/1 request follows at once, it yields the CPU

	if v.response.status == 0 { // the handler is panicking
		v.response.status = http.StatusInternalServerError
	}
	if v.upgrade != nil && v.response.status == http.StatusSwitchingProtocols {
		elapsed = v.upgrade.handshakeDuration(v.startedAt) // count only the handshake, not the WebSocket's lifetime
	}

	if v.onClientError != nil && v.response.status/100 == 4 {
		v.onClientError() // a webhook counts against the rate limit only if it is rejected
	}
	p.metrics.inFlight.Dec()
	if v.clientRequest.ProtoMajor > 1 && v.clientRequest.Context().Err() != nil {
		v.clientSession.Wasted(1) // too many canceled streams close the connection
	}
	p.metrics.observeRequest(v.response.status, v.receipt.Start, v.runLocation, elapsed)
	if v.cacheResult != "" {
		p.metrics.cacheResults.WithLabelValues(v.cacheResult).Inc()
	}

	v.recordSpan(elapsed)
	if p.cfg.Observe != nil {
		p.cfg.Observe(v.summary(elapsed))
	}
	if p.accessLog != nil {
		p.accessLog.logRequest(v, elapsed)
	}
	v.logAtDebugLevel(elapsed)
}

// logAtDebugLevel writes the finished request to the node's own log.
func (v *requestState) logAtDebugLevel(elapsed time.Duration) {
	p, ctx := v.proxy, v.clientRequest.Context()
	if !p.log.Enabled(ctx, slog.LevelDebug) {
		return
	}

	attrs := []slog.Attr{
		slog.String("id", v.meta.id), slog.String("method", v.clientRequest.Method), slog.String("host", v.host),
		slog.String("country", v.meta.country), slog.String("from", string(v.meta.clientRegion)),
		slog.Int("status", v.response.status), slog.Int64("bytes", v.response.wireBytes), slog.Duration("dur", elapsed),
		slog.Int("tries", v.attempts), slog.String("reason", v.receipt.Reason),
	}
	if v.fn != nil {
		attrs = append(attrs, slog.String("function", v.fn.Name))
	}
	if v.receipt.Node != "" {
		attrs = append(attrs, slog.String("ran", string(v.receipt.Node)), slog.String("start", v.receipt.Start))
	}
	if v.err != nil {
		attrs = append(attrs, slog.String("err", v.errorForLog()))
	}
	p.log.LogAttrs(ctx, slog.LevelDebug, "request", attrs...)
}
