package cgi

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// header incrementally parses CGI response headers (RFC 3875, section 6). Each header is one line ending in LF or CRLF,
// and an empty line terminates the headers.
type header struct {
	answer *abi.Answer
	limit  int // maximum total size in bytes

	line []byte // the incomplete current line
	size int
	done bool

	status, location, contentType bool // whether each of these headers has been seen
}

// feed takes the next bytes and returns how many belong to the header.
func (h *header) feed(p []byte) (n int, err error) {
	for n < len(p) && !h.done {
		part, _, whole := bytes.Cut(p[n:], []byte{'\n'})
		n += len(part)
		h.size += len(part)
		if whole {
			n++
			h.size++
		}
		if h.size > h.limit {
			return n, &abi.GuestError{Kind: abi.ResponseTooLarge, Detail: fmt.Sprintf("headers of more than %d bytes", h.limit)}
		}
		h.line = append(h.line, part...)
		if !whole {
			return n, nil
		}
		line := string(bytes.TrimSuffix(h.line, []byte{'\r'}))
		h.line = h.line[:0]
		if line == "" {
			return n, h.end()
		}
		if err := h.field(line); err != nil {
			return n, err
		}
	}
	return n, nil
}

// field parses one header line.
func (h *header) field(line string) error {
	name, value, ok := strings.Cut(line, ":")
	if !ok || !abi.Token(name) {
		return badResponse("line %.80q of the header is not \"Name: value\"", line)
	}
	name, value = http.CanonicalHeaderKey(name), strings.Trim(value, " \t")
	switch {
	case name == "Status":
		if h.status {
			return badResponse("duplicate %s header", name)
		}
		h.status = true
		return h.setStatus(value)
	case name == "Location":
		if h.location || value == "" {
			return badResponse("duplicate or empty %s header", name)
		}
		h.location = true
	case name == "Content-Type":
		if h.contentType {
			return badResponse("duplicate %s header", name)
		}
		h.contentType = true
	case strings.HasPrefix(name, "X-Cgi-"): // CGI extension headers are addressed to the server
		return nil
	}
	return h.answer.Header().Add(name, value)
}

// setStatus parses the three-digit code of a Status header and ignores the reason phrase.
func (h *header) setStatus(value string) error {
	code, _, _ := strings.Cut(value, " ")
	if len(code) != 3 {
		return badResponse("invalid Status %.80q; use three digits and a reason phrase", value)
	}
	n := 0
	for _, c := range []byte(code) {
		if c < '0' || c > '9' {
			return badResponse("invalid Status %.80q; use three digits and a reason phrase", value)
		}
		n = 10*n + int(c-'0')
	}
	return h.answer.SetStatus(n)
}

// end checks that a required header is present and sets the default status of a redirect.
func (h *header) end() error {
	h.done, h.line = true, nil
	switch {
	case h.location && !h.status:
		return h.answer.SetStatus(http.StatusFound)
	case !h.location && !h.status && !h.contentType:
		return badResponse("the response needs a Content-Type, Location or Status header")
	}
	return nil
}

func badResponse(format string, args ...any) error {
	return &abi.GuestError{Kind: abi.BadResponse, Detail: fmt.Sprintf(format, args...)}
}
