package cgi

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// headerParser incrementally parses CGI response headers (RFC 3875, section 6). Each header is one line ending in LF or
// CRLF, and an empty line terminates the headers.
type headerParser struct {
	response *abi.Answer
	maxBytes int // maximum total size in bytes

	partialLine []byte // the incomplete current line
	bytesRead   int
	done        bool

	sawStatus, sawLocation, sawContentType bool // whether each of these headers has been seen
}

// feed parses the next output bytes and returns how many of them belong to the headers.
func (h *headerParser) feed(p []byte) (n int, err error) {
	for n < len(p) && !h.done {
		part, _, complete := bytes.Cut(p[n:], []byte{'\n'})
		n += len(part)
		h.bytesRead += len(part)
		if complete {
			n++
			h.bytesRead++
		}
		if h.bytesRead > h.maxBytes {
			return n, &abi.GuestError{Kind: abi.ResponseTooLarge, Detail: fmt.Sprintf("the response headers have more than %d bytes", h.maxBytes)}
		}
		h.partialLine = append(h.partialLine, part...)
		if !complete {
			return n, nil
		}
		line := string(bytes.TrimSuffix(h.partialLine, []byte{'\r'}))
		h.partialLine = h.partialLine[:0]
		if line == "" {
			return n, h.finish()
		}
		if err := h.parseLine(line); err != nil {
			return n, err
		}
	}
	return n, nil
}

// parseLine parses one header line.
func (h *headerParser) parseLine(line string) error {
	name, value, ok := strings.Cut(line, ":")
	if !ok || !abi.Token(name) {
		return badResponseError("line %.80q of the header is not \"Name: value\"", line)
	}
	name, value = http.CanonicalHeaderKey(name), strings.Trim(value, " \t")
	switch {
	case name == "Status":
		if h.sawStatus {
			return badResponseError("duplicate %s header", name)
		}
		h.sawStatus = true
		return h.setStatus(value)
	case name == "Location":
		if h.sawLocation || value == "" {
			return badResponseError("duplicate or empty %s header", name)
		}
		h.sawLocation = true
	case name == "Content-Type":
		if h.sawContentType {
			return badResponseError("duplicate %s header", name)
		}
		h.sawContentType = true
	case strings.HasPrefix(name, "X-Cgi-"): // CGI extension headers are addressed to the server
		return nil
	}
	return h.response.Header().Add(name, value)
}

// setStatus parses the three-digit code of a Status header and ignores the reason phrase.
func (h *headerParser) setStatus(value string) error {
	code, _, _ := strings.Cut(value, " ")
	if len(code) != 3 {
		return badResponseError("invalid Status %.80q; use three digits and a reason phrase", value)
	}
	n := 0
	for _, c := range []byte(code) {
		if c < '0' || c > '9' {
			return badResponseError("invalid Status %.80q; use three digits and a reason phrase", value)
		}
		n = 10*n + int(c-'0')
	}
	return h.response.SetStatus(n)
}

// finish checks that a required header is present and sets the default status of a redirect.
func (h *headerParser) finish() error {
	h.done, h.partialLine = true, nil
	switch {
	case h.sawLocation && !h.sawStatus:
		return h.response.SetStatus(http.StatusFound)
	case !h.sawLocation && !h.sawStatus && !h.sawContentType:
		return badResponseError("the response needs a Content-Type, Location or Status header")
	}
	return nil
}

func badResponseError(format string, args ...any) error {
	return &abi.GuestError{Kind: abi.BadResponse, Detail: fmt.Sprintf(format, args...)}
}
