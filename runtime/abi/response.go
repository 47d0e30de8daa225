package abi

import (
	"fmt"
	"maps"
	"net/http"
	"strconv"
)

// maxBodyBytesBeforeHeaders is how much of a body is buffered before the headers are sent. A response that fits gets a
// Content-Length.
const maxBodyBytesBeforeHeaders = 32 << 10

// Answer is the response of an exchange, written by the guest or the next handler. Nothing is sent to the client until
// the headers have been validated.
type Answer struct {
	w      http.ResponseWriter
	method string
	limits Limits

	status           int
	header           Fields
	trailer          Fields
	body             []byte // body data that has not been sent yet
	bufferWholeBody  bool   // buffer the whole body until Finish
	bytesWritten     int64  // body bytes written so far
	contentLength    int64  // the Content-Length that was sent, or -1 if there was none
	headersSent      bool   // the headers were sent
	hasUnflushedData bool   // some body data has not been flushed
	outlivesClient   bool   // the guest may keep running after the client disconnects
	discardWrites    bool   // further writes are silently discarded
	lost             bool   // a part of the response was discarded because Client had disconnected
	fromNext         bool   // the next handler has responded, to whose body Limits.Response does not apply
	droppedHeaders   []string

	// Client is set if the guest runs on after a disconnect. The rest of the response is then discarded.
	Client *Client

	// Guess enables content sniffing with http.DetectContentType for responses without a Content-Type.
	Guess bool

	// Take reserves memory for a buffered body and reports whether it succeeded. If nil, there is no budget.
	Take func(bytes int64) bool

	// BeforeSend precedes all that is sent to the client, which an error prevents. It may block, and may be nil.
	BeforeSend func() error
}

func (a *Answer) awaitSend() error {
	if a.BeforeSend == nil {
		return nil
	}
	return a.BeforeSend()
}

// NewAnswer returns a response that writes to w, for a request with the given method.
func NewAnswer(w http.ResponseWriter, method string, l Limits) *Answer {
	return &Answer{
		w:             w,
		method:        method,
		limits:        l,
		status:        http.StatusOK,
		contentLength: -1,
		header:        NewFields(nil, l),
		trailer:       NewFields(nil, l),
	}
}

// Sent reports whether the headers were sent, after which the response cannot be replaced.
func (a *Answer) Sent() bool { return a.headersSent }

// Bytes returns the number of body bytes written.
func (a *Answer) Bytes() int64 { return a.bytesWritten }

// Header returns the headers to be sent.
func (a *Answer) Header() *Fields { return &a.header }

// Trailer returns the trailers to be sent.
func (a *Answer) Trailer() *Fields { return &a.trailer }

// Status returns the status, 200 if none was set.
func (a *Answer) Status() int { return a.status }

// SetStatus sets the status. Only codes of final responses are valid.
func (a *Answer) SetStatus(code int) error {
	if code < 200 || code > 599 {
		return &GuestError{Kind: BadResponse, Detail: fmt.Sprintf("invalid response status %d; use 200 to 599", code)}
	}
	a.status = code
	return nil
}

// Keep buffers the whole body until Finish, so that it can be read and replaced.
func (a *Answer) Keep() {
	if !a.headersSent {
		a.bufferWholeBody = true
	}
}

// Body returns the buffered body. See Keep.
func (a *Answer) Body() []byte { return a.body }

// ResetBody discards the buffered body. See Keep.
func (a *Answer) ResetBody() { a.body, a.bytesWritten = a.body[:0], 0 }

// Write appends guest output to the body. It returns a *GuestError if the guest is at fault, and other errors if the
// client connection failed.
func (a *Answer) Write(p []byte) error {
	if a.bytesWritten+int64(len(p)) > a.limits.Response {
		return a.errTooLarge()
	}
	return a.appendBody(p)
}

func (a *Answer) errTooLarge() error {
	return &GuestError{Kind: ResponseTooLarge, Detail: fmt.Sprintf(`the response body has more than %d bytes: raise max_response in node.toml, or set it to "0B" for no limit`, a.limits.Response)}
}

// Alone lets the guest continue if the client disconnects. The rest of the response is then discarded.
func (a *Answer) Alone() { a.outlivesClient = true }

// Leave marks the response as complete. Further writes are discarded.
func (a *Answer) Leave() { a.discardWrites, a.hasUnflushedData = true, false }

// Left reports whether further writes are discarded because the response is complete or the client has disconnected.
func (a *Answer) Left() bool { return a.discardWrites }

// Lost reports whether a part of the response was discarded because Client had disconnected.
func (a *Answer) Lost() bool { return a.lost }

// loseIfGone discards the rest of the response if Client has disconnected, and reports whether it did.
func (a *Answer) loseIfGone() bool {
	if a.Client.Err() != nil {
		a.Leave()
		a.lost = true
	}
	return a.lost
}

// appendBody appends to the body without checking Limits.Response.
func (a *Answer) appendBody(p []byte) error {
	if a.discardWrites || (len(p) > 0 && a.loseIfGone()) {
		return nil
	}
	a.bytesWritten += int64(len(p))
	switch {
	case a.omitsBody():
		return nil
	case len(p) > 0:
		a.hasUnflushedData = true
	}
	switch {
	case a.bufferWholeBody && int64(len(a.body)+len(p)) > a.limits.Buffer:
		return &GuestError{Kind: ResponseTooLarge, Detail: fmt.Sprintf("the response body exceeds the limit of %d bytes that applies while response buffering is on", a.limits.Buffer)}
	case a.bufferWholeBody, !a.headersSent && len(a.body)+len(p) <= maxBodyBytesBeforeHeaders:
		body, err := AppendBuffered(a.body, p, a.Take)
		if err == nil {
			a.body = body
		}
		return err
	}
	if err := a.sendBuffered(p); err != nil {
		return err
	}
	return a.sendBody(p)
}

