package peerlink

import (
	"io"
	"net/http"
	"sync"

	"github.com/quic-go/quic-go"
)

// requestBody is the server side of a request body. Reading it implicitly accepts the request, because the client sends
// no body until then. Close may be called while Read blocks.
type requestBody struct {
	stream *stream
	w      *responder
	r      *http.Request

	mu            sync.Mutex // guards the fields below; held during a blocking Read
	frames        frameReader
	requested     bool  // the client knows that it may send the body
	bodyRemaining int64 // remaining bytes of the declared request length; -1 if unknown
	err           error // sticky error returned by Read
}

// Read reads the body. The request's trailers are available after io.EOF.
func (b *requestBody) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err != nil || len(p) == 0 {
		return 0, b.err
	}
	if !b.requested { // only once, because this waits for a blocked write of the response
		if b.err = b.w.acceptAndRequestBody(); b.err != nil {
			return 0, b.err
		}
		b.requested = true
	}
	n, err := b.read(p)
	if b.bodyRemaining >= 0 {
		b.bodyRemaining -= int64(n)
		if b.bodyRemaining < 0 {
			err = newFormatError("request body exceeds its declared length")
		} else if b.bodyRemaining > 0 && err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
	}
	b.err = toStreamError(err)
	return n, b.err
}

// awaitData blocks until the client sends data after the request head or closes the stream.
func (b *requestBody) awaitData() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, err := b.frames.br.Peek(1); err != io.EOF {
		return err
	}
	return nil
}

func (b *requestBody) read(p []byte) (int, error) {
	if b.frames.dataRemaining == 0 {
		t, size, err := b.frames.nextFrame()
		switch {
		case err != nil:
			return 0, err
		case t == frameEnd:
			_, trailer, err := readEndFrame(&b.frames, size)
			if err != nil {
				return 0, err
			}
			b.r.Trailer = mergeTrailer(b.r.Trailer, trailer)
			return 0, io.EOF
		case t != frameData:
			return 0, newFormatError("unexpected frame type %#02x in the request body", byte(t))
		}
	}
	return b.frames.readData(p)
}

// Close tells the client to stop sending the body.
func (b *requestBody) Close() error {
	b.stream.CancelRead(quic.StreamErrorCode(ResetNone)) // unblocks Read; no effect after EOF
	return nil
}

// cleanup closes the body and releases its buffer after the handler returns.
func (b *requestBody) cleanup() {
	_ = b.Close()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err == nil {
		b.err = http.ErrBodyReadAfterClose
	}
	b.frames.release()
}
