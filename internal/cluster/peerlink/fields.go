package peerlink

import (
	"fmt"
	"net/http"
	"net/textproto"
	"strings"
	"time"

	"github.com/quic-go/quic-go/quicvarint"

	"github.com/perigee-edge/perigee"
)

// appendLoad encodes a node's load report. The zero Load is encoded as "no report".
func appendLoad(b []byte, l perigee.Load) []byte {
	if l == (perigee.Load{}) {
		return append(b, 0)
	}
	b = append(b, 1)
	b = quicvarint.Append(b, uint64(max(0, l.InFlight)))
	b = quicvarint.Append(b, uint64(max(0, l.Slots)))
	return quicvarint.Append(b, uint64(l.Service))
}

func appendString(b []byte, s string) []byte {
	return append(quicvarint.Append(b, uint64(len(s))), s...)
}

// appendHeaders encodes headers in unspecified order. The caller must have validated them.
func appendHeaders(b []byte, h http.Header) []byte {
	n := 0
	for name, values := range h {
		if isForwardableHeader(name) {
			n += len(values)
		}
	}
	b = quicvarint.Append(b, uint64(n))
	for name, values := range h {
		if !isForwardableHeader(name) {
			continue
		}
		for _, v := range values {
			b = appendString(b, name)
			b = appendString(b, v)
		}
	}
	return b
}

// isForwardableHeader reports whether a header is sent to the peer. It excludes hop-by-hop headers (RFC 9114, section
// 4.2), and Host and Content-Length, which are encoded separately.
func isForwardableHeader(name string) bool {
	switch name {
	case "Connection", "Keep-Alive", "Proxy-Connection", "Transfer-Encoding", "Upgrade", "Content-Length", "Host":
		return false
	}
	return !strings.HasPrefix(name, http.TrailerPrefix)
}

// validateHeaderFrame validates headers that have a frame to themselves.
func validateHeaderFrame(h http.Header) error { return validateHeaders(h, 0) }

// validateHeaders validates headers and checks that they fit in a header frame whose other parts take the given number
// of bytes.
func validateHeaders(h http.Header, others int) error {
	const lengths = 8 // maximum size of the name and value length prefixes
	n, size := 0, others+64
	for name, values := range h {
		if !isForwardableHeader(name) {
			continue
		}
		if !validToken(name) {
			return fmt.Errorf("header field name %.80q has characters that HTTP does not allow", name)
		}
		for _, v := range values {
			if !validHeaderValue(v) {
				return fmt.Errorf("value of header field %q has characters that HTTP does not allow", name)
			}
			n, size = n+1, size+len(name)+len(v)+lengths
		}
	}
	if n > maxHeaderFields || size > maxHeaderBytes {
		return fmt.Errorf("headers too large (%d fields, about %d bytes): the limits are %d and %d", n, size, maxHeaderFields, maxHeaderBytes)
	}
	return nil
}

// payloadReader decodes a frame payload. After the first error, all reads return zero values. Strings share the
// payload's memory.
type payloadReader struct {
	remaining string
	err       error
}

func (c *payloadReader) fail(what string) {
	if c.err == nil {
		c.err = newFormatError("malformed %s", what)
	}
	c.remaining = ""
}

func (c *payloadReader) readVarint() uint64 {
	if c.remaining == "" {
		c.fail("integer")
		return 0
	}
	n := 1 << (c.remaining[0] >> 6)
	if len(c.remaining) < n {
		c.fail("integer")
		return 0
	}
	v := uint64(c.remaining[0] & 0x3f)
	for i := 1; i < n; i++ {
		v = v<<8 | uint64(c.remaining[i])
	}
	c.remaining = c.remaining[n:]
	return v
}

func (c *payloadReader) readMicroseconds() time.Duration {
	const most = uint64(365 * 24 * time.Hour / time.Microsecond)
	return time.Duration(min(c.readVarint(), most)) * time.Microsecond
}

func (c *payloadReader) readBodySize() int64 { return int64(c.readVarint()) - 1 }

func (c *payloadReader) readString() string {
	n := c.readVarint()
	if n > uint64(len(c.remaining)) {
		c.fail("string")
		return ""
	}
	s := c.remaining[:n]
	c.remaining = c.remaining[n:]
	return s
}

// readLoad returns the zero Load if nothing was reported.
func (c *payloadReader) readLoad() (l perigee.Load) {
	if c.readVarint() == 0 {
		return l
	}
	const most = 1<<31 - 1
	l.InFlight = int32(min(c.readVarint(), most))
	l.Slots = int32(min(c.readVarint(), most))
	l.Service = uint32(min(c.readVarint(), most))
	return l
}

// readHeaders reads a list of header fields. Names become canonical.
func (c *payloadReader) readHeaders() http.Header {
	n := c.readVarint()
	if n > maxHeaderFields || n > uint64(len(c.remaining))/2 {
		c.fail("field count")
		return nil
	}
	h := make(http.Header, n)
	values := make([]string, n) // one array for all fields that occur once
	for i := range values {
		name, value := c.readString(), c.readString()
		if c.err != nil {
			return nil
		}
		if !validToken(name) || !validHeaderValue(value) {
			c.fail("field")
			return nil
		}
		name = textproto.CanonicalMIMEHeaderKey(name)
		if old, ok := h[name]; ok {
			h[name] = append(old, value)
			continue
		}
		values[i] = value
		h[name] = values[i : i+1 : i+1]
	}
	return h
}

// validToken reports whether s is a token (RFC 9110, section 5.6.2).
func validToken(s string) bool {
	for i := range len(s) {
		c := s[i]
		if c >= 0x80 || tokenChars[c/64]&(1<<(c%64)) == 0 {
			return false
		}
	}
	return s != ""
}

var tokenChars = func() (set [2]uint64) {
	for _, c := range []byte("!#$%&'*+-.^_`|~0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz") {
		set[c/64] |= 1 << (c % 64)
	}
	return set
}()

// validHeaderValue reports whether s has no control character but tab.
func validHeaderValue(s string) bool {
	for i := range len(s) {
		if c := s[i]; (c < ' ' && c != '\t') || c == 0x7f {
			return false
		}
	}
	return true
}
