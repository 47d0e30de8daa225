package abi

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// Fields is an http.Header with size limits, for headers or trailers that a guest may modify.
type Fields struct {
	header http.Header
	limits Limits
	count  int
	bytes  int
}

// NewFields returns a copy of h with limits.
func NewFields(h http.Header, l Limits) Fields {
	f := Fields{header: make(http.Header, len(h)), limits: l}
	for name, values := range h {
		f.header[name] = slices.Clone(values)
		for _, v := range values {
			f.count++
			f.bytes += len(name) + len(v)
		}
	}
	return f
}

// Map returns the underlying header. Modifying it bypasses the limits.
func (f *Fields) Map() http.Header { return f.header }

// Len returns the number of distinct header names.
func (f *Fields) Len() int { return len(f.header) }

// Names returns the names, sorted.
func (f *Fields) Names() []string {
	names := make([]string, 0, len(f.header))
	for name := range f.header {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// Values returns the values of a name.
func (f *Fields) Values(name string) []string { return f.header[http.CanonicalHeaderKey(name)] }

// Add adds a value.
func (f *Fields) Add(name, value string) error {
	name = http.CanonicalHeaderKey(name)
	f.count++
	f.bytes += len(name) + len(value)
	if f.count > f.limits.Headers || f.bytes > f.limits.HeaderBytes {
		return &GuestError{Kind: ResponseTooLarge, Detail: fmt.Sprintf("headers exceed the limit of %d fields or %d bytes", f.limits.Headers, f.limits.HeaderBytes)}
	}
	f.header[name] = append(f.header[name], value)
	return nil
}

// Set replaces all values of a name.
func (f *Fields) Set(name, value string) error {
	f.Remove(name)
	return f.Add(name, value)
}

// Remove removes all values of a name.
func (f *Fields) Remove(name string) {
	name = http.CanonicalHeaderKey(name)
	for _, v := range f.header[name] {
		f.count--
		f.bytes -= len(name) + len(v)
	}
	delete(f.header, name)
}

// hopByHopHeaders lists connection-specific headers: those of RFC 9110, section 7.6.1, and similar ones.
var hopByHopHeaders = []string{"Connection", "Keep-Alive", "Proxy-Connection", "Proxy-Authenticate", "Proxy-Authorization", "Te", "Trailer", "Transfer-Encoding", "Upgrade"}

// AsksToClose reports whether a header is Connection: close, with which a guest's request gets a new connection.
func AsksToClose(name, value string) bool {
	if !strings.EqualFold(name, "Connection") {
		return false
	}
	isClose := func(option string) bool { return strings.EqualFold(strings.TrimSpace(option), "close") }
	return slices.ContainsFunc(strings.Split(value, ","), isClose)
}

// reservedHeaderPrefix is the prefix of names that only the gateway sets.
const reservedHeaderPrefix = "Perigee-"

// The only Perigee-* headers that a function may set. They instruct the gateway, which strips them from the response.
const (
	cdnCacheControlHeader = "Perigee-Cdn-Cache-Control"
	replayHeader          = "Perigee-Replay"
)

func isForbiddenHeader(name string) bool {
	if slices.Contains(hopByHopHeaders, name) || name == "Content-Length" {
		return true
	}
	return strings.HasPrefix(name, reservedHeaderPrefix) && name != cdnCacheControlHeader && name != replayHeader
}

// isForbiddenTrailer also rejects headers that recipients need before the body (RFC 9110, section 6.5.1).
func isForbiddenTrailer(name string) bool {
	switch name {
	case "Host", "Content-Type", "Content-Encoding", "Content-Range", "Set-Cookie", "Cache-Control", cdnCacheControlHeader, replayHeader, "Expires", "Location", "Vary", "Date", "Authorization", "Www-Authenticate":
		return true
	}
	return isForbiddenHeader(name)
}

// sanitizeHeaders returns h without headers that are invalid, forbidden or listed in Connection. It records the dropped
// names, except Content-Length, which is always dropped.
func (a *Answer) sanitizeHeaders(h http.Header, forbidden func(string) bool) http.Header {
	var listed []string
	for _, v := range h["Connection"] {
		for name := range strings.SplitSeq(v, ",") {
			listed = append(listed, http.CanonicalHeaderKey(strings.TrimSpace(name)))
		}
	}
	out := make(http.Header, len(h))
	for name, values := range h {
		key := http.CanonicalHeaderKey(name)
		if !Token(key) || forbidden(key) || slices.Contains(listed, key) {
			if key != "Content-Length" && key != "Perigee-Receipt" { // a response from another function has both
				a.droppedHeaders = append(a.droppedHeaders, key)
			}
			continue
		}
		for _, v := range values {
			if v = lineBreakReplacer.Replace(v); !isValidHeaderValue(v) {
				a.droppedHeaders = append(a.droppedHeaders, key)
				continue
			}
			out[key] = append(out[key], strings.Trim(v, " \t"))
		}
	}
	return out
}

// lineBreakReplacer replaces CR and LF with spaces, as net/http does.
var lineBreakReplacer = strings.NewReplacer("\r", " ", "\n", " ")

// Token reports whether s is a valid HTTP token, such as a header name (RFC 9110, section 5.6.2).
func Token(s string) bool {
	for _, c := range []byte(s) {
		letter := c|0x20 >= 'a' && c|0x20 <= 'z'
		digit := c >= '0' && c <= '9'
		if !letter && !digit && !strings.ContainsRune("!#$%&'*+-.^_`|~", rune(c)) {
			return false
		}
	}
	return s != ""
}

// isValidHeaderValue reports whether s is a valid header value, with no control characters except tab.
func isValidHeaderValue(s string) bool {
	for _, c := range []byte(s) {
		if (c < 0x20 && c != '\t') || c == 0x7f {
			return false
		}
	}
	return true
}
