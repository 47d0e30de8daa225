package abi

import (
	"fmt"
	"net/http"
	"strconv"
)

// holdBytes is how much of a body is buffered before the headers are sent. A response that fits gets a Content-Length.
const holdBytes = 32 << 10

// Answer is the response of an exchange, written by the guest or the next handler. Nothing is sent to the client until
// the headers have been validated.
type Answer struct {
	w      http.ResponseWriter
	method string
	limits Limits

	status    int
	header    Fields
	trailer   Fields
	body      []byte // not sent yet
	whole     bool   // buffer the whole body until Finish
	taken     int64  // body bytes written so far
	length    int64  // Content-Length as sent; -1 = none
	sent      bool   // the headers were sent
	unflushed bool   // some body data has not been flushed
	alone     bool   // the guest may outlive the client
	left      bool   // further writes are silently discarded
	dropped   []string

	// Guess enables content sniffing with http.DetectContentType for responses without a Content-Type.
	Guess bool

	// Take reserves memory for a buffered body and reports whether it succeeded. If nil, there is no budget.
	Take func(bytes int64) bool
}

// NewAnswer returns a response that writes to w, for a request with the given method.
func NewAnswer(w http.ResponseWriter, method string, l Limits) *Answer {
	return &Answer{w: w, method: method, limits: l, status: http.StatusOK, length: -1, header: NewFields(nil, l), trailer: NewFields(nil, l)}
}

// Sent reports whether the headers were sent, after which the response cannot be replaced.
func (a *Answer) Sent() bool { return a.sent }

// Bytes returns the number of body bytes written.
func (a *Answer) Bytes() int64 { return a.taken }

// Header returns the headers to be sent.
func (a *Answer) Header() *Fields { return &a.header }

// Trailer returns the trailers to be sent.
func (a *Answer) Trailer() *Fields { return &a.trailer }

// Status returns the status, 200 if none was set.
func (a *Answer) Status() int { return a.status }

// SetStatus sets the status. Only codes of final responses are valid.
func (a *Answer) SetStatus(code int) error {
	if code < 200 || code > 599 {
		return &GuestError{Kind: BadResponse, Detail: fmt.Sprintf("status %d; use 200 to 599", code)}
	}
	a.status = code
	return nil
}

// Keep buffers the whole body until Finish, so that it can be read and replaced.
func (a *Answer) Keep() {
	if !a.sent {
		a.whole = true
	}
}

// Body returns the buffered body. See Keep.
func (a *Answer) Body() []byte { return a.body }

// ResetBody discards the buffered body. See Keep.
func (a *Answer) ResetBody() { a.body, a.taken = a.body[:0], 0 }

// Write appends guest output to the body. It returns a *GuestError if the guest is at fault, and other errors if the
// client connection failed.
func (a *Answer) Write(p []byte) error {
	if a.taken+int64(len(p)) > a.limits.Response {
		return &GuestError{Kind: ResponseTooLarge, Detail: fmt.Sprintf("more than %d bytes of body", a.limits.Response)}
	}
	return a.add(p)
}

// Alone lets the guest continue if the client disconnects. The rest of the response is then discarded.
func (a *Answer) Alone() { a.alone = true }

// Leave marks the response as complete. Further writes are discarded.
func (a *Answer) Leave() { a.left, a.unflushed = true, false }

// Left reports whether further writes are dropped, because the answer is complete or the client has gone.
func (a *Answer) Left() bool { return a.left }

// add appends to the body without checking Limits.Response.
func (a *Answer) add(p []byte) error {
	if a.left {
		return nil
	}
	a.taken += int64(len(p))
	switch {
	case a.bodyless():
		return nil
	case len(p) > 0:
		a.unflushed = true
	}
	switch {
	case a.whole && int64(len(a.body)+len(p)) > a.limits.Buffer:
		return &GuestError{Kind: ResponseTooLarge, Detail: fmt.Sprintf("more than %d bytes of body while response buffering is on", a.limits.Buffer)}
	case a.whole, !a.sent && len(a.body)+len(p) <= holdBytes:
		body, err := appendBuffered(a.body, p, a.Take)
		if err == nil {
			a.body = body
		}
		return err
	}
	if err := a.drain(p); err != nil {
		return err
	}
	return a.send(p)
}

