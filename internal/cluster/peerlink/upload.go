package peerlink

import (
	"errors"
	"io"
	"net/http"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
)

// sendBody starts copying the request's body.
func (x *clientStream) sendBody(r *http.Request) {
	x.saveBodyForUpload(r)
	x.startUpload()
}

// saveBodyForUpload saves the request body for startUpload.
func (x *clientStream) saveBodyForUpload(r *http.Request) {
	if !hasBody(r) {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.pendingRequest, x.uploadBody = r, r.Body
}

// startUpload starts sending the saved body, unless the exchange is closed.
func (x *clientStream) startUpload() {
	x.mu.Lock()
	defer x.mu.Unlock()
	if r := x.pendingRequest; r != nil && x.uploadBody != nil {
		go x.copyBody(r)
	}
	x.pendingRequest = nil
}

func (x *clientStream) copyBody(r *http.Request) {
	err := x.copyFrames(r)
	x.mu.Lock()
	x.uploadBody = nil
	x.mu.Unlock()
	_ = r.Body.Close()
	var stopped *quic.StreamError
	switch {
	case err == nil:
		_ = x.stream.Close()
	case errors.As(err, &stopped) && stopped.Remote:
		// The worker stopped reading the body or reset the whole stream. Reading the response shows which.
	case x.conn.quicConn.Context().Err() != nil, isConnErr(err) && x.stream.Context().Err() != nil:
		// The connection has closed. A reset would hide the reason from the reader of the response.
	default:
		x.reset(ResetCanceled)
	}
}

func (x *clientStream) copyFrames(r *http.Request) error {
	w := frameWriter{w: x.stream}
	defer w.discard()
	promised := int64(-1)
	if r.ContentLength > 0 {
		promised = r.ContentLength
		x.stream.declareLength(promised)
	}

	for total := int64(0); ; {
		n, err := r.Body.Read(w.availableBuffer())
		total += int64(n)
		endedEarly := err == io.EOF && total < promised
		if promised >= 0 && (total > promised || endedEarly) {
			return errors.New("request body length does not match Content-Length")
		}

		if werr := w.commitBytes(n); werr != nil {
			return werr
		}
		if err == io.EOF {
			break
		}
		if err == nil {
			err = w.flush()
		}
		if err != nil {
			return err
		}
	}

	if trailer := r.Trailer; len(trailer) > 0 && validateHeaderFrame(trailer) == nil {
		w.writeFrame(frameEnd, func(b []byte) []byte { return appendHeaders(appendLoad(b, perigee.Load{}), trailer) })
	}
	return w.flush()
}
