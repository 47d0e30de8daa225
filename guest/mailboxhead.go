package guest

import (
	"net/http"
	"strings"
	"unsafe"
)

// The lines with which the head of a request in the mailbox begins. Two lines follow for each header: its lowercase name
// and its value.
const (
	methodLine = iota
	_          // the scheme
	hostLine
	targetLine
	protocolLine
	addressLine
	lengthLine // -1 if it is unknown
	fixedLines
)

// parseMailboxHead fills in the request of an exchange that has no preallocated headers. It changes the head, and the request
// keeps references into it.
func (x *exchange) parseMailboxHead(head []byte) error {
	rest := unsafe.String(unsafe.SliceData(head), len(head))
	var lines [fixedLines]string
	for i := range lines {
		lines[i], rest, _ = strings.Cut(rest, "\n")
	}

	r := x.request
	r.Method = lines[methodLine]
	r.Host = lines[hostLine]
	r.RequestURI = lines[targetLine]
	r.Proto = lines[protocolLine]
	r.RemoteAddr = lines[addressLine]

	x.header = make(http.Header, typicalHeaders)
	last := ""
	for used := 0; rest != ""; used++ {
		var value string
		name := rest[:canonicalizeName(head[len(head)-len(rest):])]
		if len(name) == len(rest) {
			return errTruncatedHead
		}
		value, rest, _ = strings.Cut(rest[len(name)+1:], "\n")

		switch {
		case name == last:
			x.header[name] = append(x.header[name], value)
		case used < len(x.headerValues):
			x.headerValues[used] = value
			x.header[name] = x.headerValues[used : used+1 : used+1]
		default:
			x.header[name] = []string{value}
		}
		last = name
	}

	if lines[lengthLine] == "-1" {
		x.header["Transfer-Encoding"] = []string{"chunked"}
	}
	return x.completeRequest(firstValue(x.header["Content-Length"]), firstValue(x.header["Transfer-Encoding"]))
}

// typicalHeaders leaves room for the gateway's headers and those of a browser.
const typicalHeaders = 28

// canonicalizeName converts the lowercase name in the first line of b in place, and returns its length.
// http.CanonicalHeaderKey would validate it again, and copy it.
func canonicalizeName(b []byte) int {
	previous := byte('-')
	for i, c := range b {
		if c == '\n' {
			return i
		}
		if previous == '-' && 'a' <= c && c <= 'z' {
			b[i] = c - ('a' - 'A')
		}
		previous = c
	}
	return len(b)
}

// appendMailboxHeader appends a line of the form name:value. As in net/http, line breaks within it become spaces.
func appendMailboxHeader(head []byte, name, value string) []byte {
	start := len(head)
	head = append(append(append(head, name...), ':'), value...)
	line := head[start:]
	for i, c := range line {
		if c == '\n' || c == '\r' {
			line[i] = ' '
		}
	}
	return append(head, '\n')
}