// Waits reports whether Flush has body data to send.
func (a *Answer) Waits() bool { return a.unflushed && !a.whole }

// Flush sends the headers and pending body data to the client.
func (a *Answer) Flush() error {
	if a.whole || a.left {
		return nil
	}
	a.unflushed = false
	if err := a.drain(nil); err != nil {
		return err
	}
	_ = http.NewResponseController(a.w).Flush() // not all writers support flushing
	return nil
}

// Finish sends the rest of the response, including its trailers.
func (a *Answer) Finish() error {
	if a.left {
		return nil
	}
	a.whole = false
	if !a.sent && a.trailer.Len() == 0 {
		if err := a.commit(a.taken, a.body); err != nil {
			return err
		}
	}
	if err := a.drain(nil); err != nil {
		return err
	}
	if a.length >= 0 && a.taken != a.length && !a.bodyless() {
		return &GuestError{Kind: BadResponse, Detail: fmt.Sprintf("body of %d bytes does not match Content-Length %d", a.taken, a.length)}
	}
	if a.trailer.Len() == 0 {
		return nil
	}
	_ = http.NewResponseController(a.w).Flush() // forces chunked encoding, which trailers require
	for name, values := range a.sanitize(a.trailer.h, forbiddenTrailer) {
		a.w.Header()[http.TrailerPrefix+name] = values
	}
	return nil
}

// Dropped returns the names of headers that were not passed on, for the author's log.
func (a *Answer) Dropped() []string { return a.dropped }

// bodyless reports whether a body would not be sent.
func (a *Answer) bodyless() bool {
	return a.method == http.MethodHead || a.status == http.StatusSwitchingProtocols || a.status == http.StatusNoContent || a.status == http.StatusNotModified
}

// drain sends the headers and the buffered body. next is the data that will follow, used for content sniffing.
func (a *Answer) drain(next []byte) error {
	start := a.body
	if len(start) == 0 {
		start = next
	}
	if err := a.commit(-1, start); err != nil {
		return err
	}
	b := a.body
	a.body = nil
	return a.send(b)
}

func (a *Answer) send(p []byte) error {
	if len(p) == 0 {
		return nil
	}
	if a.length >= 0 && a.taken > a.length {
		return &GuestError{Kind: BadResponse, Detail: fmt.Sprintf("body is longer than Content-Length %d", a.length)}
	}
	if _, err := a.w.Write(p); err != nil && a.alone {
		a.Leave()
	} else if err != nil {
		return fmt.Errorf("send the response: %w", err)
	}
	return nil
}

// sendEarlyHints sends the headers so far as Early Hints (RFC 8297).
func (a *Answer) sendEarlyHints() {
	out := a.w.Header()
	for name, values := range a.sanitize(a.header.h, forbiddenHeader) {
		out[name] = values
	}
	a.w.WriteHeader(http.StatusEarlyHints)
	clear(out)
}

// commit sends the headers once. total is the body length, or -1 if unknown. start is the beginning of the body.
func (a *Answer) commit(total int64, start []byte) error {
	if a.sent {
		return nil
	}
	declared := a.declaredLength()
	out := a.w.Header()
	for name, values := range a.sanitize(a.header.h, forbiddenHeader) {
		out[name] = values
	}
	switch {
	case a.status == http.StatusNoContent:
	case a.bodyless() && total <= 0: // keep the length that the guest declared for the equivalent GET
		a.length = declared
	case total >= 0:
		a.length = total
	default:
		a.length = declared
	}
	if a.length >= 0 {
		out.Set("Content-Length", strconv.FormatInt(a.length, 10))
	}
	if a.Guess && len(start) > 0 && out["Content-Type"] == nil && out["Content-Encoding"] == nil {
		out.Set("Content-Type", http.DetectContentType(start))
	}
	a.sent = true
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
