package hostcall

import (
	"bytes"
	"errors"
	"io"
	"unicode/utf8"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/flate"
)

const (
	// maxSniffedBytes and maxSniffedOutput bound the work of LacksCoding. Other data fails in the first Huffman tables.
	maxSniffedBytes  = 1024
	maxSniffedOutput = 64 << 10
	// minTextBytes is the length from which printable characters are no coincidence.
	minTextBytes = 8
)

// LacksCoding reports whether the start of a body shows that it is not compressed as its Content-Encoding says. whole means
// that nothing follows. On Cloudflare Workers, a program sets that header on an uncompressed body to have it compressed.
func LacksCoding(coding string, start []byte, whole bool) bool {
	if len(start) == 0 {
		return false
	}
	if len(start) > maxSniffedBytes {
		start, whole = start[:maxSniffedBytes], false
	}
	switch coding {
	case "gzip":
		return !mayStartWith(start, "\x1f\x8b")
	case "zstd":
		isSkippableFrame := start[0]&0xf0 == 0x50 && mayStartWith(start[1:], "\x2a\x4d\x18")
		return !isSkippableFrame && !mayStartWith(start, "\x28\xb5\x2f\xfd")
	case "deflate": // browsers also accept it without zlib's header
		isZlib := start[0]&0x8f == 8 && (len(start) == 1 || (int(start[0])<<8|int(start[1]))%31 == 0)
		return isText(start) || (!isZlib && failsToDecode(flate.NewReader(bytes.NewReader(start)), whole))
	case "br": // it has no magic number
		return isText(start) || failsToDecode(brotli.NewReader(bytes.NewReader(start)), whole)
	}
	return false
}

// codecLacksCoding implements codec.lacksCoding(coding, start, whole).
func codecLacksCoding(c *Call) (any, error) {
	c.Charge(1_000_000) // a Brotli decoder may clear a window of 16 MiB
	return LacksCoding(c.String(0), c.Bytes(1), c.Bool(2)), nil
}

func mayStartWith(start []byte, magic string) bool {
	n := min(len(start), len(magic))
	return string(start[:n]) == magic[:n]
}

func isText(b []byte) bool {
	for rest := b; utf8.FullRune(rest); {
		r, n := utf8.DecodeRune(rest)
		if r == utf8.RuneError || (r < ' ' && r != '\n' && r != '\r' && r != '\t') {
			return false
		}
		rest = rest[n:]
	}
	return len(b) >= minTextBytes
}

func failsToDecode(r io.Reader, whole bool) bool {
	_, err := io.Copy(io.Discard, io.LimitReader(r, maxSniffedOutput))
	return err != nil && (whole || !errors.Is(err, io.ErrUnexpectedEOF))
}
