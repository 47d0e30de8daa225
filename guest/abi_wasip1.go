package guest

import (
	"io"
	"maps"
	"net/http"
	"strings"
	"unsafe"
)

// These are the http-wasm handler ABI imports that a Go handler needs, plus Perigee's request_head, which returns the
// request line and headers in one call. Functions that return a string always return its length, but write nothing if
// it exceeds limit.

//go:wasmimport perigee_handler request_head
//go:noescape
func requestHead(buf unsafe.Pointer, limit uint32) uint32

//go:wasmimport http_handler get_header_names
//go:noescape
func getHeaderNames(kind uint32, buf unsafe.Pointer, limit uint32) uint64

//go:wasmimport http_handler get_header_values
//go:noescape
func getHeaderValues(kind uint32, name unsafe.Pointer, nameLen uint32, buf unsafe.Pointer, limit uint32) uint64

//go:wasmimport http_handler add_header_value
//go:noescape
func addHeaderValue(kind uint32, name unsafe.Pointer, nameLen uint32, value unsafe.Pointer, valueLen uint32)

//go:wasmimport http_handler set_header_value
//go:noescape
func setHeaderValue(kind uint32, name unsafe.Pointer, nameLen uint32, value unsafe.Pointer, valueLen uint32)

//go:wasmimport http_handler set_status_code
func setStatusCode(code uint32)

//go:wasmimport http_handler read_body
//go:noescape
func readBody(kind uint32, buf unsafe.Pointer, limit uint32) uint64

//go:wasmimport http_handler write_body
//go:noescape
func writeBody(kind uint32, buf unsafe.Pointer, size uint32)

//go:wasmimport http_handler enable_features
func enableFeatures(features uint32) uint32

//go:wasmimport http_handler remove_header
//go:noescape
func removeHeader(kind uint32, name unsafe.Pointer, nameLen uint32)

//go:wasmimport http_handler set_method
//go:noescape
func setMethod(p unsafe.Pointer, size uint32)

//go:wasmimport http_handler set_uri
//go:noescape
func setURI(p unsafe.Pointer, size uint32)

//go:wasmimport http_handler get_status_code
func getStatusCode() uint32

// Values of the kind argument, which selects the request, the response or their trailers.
const (
	messageKindRequest         = 0
	messageKindResponse        = 1
	messageKindRequestTrailer  = 2
	messageKindResponseTrailer = 3
)

// Host features that a module can enable.
const (
	featureBufferResponse = 2
	featureTrailers       = 4
)

// hostStringBuffer receives strings from the host. Sharing it is safe because a module is single-threaded and every
// caller copies the data out immediately.
var hostStringBuffer = make([]byte, 4<<10)

// readHostString calls get with the scratch buffer, growing it if necessary, and returns the bytes written.
func readHostString(get func(buf unsafe.Pointer, limit uint32) uint32) []byte {
	n := get(unsafe.Pointer(unsafe.SliceData(hostStringBuffer)), uint32(len(hostStringBuffer)))
	if int(n) > len(hostStringBuffer) {
		hostStringBuffer = make([]byte, n)
		n = get(unsafe.Pointer(unsafe.SliceData(hostStringBuffer)), n)
	}
	return hostStringBuffer[:n]
}

// readHostHeaders returns the headers or trailers of the given kind. Request headers are read by exchange.parseRequest instead.
func readHostHeaders(kind uint32) http.Header {
	names := string(readHostString(func(buf unsafe.Pointer, limit uint32) uint32 { return uint32(getHeaderNames(kind, buf, limit)) }))
	h := http.Header{}
	for name := range strings.SplitSeq(strings.TrimSuffix(names, "\x00"), "\x00") {
		if name == "" {
			continue // the list is empty
		}
		count := 0
		values := string(readHostString(func(buf unsafe.Pointer, limit uint32) uint32 {
			n := getHeaderValues(kind, stringPointer(name), uint32(len(name)), buf, limit)
			count = int(n >> 32)
			return uint32(n)
		}))
		list := make([]string, count)
		for i := range list {
			list[i], values, _ = strings.Cut(values, "\x00")
		}
		h[http.CanonicalHeaderKey(name)] = list
	}
	return h
}

// writeHostHeader replaces the values of a header or trailer.
func writeHostHeader(kind uint32, name string, values []string) {
	for i, value := range values {
		if i == 0 {
			setHeaderValue(kind, stringPointer(name), uint32(len(name)), stringPointer(value), uint32(len(value)))
		} else {
			addHeaderValue(kind, stringPointer(name), uint32(len(name)), stringPointer(value), uint32(len(value)))
		}
	}
}

func stringPointer(s string) unsafe.Pointer { return unsafe.Pointer(unsafe.StringData(s)) }

// newHostExchange returns an exchange that reads from and writes to the host.
func newHostExchange() *exchange {
	trailer := http.Header{}
	return newExchange(&hostResponseSink{}, &requestBody{trailer: trailer}, trailer)
}

// hostResponseSink sends a response to the host.
type hostResponseSink struct {
	replaceBufferedResponse bool // overwrite the buffered response of the next handler
}

func (s *hostResponseSink) writeStatus(status int) {
	if s.replaceBufferedResponse {
		for _, kind := range []uint32{messageKindResponse, messageKindResponseTrailer} {
			for name := range readHostHeaders(kind) {
				removeHeader(kind, stringPointer(name), uint32(len(name)))
			}
		}
		writeBody(messageKindResponse, nil, 0)
	}
	if s.replaceBufferedResponse || status != http.StatusOK { // the host's default is 200
		setStatusCode(uint32(status))
	}
}

func (*hostResponseSink) writeHeader(name string, values []string) {
	writeHostHeader(messageKindResponse, name, values)
}

func (*hostResponseSink) writeBody(p []byte) {
	writeBody(messageKindResponse, unsafe.Pointer(unsafe.SliceData(p)), uint32(len(p)))
}

func (*hostResponseSink) writeTrailers(h http.Header) {
	enableFeatures(featureTrailers)
	for name, values := range h {
		writeHostHeader(messageKindResponseTrailer, name, values)
	}
}

// readFailedFlag is set in the result of read_body if the client's connection has failed. See watchesClient.
const readFailedFlag = 1 << 33

// requestBody reads the request body as it arrives.
type requestBody struct {
	trailer     http.Header // request trailers; filled at EOF
	eof, closed bool
}

func (b *requestBody) Read(p []byte) (int, error) {
	switch {
	case b.closed:
		return 0, http.ErrBodyReadAfterClose
	case b.eof:
		return 0, io.EOF
	case len(p) == 0:
		return 0, nil
	}
	got := readBody(messageKindRequest, unsafe.Pointer(unsafe.SliceData(p)), uint32(min(len(p), 1<<30)))
	n := int(uint32(got))
	if got&readFailedFlag != 0 {
		return n, io.ErrUnexpectedEOF
	}
	if b.eof = got>>32 != 0; b.eof {
		maps.Copy(b.trailer, readHostHeaders(messageKindRequestTrailer))
		if n == 0 {
			return 0, io.EOF
		}
	}
	return n, nil
}

func (b *requestBody) Close() error {
	b.closed = true
	return nil
}
