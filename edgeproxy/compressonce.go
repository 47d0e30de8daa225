package edgeproxy

import (
	"bytes"
	"net/http"
	"strconv"

	"github.com/perigee-edge/perigee/edgeproxy/cache"
)

// A file or a cached page has the same bytes in every response, so the response cache keeps its compressed form. That form
// is sent only after the whole body has been compared with the stored one. A wrong ETag therefore cannot change a response.

// fileCopyScheme is the scheme in the cache key of a local file, which is stored only to compare responses with it.
const fileCopyScheme = "copy"

// storedBody locates a response's body in the cache.
type storedBody struct {
	key   cache.Key
	entry *cache.Entry // nil if the body is not stored yet
}

// repeatedBody returns where the body of a response is kept, if it is likely to be sent again. A response from another node
// is left out: the hard rules may forbid keeping it here, and comparing it would delay its first bytes until its last arrive.
func (v *requestState) repeatedBody(status int, h http.Header) (storedBody, bool) {
	c, length := v.proxy.responseCache, v.response.contentLength
	if c == nil || length < 0 || length > c.store.MaxBody() {
		return storedBody{}, false
	}
	if v.response.cached.entry != nil {
		return v.response.cached, true
	}

	isUncached := v.cacheResult == "" || v.cacheResult == cacheBypass
	if !isUncached || v.runLocation != ranLocally {
		return storedBody{}, false
	}
	if status != http.StatusOK || !isSharedFile(v.clientRequest.Header, h) {
		return storedBody{}, false
	}

	v.proxy.ObeyPurges()
	// The URL is left out, because the fallback page of a single-page app has many.
	key := cache.Key{
		Function: v.fn.Name,
		Scheme:   fileCopyScheme,
		Host:     v.host,
		Claim:    domainClaim(v.view.Desired, v.host),
		Target:   h["Etag"][0] + strconv.FormatInt(length, 10),
	}
	return storedBody{key, c.store.Lookup(key)}, true
}

// isSharedFile reports whether a response has the validators of a file server, and is not marked as one user's.
func isSharedFile(request, h http.Header) bool {
	hasValidators := len(h["Etag"]) == 1 && len(h["Last-Modified"]) == 1
	if !hasValidators || len(request["Authorization"]) > 0 {
		return false
	}
	return !headerListContains(h["Cache-Control"], "private") && !headerListContains(h["Cache-Control"], "no-store")
}

// onceEncoder encodes a body that repeats. If the cache has the compressed form, it only compares, and starts a real encoder
// if the body turns out to differ. Otherwise it compresses the body and records the result.
type onceEncoder struct {
	storedBody
	response *responseWriter
	cache    *responseCache

	known   []byte // the compressed form of the entry's body, while the response matches that
	matched int    // bytes of the entry's body that the response has repeated

	reservedBytes int64 // counted in responseCache.bufferedFillBytes; 0 unless the response is being recorded
	plain         []byte
	encoded       bytes.Buffer
}

// newOnceEncoder takes over the response's reservation of an encoder.
func newOnceEncoder(a *responseWriter, body storedBody) *onceEncoder {
	e := &onceEncoder{storedBody: body, response: a, cache: a.request.proxy.responseCache}
	if e.entry != nil && int64(len(e.entry.Body)) == a.contentLength {
		e.known = e.cache.store.Encoded(e.key, e.entry.Body, a.contentCoding.String())
	}
	if e.known == nil {
		e.reservedBytes = 2 * a.contentLength // both forms
		if e.cache.bufferedFillBytes.Add(e.reservedBytes) > e.cache.maxFillBytes {
			e.stopRecording()
		} else {
			e.plain = make([]byte, 0, a.contentLength)
		}
		a.startCompressor(encodedWriter{e})
	}
	return e
}

// Write implements bodyEncoder.
func (e *onceEncoder) Write(p []byte) (int, error) {
	if e.known != nil {
		if bytes.HasPrefix(e.entry.Body[e.matched:], p) {
			e.matched += len(p)
			return len(p), nil
		}
		e.cache.store.Drop(e.key, e.entry)
		if err := e.stopComparing(); err != nil {
			return 0, err
		}
	}
	if e.reservedBytes > 0 {
		e.plain = append(e.plain, p...)
	}
	return e.response.compressor.Write(p)
}

// Flush treats an incomplete body as a stream, whose parts must not wait for the rest.
func (e *onceEncoder) Flush() error {
	if !e.response.isBodyTruncated() {
		return e.response.closeEncoder()
	}
	e.stopRecording()
	if err := e.stopComparing(); err != nil {
		return err
	}
	return e.response.compressor.Flush()
}

// Close must be called only for a complete body.
func (e *onceEncoder) Close() error {
	if e.known != nil {
		e.response.releaseEncoder() // a slow client needs none
		_, err := e.response.writeChunks(e.known)
		return err
	}
	err := e.response.compressor.Close()
	if err == nil && e.reservedBytes > 0 {
		e.store()
	}
	return err
}

func (e *onceEncoder) store() {
	v, store := e.response.request, e.cache.store
	if e.entry == nil || !bytes.Equal(e.entry.Body, e.plain) {
		if e.key.Scheme != fileCopyScheme {
			return
		}
		e.entry = cache.BodyOnly(e.plain, v.startedAt)
		store.Store(e.key, e.entry)
		if v.proxy.cfg.View().Desired != v.view.Desired { // new rules may have been applied before the entry existed
			store.Drop(e.key, e.entry)
		}
	}
	store.StoreEncoded(e.key, e.entry.Body, e.response.contentCoding.String(), bytes.Clone(e.encoded.Bytes()))
	v.proxy.metrics.cachedBytes.Set(float64(store.Size()))
}

// stopComparing compresses the part of the body that was held back.
func (e *onceEncoder) stopComparing() error {
	if e.known == nil {
		return nil
	}
	e.known = nil
	_, err := e.response.startCompressor(clientBodyWriter{e.response}).Write(e.entry.Body[:e.matched])
	return err
}

func (e *onceEncoder) stopRecording() {
	e.cache.bufferedFillBytes.Add(-e.reservedBytes)
	e.reservedBytes, e.plain, e.encoded = 0, nil, bytes.Buffer{}
}

// encodedWriter sends the compressor's output to the client, and records it.
type encodedWriter struct{ once *onceEncoder }

func (w encodedWriter) Write(p []byte) (int, error) {
	if w.once.reservedBytes > 0 {
		w.once.encoded.Write(p)
	}
	return w.once.response.writeChunks(p)
}
