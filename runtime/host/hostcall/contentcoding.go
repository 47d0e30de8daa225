package hostcall

import (
	"bufio"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zlib"
	"github.com/klauspost/compress/zstd"
)

// ContentCoding is a content coding that fetch decodes.
type ContentCoding struct {
	Memory     int64 // maximum bytes that the decoder allocates
	newDecoder func(*bufio.Reader) (io.Reader, error)
}

const (
	// DecodeFuel is the cost of one decoded byte of a response.
	DecodeFuel          = 4
	httpZstdWindowBytes = 8 << 20 // the largest zstd window allowed in HTTP (RFC 9659)
)

var contentCodings = map[string]ContentCoding{
	"gzip":    {96 << 10, openGzipContent},
	"x-gzip":  {96 << 10, openGzipContent},
	"deflate": {96 << 10, openDeflateContent},
	"br":      {18 << 20, func(r *bufio.Reader) (io.Reader, error) { return brotli.NewReader(r), nil }},
	"zstd": {httpZstdWindowBytes + 2<<20, func(r *bufio.Reader) (io.Reader, error) { // starts no goroutine, so it needs no Close
		return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(httpZstdWindowBytes), zstd.WithDecoderMaxMemory(httpZstdWindowBytes))
	}},
}

func openGzipContent(r *bufio.Reader) (io.Reader, error) { return gzip.NewReader(r) }

// openDeflateContent also accepts data without the zlib header, which some servers send.
func openDeflateContent(r *bufio.Reader) (io.Reader, error) {
	const zlibMethod = 8
	if first, err := r.Peek(1); err == nil && first[0]&0x0f != zlibMethod {
		return flate.NewReader(r), nil
	}
	return zlib.NewReader(r)
}

// ContentCodingOf returns the coding of a response, if it can be decoded. A partial (206) response cannot be decoded.
// Stacked codings are left alone too, because the output of the inner decoder would not be metered.
func ContentCodingOf(resp *http.Response) (ContentCoding, bool) {
	c, ok := contentCodings[strings.ToLower(strings.Join(resp.Header["Content-Encoding"], ","))]
	return c, ok && resp.StatusCode != http.StatusPartialContent
}

// PreferGzip narrows an Accept-Encoding header that offers gzip beside Brotli or Zstandard, as one forwarded from a
// browser does. The program sees the decoded body either way, and those decoders need megabytes of its memory.
func PreferGzip(h http.Header) {
	offers := strings.Split(strings.ReplaceAll(strings.ToLower(h.Get("Accept-Encoding")), " ", ""), ",")
	if slices.Contains(offers, "gzip") && (slices.Contains(offers, "br") || slices.Contains(offers, "zstd")) {
		h.Set("Accept-Encoding", "gzip")
	}
}

// Decode returns a reader of the decoded body. The caller reserves c.Memory and charges DecodeFuel.
func (c ContentCoding) Decode(body io.Reader) io.Reader {
	return &contentDecoder{in: body, newDecoder: c.newDecoder}
}

// contentDecoder creates its decoder on the first read, because doing so blocks on the network. An empty body stays
// empty.
type contentDecoder struct {
	in         io.Reader
	newDecoder func(*bufio.Reader) (io.Reader, error) // nil once the decoder has been created
}

func (d *contentDecoder) Read(p []byte) (int, error) {
	if d.newDecoder != nil {
		buffered := bufio.NewReader(d.in)
		if _, err := buffered.Peek(1); err != nil {
			return 0, err
		}
		decoded, err := d.newDecoder(buffered)
		if err != nil {
			return 0, err
		}
		d.in, d.newDecoder = decoded, nil
	}
	return d.in.Read(p)
}
