package guest

import "net/http"

// sniffLen is the number of bytes used to detect a content type.
const sniffLen = 512

// detectContentType adds a fast path for plain text to http.DetectContentType, which is expensive.
func detectContentType(b []byte) string {
	if isPlainText(b[:min(len(b), sniffLen)]) {
		return "text/plain; charset=utf-8"
	}
	return http.DetectContentType(b)
}

// isPlainText reports whether b is printable ASCII and cannot start with the signature of another format, such as HTML,
// XML, PDF or PostScript (https://mimesniff.spec.whatwg.org).
func isPlainText(b []byte) bool {
	for len(b) > 0 && byteClasses[b[0]] == byteClassSpace {
		b = b[1:]
	}
	if len(b) == 0 || byteClasses[b[0]] == byteClassSignatureStart {
		return false
	}
	for _, c := range b {
		if byteClasses[c] == byteClassBinary {
			return false
		}
	}
	return true
}

// Byte classes in byteClasses.
const (
	byteClassBinary = iota
	byteClassSpace
	byteClassPrintable
	byteClassSignatureStart // printable, but also the first byte of a file signature
)

var byteClasses = func() (kinds [256]byte) {
	for c := ' '; c <= '~'; c++ {
		kinds[c] = byteClassPrintable
	}
	for _, c := range " \t\n\r" {
		kinds[c] = byteClassSpace
	}
	for _, c := range "<%BFGIMOPRtw" {
		kinds[c] = byteClassSignatureStart
	}
	return kinds
}()