// Waits reports whether Flush has body data to send.
func (a *Answer) Waits() bool { return a.hasUnflushedData && !a.bufferWholeBody }

// Flush sends the headers and pending body data to the client.
func (a *Answer) Flush() error {
	if a.bufferWholeBody || a.discardWrites {
		return nil
	}
	a.hasUnflushedData = false
	if err := a.sendBuffered(nil); err != nil || a.lost {
		return err
	}
	_ = http.NewResponseController(a.w).Flush() // not all writers support flushing
	return nil
}

// Finish sends the rest of the response, including its trailers.
func (a *Answer) Finish() error {
	if a.discardWrites {
		return nil
	}
	if err := a.awaitSend(); err != nil {
		return err
	}
	a.bufferWholeBody = false
	if !a.headersSent && a.trailer.Len() == 0 {
		if err := a.sendHeaders(a.bytesWritten, a.body); err != nil {
			return err
		}
	}
	if err := a.sendBuffered(nil); err != nil || a.lost {
		return err
	}
	if a.contentLength >= 0 && a.bytesWritten != a.contentLength && !a.omitsBody() {
		return &GuestError{Kind: BadResponse, Detail: fmt.Sprintf("body of %d bytes does not match Content-Length %d", a.bytesWritten, a.contentLength)}
	}
	if a.trailer.Len() == 0 {
		return nil
	}
	_ = http.NewResponseController(a.w).Flush() // forces chunked encoding, which trailers require
	for name, values := range a.sanitizeHeaders(a.trailer.header, isForbiddenTrailer) {
		a.w.Header()[http.TrailerPrefix+name] = values
	}
	return nil
}

// Dropped returns the names of headers that were removed from the response, so that they can be logged.
func (a *Answer) Dropped() []string { return a.droppedHeaders }

// omitsBody reports whether the request method or the status code forbids a response body.
func (a *Answer) omitsBody() bool {
	switch a.status {
	case http.StatusSwitchingProtocols, http.StatusNoContent, http.StatusNotModified:
		return true
	}
	return a.method == http.MethodHead
}

// sendBuffered sends the headers and the buffered body. next is the data that will follow, used for content sniffing.
func (a *Answer) sendBuffered(next []byte) error {
	start := a.body
	if len(start) == 0 {
		start = next
	}
	if err := a.sendHeaders(-1, start); err != nil {
		return err
	}
	b := a.body
	a.body = nil
	return a.sendBody(b)
}

func (a *Answer) sendBody(p []byte) error {
	if len(p) == 0 || a.loseIfGone() {
		return nil
	}
	if err := a.awaitSend(); err != nil {
		return err
	}
	if a.contentLength >= 0 && a.bytesWritten > a.contentLength {
		return &GuestError{Kind: BadResponse, Detail: fmt.Sprintf("body is longer than Content-Length %d", a.contentLength)}
	}
	if _, err := a.w.Write(p); err != nil && a.Client != nil {
		a.Client.Disconnect(fmt.Errorf("send the response: %w", err))
		a.loseIfGone()
	} else if err != nil && a.outlivesClient {
		a.Leave()
	} else if err != nil {
		return fmt.Errorf("send the response: %w", err)
	}
	return nil
}

// sendEarlyHints sends the headers so far as Early Hints (RFC 8297).
func (a *Answer) sendEarlyHints() {
	out := a.w.Header()
	maps.Copy(out, a.sanitizeHeaders(a.header.header, isForbiddenHeader))
	a.w.WriteHeader(http.StatusEarlyHints)
	clear(out)
}

// sendHeaders sends the headers once. total is the body length, or -1 if unknown. start is the beginning of the body.
func (a *Answer) sendHeaders(total int64, start []byte) error {
	if a.headersSent || a.loseIfGone() {
		return nil
	}
	if err := a.awaitSend(); err != nil {
		return err
	}

	declared := a.declaredLength()
	declaresTooMuch := total < 0 && declared > a.limits.Response
	if declaresTooMuch && !a.fromNext && !a.omitsBody() { // the client can still get an error status
		return a.errTooLarge()
	}

	// sanitizeHeaders always drops the guest's Content-Length, so the switch below decides which one is sent.
	out := a.w.Header()
	maps.Copy(out, a.sanitizeHeaders(a.header.header, isForbiddenHeader))

	switch {
	case a.status == http.StatusNoContent:
	case a.omitsBody() && total <= 0: // keep the length that the guest declared for the equivalent GET
		a.contentLength = declared
	case total >= 0:
		a.contentLength = total
	default:
		a.contentLength = declared
	}
	if a.contentLength >= 0 {
		out.Set("Content-Length", strconv.FormatInt(a.contentLength, 10))
	}

	canGuessType := a.Guess && len(start) > 0
	if canGuessType && out["Content-Type"] == nil && out["Content-Encoding"] == nil {
		out.Set("Content-Type", http.DetectContentType(start))
	}

	a.headersSent = true
	a.w.WriteHeader(a.status)
	return nil
}

// declaredLength returns the Content-Length set by the guest, or -1 if it is missing or invalid.
func (a *Answer) declaredLength() int64 {
	v := a.header.Values("Content-Length")
	if len(v) != 1 {
		return -1
	}
	n, err := strconv.ParseUint(v[0], 10, 62)
	if err != nil {
		return -1
	}
	return int64(n)
}
