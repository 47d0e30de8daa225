package peerlink

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/quic-go/quic-go/quicvarint"
)

const (
	flagRequireAccept  = 1 << 0 // the worker must first send an accepted or refused frame
	flagNoBody         = 1 << 1
	flagExpectContinue = 1 << 2 // the requester withholds the body until the worker asks for it
	flagRequireConfirm = 1 << 3 // the worker starts only after the requester confirms the accepted frame

	flagAcceptCompressed = 1 << 4 // the response may contain compressed frames
)

// requestHeader is the payload of a request frame.
type requestHeader struct {
	flags     uint64
	timeout   time.Duration // 0 = none
	bodySize  int64         // bytes of the body; -1 = not known
	method    string
	authority string
	target    string
	header    http.Header
}

func (h *requestHeader) append(b []byte) []byte {
	b = quicvarint.Append(b, h.flags)
	b = quicvarint.Append(b, uint64(max(0, h.timeout.Microseconds())))
	b = quicvarint.Append(b, uint64(h.bodySize+1))
	b = appendString(b, h.method)
	b = appendString(b, h.authority)
	b = appendString(b, h.target)
	return appendHeaders(b, h.header)
}

func decodeRequest(payload string) (requestHeader, error) {
	c := payloadReader{remaining: payload}
	h := requestHeader{
		flags:     c.readVarint(),
		timeout:   c.readMicroseconds(),
		bodySize:  c.readBodySize(),
		method:    c.readString(),
		authority: c.readString(),
		target:    c.readString(),
	}
	h.header = c.readHeaders()
	switch {
	case c.err != nil:
		return h, c.err
	case !validToken(h.method) || h.method == http.MethodConnect:
		return h, newFormatError("invalid request method %.40q", h.method)
	case !validAuthority(h.authority):
		return h, newFormatError("invalid request authority %.80q", h.authority)
	}
	return h, nil
}

func validAuthority(s string) bool { return validHeaderValue(s) && !strings.ContainsAny(s, "/?#@ ") }

// url parses the target, which is in the form of an HTTP request line: a path with a query, or "*".
func (h *requestHeader) url() (*url.URL, error) {
	if !strings.HasPrefix(h.target, "/") && h.target != "*" {
		return nil, newFormatError("invalid request target %.80q", h.target)
	}
	u, err := url.ParseRequestURI(h.target)
	if err != nil {
		return nil, newFormatError("invalid request target %.80q: %v", h.target, err)
	}
	return u, nil
}

// responseHeader is the payload of a response frame.
type responseHeader struct {
	status   int
	bodySize int64 // bytes of the body; -1 = not known
	header   http.Header
}

// append encodes the head and returns the offset of the size field for patchBodySize.
func (h *responseHeader) append(b []byte) ([]byte, int) {
	b = quicvarint.Append(b, uint64(h.status))
	at := len(b)
	b = append(b, 0xc0, 0, 0, 0, 0, 0, 0, 0) // a varint of 8 bytes
	patchBodySize(b, at, h.bodySize)
	return appendHeaders(b, h.header), at
}

func patchBodySize(b []byte, at int, size int64) {
	for i, v := 7, uint64(size+1); i >= 0; i, v = i-1, v>>8 {
		b[at+i] = byte(v)
	}
	b[at] |= 0xc0
}

func decodeResponse(payload string) (responseHeader, error) {
	c := payloadReader{remaining: payload}
	h := responseHeader{status: int(min(c.readVarint(), 1000)), bodySize: c.readBodySize(), header: c.readHeaders()}
	if c.err == nil && (h.status < 200 || h.status > 999) {
		c.fail("status")
	}
	return h, c.err
}

// contentLength parses the Content-Length header. It returns -1 if there is none.
func contentLength(h http.Header) (int64, error) {
	v := h["Content-Length"]
	if len(v) == 0 {
		return -1, nil
	}
	n, err := strconv.ParseUint(v[0], 10, 61)
	if err != nil || len(v) > 1 {
		return -1, fmt.Errorf("content length %.40q is not a number", v)
	}
	return int64(n), nil
}
