package outbound

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"github.com/perigee-edge/perigee/guest/internal/host"
)

// The imports of perigee_http; runtime/abi/outbound/doc.go describes them.

//go:wasmimport perigee_http send
//go:noescape
func httpSend(head unsafe.Pointer, size, flags uint32, timeout int64) int32

//go:wasmimport perigee_http write
//go:noescape
func httpWrite(handle uint32, p unsafe.Pointer, size uint32) int32

//go:wasmimport perigee_http finish
func httpFinish(handle uint32) int32

//go:wasmimport perigee_http head
//go:noescape
func httpHead(handle uint32, buf unsafe.Pointer, limit uint32) int32

//go:wasmimport perigee_http read
//go:noescape
func httpRead(handle uint32, buf unsafe.Pointer, limit uint32) int32

//go:wasmimport perigee_http trailers
//go:noescape
func httpTrailers(handle uint32, buf unsafe.Pointer, limit uint32) int32

//go:wasmimport perigee_http close
func httpClose(handle uint32)

//go:wasmimport perigee_http error
//go:noescape
func httpError(buf unsafe.Pointer, limit uint32) uint32

//go:wasmimport perigee_http deadline
func httpDeadline() int64

const (
	flagHasBody     = 1
	flagNonblocking = 2
	flagKeepHost    = 4

	errCodeTimeout    = -5
	errCodeWouldBlock = -6
)

func init() {
	http.DefaultTransport = transport{}
	host.Deadline = httpDeadline
	host.Exchange = func(ctx context.Context, head string, body []byte) (string, []byte, error) {
		return transport{}.Exchange(ctx, head, body, true)
	}
}

// transport is an http.RoundTripper that sends requests through the host.
type transport struct{}

// RoundTrip sends a request and waits for the response header.
func (transport) RoundTrip(r *http.Request) (*http.Response, error) {
	head, hasBody, err := formatHead(r)
	flags := uint32(flagNonblocking | flagKeepHost)
	if hasBody {
		flags |= flagHasBody
	}
	var b *responseBody
	if err == nil {
		b, err = startRequest(r.Context(), head, flags)
	}
	if err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}
	send := func() {
		defer r.Body.Close()
		if err := b.sendRequestBody(r.Body); err != nil {
			b.fail(err)
		}
	}
	switch {
	case hasBody && b.descriptor != nil: // the response may begin before the request ends
		go send()
	case hasBody:
		send()
	}
	if head, err = b.readHead(); err == nil {
		b.response, err = parseResponse(head, r)
	}
	if err != nil {
		b.fail(err)
		return nil, err
	}
	b.response.Body = b
	b.markUsed()
	return b.response, nil
}

// Exchange implements host.Exchange, and offers it to package sql, which cannot import that. A blocking exchange is cheaper, but
// no other goroutine runs meanwhile.
func (transport) Exchange(ctx context.Context, head string, body []byte, blocking bool) (string, []byte, error) {
	flags := uint32(0)
	if !blocking {
		flags |= flagNonblocking
	}
	if len(body) > 0 {
		flags |= flagHasBody
	}
	b, err := startRequest(ctx, head, flags)
	if err != nil {
		return "", nil, err
	}
	defer b.Close()
	if len(body) > 0 && b.write(body) { // readHead reports a write error
		b.finishRequestBody()
	}
	if head, err = b.readHead(); err != nil {
		return "", nil, err
	}
	if size, err := strconv.Atoi(host.Field(head, "content-length")); err == nil {
		body = make([]byte, size)
		_, err = io.ReadFull(b, body)
		return head, body, err
	}
	body, err = io.ReadAll(b)
	return head, body, err
}

// startRequest sends the request line and headers.
func startRequest(ctx context.Context, head string, flags uint32) (*responseBody, error) {
	if err := awaitFreeHandle(ctx); err != nil {
		return nil, err
	}
	timeout := int64(0)
	if end, ok := ctx.Deadline(); ok {
		timeout = max(int64(time.Until(end)), 1)
	}
	handle := httpSend(stringPointer(head), uint32(len(head)), flags, timeout)
	if handle < 0 {
		return nil, hostError(handle)
	}
	b := &responseBody{ctx: ctx, handle: uint32(handle), invocation: host.Invocations}
	b.open()
	return b, nil
}

// responseBody is a request on the host, and streams its response body.
type responseBody struct {
	ctx        context.Context // the request's context
	handle     uint32
	invocation uint64 // the value of host.Invocations when the request started
	response   *http.Response
	err        error // why the handle was released; io.EOF after a complete response
	closed     bool

	descriptor   *os.File    // nil if calls for the request block
	stopWatching func() bool // unregisters the cancellation by ctx

	usedAt       time.Time     // see markUsed
	sending      bool          // the request body is not finished
	reading      bool          // a call of Read is in progress
	buffered     bytes.Buffer  // filled by readAhead
	readingAhead chan struct{} // closed when the goroutine of readAhead ends; nil if there is none
}

