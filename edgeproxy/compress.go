package edgeproxy

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
)

// minEncoded is the minimum body size for compression, in bytes. Shorter bodies fit in a packet or two anyway.
const minEncoded = 1024

// encodersMemory limits the memory of active encoders. At the limit, responses are sent uncompressed.
const encodersMemory = 64 << 20

// encoderSize is the memory use of each encoder, measured after 20 MB of text and rounded up.
var encoderSize = [codings]int64{codingGzip: 1280 << 10, codingBrotli: 2560 << 10, codingZstd: 768 << 10}

// encoders is a pool of response compressors. Unused ones are garbage collected.
type encoders struct {
	inUse atomic.Int64 // bytes
	most  int64
	pools [codings]sync.Pool // bodyEncoders that are free
}

func newEncoders() *encoders { return &encoders{most: encodersMemory} }

// bodyEncoder is the common interface of the gzip, Brotli and zstd writers.
type bodyEncoder interface {
	io.WriteCloser
	Flush() error
	Reset(io.Writer)
}

// acquire returns an encoder that writes to w, or nil if the memory limit is reached. The caller must release it.
func (e *encoders) acquire(c coding, w io.Writer) bodyEncoder {
	if e.inUse.Add(encoderSize[c]) > e.most {
		e.inUse.Add(-encoderSize[c])
		return nil
	}
	if enc, ok := e.pools[c].Get().(bodyEncoder); ok {
		enc.Reset(w)
		return enc
	}
	switch c {
	case codingZstd: // use a window that all clients support (RFC 9659), and no extra goroutines
		enc, _ := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
			zstd.WithWindowSize(128<<10), zstd.WithLowerEncoderMem(true)) // fails only for invalid options
		return enc
	case codingBrotli:
		return brotli.NewWriterOptions(w, brotli.WriterOptions{Quality: 3, LGWin: 17})
	}
	enc, _ := gzip.NewWriterLevel(w, 3) // fails only for an invalid level
	return enc
}

// release resets an encoder and returns it to the pool.
func (e *encoders) release(c coding, enc bodyEncoder) {
	enc.Reset(io.Discard)
	e.pools[c].Put(enc)
	e.inUse.Add(-encoderSize[c])
}

// encode chooses a content coding for the response and updates the headers. Only the entry gateway compresses; nodes do
// not compress traffic between each other.
func (a *responseWriter) encode(status int, h http.Header) {
	if a.encoders == nil || status == http.StatusNoContent || status == http.StatusPartialContent {
		return
	}
	if status == http.StatusNotModified {
		a.keepWeakETag(h)
		return
	}
	if a.contentLength >= 0 && a.contentLength < minEncoded {
		return
	}
	if kind := h["Content-Type"]; len(kind) != 1 || !compressible(kind[0]) || !mayTransform(h) {
		return
	}
	vary(h)
	c := negotiateCoding(a.requestHeader["Accept-Encoding"])
	if c == codingIdentity || len(a.requestHeader["Range"]) > 0 || hasElement(a.requestHeader["Cache-Control"], "no-transform") {
		return
	}
	if !a.head {
		if a.encoder = a.encoders.acquire(c, wireWriter{a}); a.encoder == nil {
			a.metrics.encode("none")
			return
		}
		a.coding = c
		a.metrics.encode(c.String())
	}
	h["Content-Encoding"] = []string{c.String()}
	delete(h, "Content-Length")
	delete(h, "Accept-Ranges") // the function cannot serve ranges of the compressed bytes
	weakETag(h)
}

// keepWeakETag weakens the ETag of a 304 if the client holds the weak form, because caches compare the two.
func (a *responseWriter) keepWeakETag(h http.Header) {
	if tag := h["Etag"]; len(tag) == 1 && hasElement(a.requestHeader["If-None-Match"], "W/"+tag[0]) {
		vary(h)
		weakETag(h)
	}
}

// wireWriter writes encoder output to the client.
type wireWriter struct{ a *responseWriter }

func (w wireWriter) Write(p []byte) (int, error) { return w.a.writeChunks(p) }

// endBody flushes and releases the encoder.
func (a *responseWriter) endBody() error {
	if a.encoder == nil {
		return nil
	}
	err := a.encoder.Close()
	a.dropEncoder()
	return err
}

// dropEncoder releases the encoder and discards its buffered data.
func (a *responseWriter) dropEncoder() {
	if a.encoder != nil {
		a.encoders.release(a.coding, a.encoder)
		a.encoder = nil
	}
}
