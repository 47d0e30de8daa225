package guest

import "net/http"

// sniffed is the number of bytes used to detect a content type.
const sniffed = 512

// contentType adds a fast path for plain text to http.DetectContentType, which is expensive.
func contentType(b []byte) string {
	if isPlainText(b[:min(len(b), sniffed)]) {
		return "text/plain; charset=utf-8"
	}
	return http.DetectContentType(b)
}

// isPlainText reports whether b is printable ASCII and cannot start with the signature of another format, such as HTML,
// XML, PDF or PostScript (https://mimesniff.spec.whatwg.org).
func isPlainText(b []byte) bool {
	for len(b) > 0 && textKind[b[0]] == space {
		b = b[1:]
	}
	if len(b) == 0 || textKind[b[0]] == magic {
		return false
	}
	for _, c := range b {
		if textKind[c] == binary {
			return false
		}
	}
	return true
}

// Byte classes in textKind.
const (
	binary = iota
	space
	printed
	magic // printable, but also the first byte of a file signature
)

var textKind = func() (kinds [256]byte) {
	for c := ' '; c <= '~'; c++ {
		kinds[c] = printed
	}
	for _, c := range " \t\n\r" {
		kinds[c] = space
	}
	for _, c := range "<%BFGIMOPRtw" {
		kinds[c] = magic
	}
	return kinds
}()
