package outbound

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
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
	flagHasBody    = 1
	errCodeTimeout = -5
)

func init() {
	http.DefaultTransport = transport{}
	host.Deadline, host.Exchange = httpDeadline, exchangeBuffered
}

// transport is an http.RoundTripper that sends requests through the host.
type transport struct{}

// RoundTrip sends a request and waits for the response header. It blocks the whole module, which is single-threaded.
func (transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}
	head, hasBody, err := formatHead(r)
	if err != nil {
		return nil, err
	}
	body, err := startRequest(r.Context(), head, hasBody)
	if err != nil {
		return nil, err
	}
	resp, err := body.exchange(r, hasBody)
	if err != nil {
		body.Close()
		return nil, err
	}
	return resp, nil
}

// exchange sends the body of a request and waits for the response.
func (b *responseBody) exchange(r *http.Request, hasBody bool) (*http.Response, error) {
	if hasBody {
		if err := b.sendRequestBody(r.Body); err != nil {
			return nil, err
		}
	}
	head, err := b.readHead()
	if err != nil {
		return nil, err
	}
	resp, err := parseResponse(head, r)
	if err != nil {
		return nil, err
	}
	b.response = resp
	resp.Body = b
	return resp, nil
}

// exchangeBuffered implements host.Exchange.
func exchangeBuffered(ctx context.Context, head string, body []byte) (string, []byte, error) {
	b, err := startRequest(ctx, head, len(body) > 0)
	if err != nil {
		return "", nil, err
	}
	defer b.Close()
	if len(body) > 0 && httpWrite(b.handle, unsafe.Pointer(unsafe.SliceData(body)), uint32(len(body))) >= 0 { // readHead reports a write error
		httpFinish(b.handle)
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
func startRequest(ctx context.Context, head string, hasBody bool) (*responseBody, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	timeout := int64(0)
	if end, ok := ctx.Deadline(); ok {
		timeout = max(int64(time.Until(end)), 1)
	}
	flags := uint32(0)
	if hasBody {
		flags = flagHasBody
	}
	handle := httpSend(stringPointer(head), uint32(len(head)), flags, timeout)
	if handle < 0 {
		return nil, hostError(handle)
	}
	return &responseBody{ctx: ctx, handle: uint32(handle)}, nil
}

// readHead waits for the response's status line and headers.
func (b *responseBody) readHead() (string, error) {
	code := int32(0)
	head := readHostString(func(buf unsafe.Pointer, limit uint32) uint32 {
		code = httpHead(b.handle, buf, limit)
		return uint32(max(code, 0))
	})
	if code < 0 {
		return "", hostError(code)
	}
	if err := b.ctx.Err(); err != nil {
		return "", err
	}
	return head, nil
}

// sendRequestBody streams a request body. It ignores write errors, because either the server has responded early or reading the
// response will report the error.
func (b *responseBody) sendRequestBody(body io.Reader) error {
	buf := make([]byte, 16<<10)
	for {
		n, err := body.Read(buf)
		if n > 0 && httpWrite(b.handle, unsafe.Pointer(unsafe.SliceData(buf)), uint32(n)) < 0 {
			return nil
		}
		if cerr := b.ctx.Err(); cerr != nil {
			return cerr
		}
		if errors.Is(err, io.EOF) {
			httpFinish(b.handle)
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// responseBody streams a response body from the host.
type responseBody struct {
	ctx      context.Context // the request's context
	handle   uint32
	response *http.Response
	readErr  error // sticky error returned by Read
	closed   bool
}

// Read implements io.Reader.
func (b *responseBody) Read(p []byte) (int, error) {
	switch {
	case b.closed:
		return 0, http.ErrBodyReadAfterClose
	case b.readErr != nil:
		return 0, b.readErr
	case len(p) == 0:
		return 0, nil
	}
	if err := b.ctx.Err(); err != nil {
		return 0, err
	}
	n := httpRead(b.handle, unsafe.Pointer(unsafe.SliceData(p)), uint32(min(len(p), 1<<30)))
	switch {
	case n > 0:
		return int(n), nil
	case n < 0:
		b.readErr = hostError(n)
	case b.response == nil: // exchangeBuffered does not use trailers
		b.readErr = io.EOF
	default:
		b.readErr = io.EOF
		trailers := readHostString(func(buf unsafe.Pointer, limit uint32) uint32 { return uint32(httpTrailers(b.handle, buf, limit)) })
		parseHeaderLines(trailers, b.response.Trailer)
	}
	return 0, b.readErr
}

// Close releases the request on the host.
func (b *responseBody) Close() error {
	if !b.closed {
		b.closed = true
		httpClose(b.handle)
	}
	return nil
}

// hostError returns the host's last error.
func hostError(code int32) error {
	msg := readHostString(httpError)
	if code == errCodeTimeout {
		return timeoutError(msg)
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
