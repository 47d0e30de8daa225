package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
)

// bufferPool is a pool of scratch buffers for copying bodies.
type bufferPool struct{ pool sync.Pool }

const copyBufferSize = 32 << 10

func newBufferPool() *bufferPool {
	return &bufferPool{sync.Pool{New: func() any { return new([copyBufferSize]byte) }}}
}

func (b *bufferPool) get() *[copyBufferSize]byte  { return b.pool.Get().(*[copyBufferSize]byte) }
func (b *bufferPool) put(p *[copyBufferSize]byte) { b.pool.Put(p) }

// copyHeader copies a peer's response headers. It sets Content-Length from resp.ContentLength, so that there is a
// single value that matches the body.
func copyHeader(h http.Header, resp *http.Response) {
	maps.Copy(h, resp.Header)
	delete(h, "Content-Length")
	if resp.ContentLength >= 0 {
		h["Content-Length"] = []string{strconv.FormatInt(resp.ContentLength, 10)}
	}
}

// copyBody streams a peer's response body to the client. It flushes after a short read, which means that no more data
// has arrived yet.
func (v *requestState) copyBody(resp *http.Response) error {
	if v.response.mustOmitBody {
		return nil
	}
	if v.response.contentLength < 0 {
		if err := v.response.FlushError(); err != nil {
			return errClientGone
		}
	}
	buf := v.proxy.buffers.get()
	defer v.proxy.buffers.put(buf)
	for {
		n, err := resp.Body.Read(buf[:])
		if n > 0 {
			if _, werr := v.response.Write(buf[:n]); werr != nil {
				if errors.Is(werr, errBodyExceedsContentLength) {
					return errNodeLost
				}
				return errClientGone
			}
			if n < copyBufferSize && v.response.contentLength > v.response.uncompressedBytes {
				if werr := v.response.FlushError(); werr != nil {
					return errClientGone
				}
			}
		}
		if err != nil { // the trailer has arrived, if there is one
			if fault := v.readFault(resp.Trailer); fault != nil {
				return fault
			}
		}
		switch {
		case err == io.EOF && v.response.isBodyTruncated():
			return errNodeLost
		case err == io.EOF:
			return nil
		case v.outRequest.Context().Err() != nil:
			return context.Cause(v.outRequest.Context())
		case err != nil:
			return fmt.Errorf("%w while the response body was being relayed: %v", errNodeLost, err)
		}
	}
}

// announceTrailer lists the peer's announced trailers in the Trailer header. WriteHeader removes forbidden names.
func announceTrailer(resp *http.Response) {
	setOrDelete(resp.Header, "Trailer", slices.Sorted(maps.Keys(resp.Trailer)))
}

// sendTrailer adds the peer's trailer fields; net/http sends them after the body.
func sendTrailer(h http.Header, resp *http.Response) {
	announced := h["Trailer"]
	for name, values := range resp.Trailer {
		if !trailerAllowed(name) {
			continue
		}
		if !slices.Contains(announced, name) {
			name = http.TrailerPrefix + name
		}
		h[name] = values
	}
}
