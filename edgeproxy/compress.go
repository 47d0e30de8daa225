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

// minCompressBytes is the minimum body size for compression, in bytes. Shorter bodies fit in a packet or two anyway.
const minCompressBytes = 1024

// maxEncoderMemory limits the memory of active encoders. At the limit, responses are sent uncompressed.
const maxEncoderMemory = 64 << 20

// encoderMemoryBytes is the memory use of each encoder, measured after 20 MB of text and rounded up.
var encoderMemoryBytes = [numCodings]int64{codingGzip: 1280 << 10, codingBrotli: 2560 << 10, codingZstd: 768 << 10}

// encoderPool is a pool of response compressors. Unused ones are garbage collected.
type encoderPool struct {
	bytesInUse atomic.Int64
	maxBytes   int64
	pools      [numCodings]sync.Pool // idle encoders, by content coding
}

func newEncoderPool() *encoderPool { return &encoderPool{maxBytes: maxEncoderMemory} }

// bodyEncoder sends a response body in a content coding.
type bodyEncoder interface {
	io.WriteCloser
	Flush() error
}

// compressor is the common interface of the gzip, Brotli and zstd writers.
type compressor interface {
	bodyEncoder
	Reset(io.Writer)
}

// reserve counts the memory of a compressor until release, and returns false if the limit is reached.
func (e *encoderPool) reserve(c contentCoding) bool {
	if e.bytesInUse.Add(encoderMemoryBytes[c]) > e.maxBytes {
		e.bytesInUse.Add(-encoderMemoryBytes[c])
		return false
	}
	return true
}

// take returns a compressor that writes to w. The caller must have reserved it.
func (e *encoderPool) take(c contentCoding, w io.Writer) compressor {
	if enc, ok := e.pools[c].Get().(compressor); ok {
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

// release ends a reservation, and returns its compressor to the pool if one was taken.
func (e *encoderPool) release(c contentCoding, enc compressor) {
	if enc != nil {
		enc.Reset(io.Discard)
		e.pools[c].Put(enc)
	}
	e.bytesInUse.Add(-encoderMemoryBytes[c])
}

// negotiateCompression chooses a content coding for the response and updates the headers. Only the entry gateway
// does so; see compressBetweenNodes for the way between nodes.
func (a *responseWriter) negotiateCompression(status int, h http.Header) {
	if a.encoders == nil || status == http.StatusNoContent || status == http.StatusPartialContent {
		return
	}
	if status == http.StatusNotModified {
		a.matchClientWeakETag(h)
		return
	}
	if a.contentLength >= 0 && a.contentLength < minCompressBytes {
		return
	}
	if !shouldCompress(h) {
		return
	}
	addVaryAcceptEncoding(h)
	c := negotiateCoding(a.requestHeader["Accept-Encoding"])
	if c == codingIdentity || len(a.requestHeader["Range"]) > 0 || headerListContains(a.requestHeader["Cache-Control"], "no-transform") {
		return
	}
	if !a.isHEAD {
		if !a.encoders.reserve(c) {
			a.metrics.countCompression("none")
			return
		}
		a.contentCoding = c
		if body, ok := a.request.repeatedBody(status, h); ok {
			a.encoder = newOnceEncoder(a, body)
		} else {
			a.encoder = a.startCompressor(clientBodyWriter{a})
		}
		a.metrics.countCompression(c.String())
	}
	h["Content-Encoding"] = []string{c.String()}
	delete(h, "Content-Length")
	delete(h, "Accept-Ranges") // the function cannot serve ranges of the compressed bytes
	weakenETag(h)
}

// shouldCompress reports whether a response with these headers benefits from compression and permits it.
func shouldCompress(h http.Header) bool {
	kind := h["Content-Type"]
	return len(kind) == 1 && compressible(kind[0]) && mayTransform(h)
}

// compressBetweenNodes has the mesh compress a response on its way to the gateway, which receives the original bytes. It
// leaves out the same responses as the gateway does, because a function may forbid compression so that lengths reveal no
// secrets.
func compressBetweenNodes(w hopResponder, h http.Header) {
	if link, ok := w.(interface{ Compress() }); ok && shouldCompress(h) {
		link.Compress()
	}
}

func (a *responseWriter) startCompressor(w io.Writer) compressor {
	a.compressor = a.encoders.take(a.contentCoding, w)
	return a.compressor
}

// matchClientWeakETag weakens the ETag of a 304 if the client holds the weak form, because caches compare the two.
func (a *responseWriter) matchClientWeakETag(h http.Header) {
	if tag := h["Etag"]; len(tag) == 1 && headerListContains(a.requestHeader["If-None-Match"], "W/"+tag[0]) {
		addVaryAcceptEncoding(h)
		weakenETag(h)
	}
}

// clientBodyWriter writes encoder output to the client.
type clientBodyWriter struct{ response *responseWriter }

func (w clientBodyWriter) Write(p []byte) (int, error) { return w.response.writeChunks(p) }

// closeEncoder flushes and releases the encoder.
func (a *responseWriter) closeEncoder() error {
	if a.encoder == nil {
		return nil
	}
	err := a.encoder.Close()
	a.releaseEncoder()
	return err
}

// releaseEncoder releases the encoder and discards its buffered data.
func (a *responseWriter) releaseEncoder() {
	if once, ok := a.encoder.(*onceEncoder); ok {
		once.stopRecording()
	}
	if a.encoder != nil {
		a.encoders.release(a.contentCoding, a.compressor)
		a.encoder, a.compressor = nil, nil
	}
}