// readHead waits for the response's status line and headers.
func (b *responseBody) readHead() (head string, err error) {
	_, err = b.call(syscall.RawConn.Read, func() (code int32) {
		head = readHostString(func(buf unsafe.Pointer, limit uint32) uint32 {
			code = httpHead(b.handle, buf, limit)
			return uint32(max(code, 0))
		})
		return code
	})
	if err != nil && err.Error() == io.EOF.Error() { // the server closed the connection, which callers retry
		err = io.EOF
	}
	return head, err
}

// sendRequestBody streams a request body. It ignores write errors, because either the server has responded early or reading the
// response will report the error.
func (b *responseBody) sendRequestBody(body io.Reader) error {
	b.sending = true
	defer func() { b.sending = false }()

	buf := make([]byte, 16<<10)
	for {
		n, readErr := body.Read(buf)
		if !b.write(buf[:n]) {
			return nil
		}
		if readErr == io.EOF {
			b.finishRequestBody()
			return nil
		}
		if readErr != nil {
			return readErr
		}
	}
}

// write sends a part of the request body, and reports whether the host has accepted all of it.
func (b *responseBody) write(p []byte) bool {
	for len(p) > 0 {
		n, err := b.call(syscall.RawConn.Write, func() int32 { return httpWrite(b.handle, unsafe.Pointer(unsafe.SliceData(p)), uint32(len(p))) })
		if err != nil {
			return false
		}
		p = p[n:]
	}
	return true
}

func (b *responseBody) finishRequestBody() {
	_, _ = b.call(syscall.RawConn.Write, func() int32 { return httpFinish(b.handle) }) // readHead reports an error
}

// Read implements io.Reader. It releases the request at the end of the body.
func (b *responseBody) Read(p []byte) (int, error) {
	switch {
	case b.closed:
		return 0, http.ErrBodyReadAfterClose
	case len(p) == 0:
		return 0, nil
	}
	b.reading = true
	defer func() {
		b.reading = false
		b.markUsed()
	}()
	if b.readingAhead != nil && b.buffered.Len() == 0 {
		<-b.readingAhead
	}
	if b.buffered.Len() > 0 {
		return b.buffered.Read(p)
	}
	return b.receive(p)
}

// receive reads from the host.
func (b *responseBody) receive(p []byte) (int, error) {
	n, err := b.call(syscall.RawConn.Read, func() int32 {
		return httpRead(b.handle, unsafe.Pointer(unsafe.SliceData(p)), uint32(min(len(p), 1<<30)))
	})
	if n > 0 {
		return n, nil
	}
	if err == nil && b.response != nil { // Exchange does not use trailers
		trailers := readHostString(func(buf unsafe.Pointer, limit uint32) uint32 { return uint32(httpTrailers(b.handle, buf, limit)) })
		parseHeaderLines(trailers, b.response.Trailer)
	}
	b.fail(cmp.Or(err, io.EOF))
	return 0, b.err
}

// Close releases the request on the host.
func (b *responseBody) Close() error {
	b.closed = true
	b.fail(http.ErrBodyReadAfterClose)
	return nil
}

// hostError returns the host's last error.
func hostError(code int32) error {
	msg := readHostString(httpError)
	switch {
	case code == errCodeTimeout:
		return timeoutError(msg)
	case msg == io.ErrUnexpectedEOF.Error():
		return io.ErrUnexpectedEOF
	}
	return errors.New(msg)
}

// timeoutError reports that an outbound request timed out.
type timeoutError string

func (e timeoutError) Error() string { return string(e) }

// Timeout implements net.Error.
func (timeoutError) Timeout() bool { return true }

// Temporary implements net.Error.
func (timeoutError) Temporary() bool { return true }

// Unwrap makes errors.Is find context.DeadlineExceeded.
func (timeoutError) Unwrap() error { return context.DeadlineExceeded }

// hostStringBuffer receives strings from the host. Sharing it is safe because a module is single-threaded and every
// caller copies the data out immediately.
var hostStringBuffer = make([]byte, 4<<10)

// readHostString reads a string from the host with get, growing the scratch buffer if necessary.
func readHostString(get func(buf unsafe.Pointer, limit uint32) uint32) string {
	n := get(unsafe.Pointer(unsafe.SliceData(hostStringBuffer)), uint32(len(hostStringBuffer)))
	if int(n) > len(hostStringBuffer) {
		hostStringBuffer = make([]byte, n)
		n = get(unsafe.Pointer(unsafe.SliceData(hostStringBuffer)), n)
	}
	return string(hostStringBuffer[:n])
}

func stringPointer(s string) unsafe.Pointer { return unsafe.Pointer(unsafe.StringData(s)) }
