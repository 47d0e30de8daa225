package peerlink

import (
	"context"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"strconv"
	"strings"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
)

// readResponse waits for the response header. The clientStream itself serves as the response body.
func (x *clientStream) readResponse(r *http.Request) (*http.Response, error) {
	for {
		t, size, err := x.frames.nextFrame()
		if err != nil {
			return nil, x.fail(unexpectedEOF(err))
		}
		if t == frameData {
			return nil, x.fail(newFormatError("data frame received before the response header"))
		}
		payload, err := x.frames.readPayload(size)
		if err != nil {
			return nil, x.fail(err)
		}
		switch t {
		case frameAccepted, frameRefused:
			a, err := x.decodeDecision(t, payload)
			if err == nil && a.refused {
				err = &quic.StreamError{ErrorCode: quic.StreamErrorCode(a.refusalCode), Remote: true}
			}
			if err != nil {
				return nil, x.fail(err)
			}
		case frameInterimResponse:
			if err := x.handleInterimResponse(r.Context(), payload); err != nil {
				return nil, x.fail(err)
			}
		case frameResponse:
			h, err := decodeResponse(payload)
			if err != nil {
				return nil, x.fail(err)
			}
			return x.newResponse(r, &h), nil
		default:
			return nil, x.fail(newFormatError("unexpected frame type %#02x before the response header", byte(t)))
		}
	}
}

// handleInterimResponse handles a 1xx response. 100 Continue starts the upload, and other statuses go to the client
// trace.
func (x *clientStream) handleInterimResponse(ctx context.Context, payload string) error {
	c := payloadReader{remaining: payload}
	status, h := int(min(c.readVarint(), 1000)), c.readHeaders()
	if c.err == nil && (status < 100 || status > 199) {
		c.fail("status")
	}
	x.interimResponseCount++
	if c.err == nil && x.interimResponseCount > maxSkippedFrames {
		return newFormatError("more than %d interim (1xx) responses", maxSkippedFrames)
	}
	if c.err != nil {
		return c.err
	}
	if status == http.StatusContinue {
		x.startUpload()
		return nil
	}
	if t := httptrace.ContextClientTrace(ctx); t != nil && t.Got1xxResponse != nil {
		return t.Got1xxResponse(status, textproto.MIMEHeader(h))
	}
	return nil
}

func (x *clientStream) newResponse(r *http.Request, h *responseHeader) *http.Response {
	x.resp = &http.Response{
		Status:        strconv.Itoa(h.status) + " " + http.StatusText(h.status),
		StatusCode:    h.status,
		Proto:         "HTTP/2.0",
		ProtoMajor:    2,
		Header:        h.header,
		ContentLength: h.bodySize,
		Body:          x,
		Request:       r,
		Trailer:       extractDeclaredTrailers(h.header),
	}
	if h.bodySize >= 0 {
		h.header["Content-Length"] = []string{strconv.FormatInt(h.bodySize, 10)}
	}
	if r.Method != http.MethodHead && bodyAllowed(h.status) {
		x.bodyRemaining = h.bodySize
	}
	return x.resp
}

// Read reads the response body. The trailers and the worker's final load are available after io.EOF.
func (x *clientStream) Read(p []byte) (int, error) {
	if x.finished.Load() && x.err == nil {
		return 0, errBodyClosed
	}
	if x.err != nil || len(p) == 0 {
		return 0, x.err
	}
	n, err := x.read(p)
	if x.bodyRemaining >= 0 {
		x.bodyRemaining -= int64(n)
		if x.bodyRemaining < 0 {
			err = newFormatError("response body exceeds its declared length")
		}
	}
	switch {
	case err == io.EOF && x.bodyRemaining > 0:
		x.err = x.fail(io.ErrUnexpectedEOF)
	case err == io.EOF:
		x.err = err
		x.frames.release()
		x.release()
	case err != nil:
		x.err = x.fail(err)
	}
	return n, x.err
}

func (x *clientStream) read(p []byte) (int, error) {
	for x.frames.dataRemaining == 0 {
		t, size, err := x.frames.nextFrame()
		switch {
		case err != nil:
			return 0, err
		case t == frameInterimResponse: // 100 Continue may arrive after the response starts
			payload, err := x.frames.readPayload(size)
			if err == nil {
				err = x.handleInterimResponse(context.Background(), payload)
			}
			if err != nil {
				return 0, err
			}
		case t == frameEnd:
			return 0, x.readEnd(size)
		case t != frameData:
			return 0, newFormatError("unexpected frame type %#02x in the response body", byte(t))
		}
	}
	return x.frames.readData(p)
}

// readEnd reads the last frame and then the end of the stream.
func (x *clientStream) readEnd(size uint64) error {
	load, trailer, err := readEndFrame(&x.frames, size)
	if err != nil {
		return err
	}
	x.setLoad(load)
	x.resp.Trailer = mergeTrailer(x.resp.Trailer, trailer)
	return io.EOF
}

// readEndFrame reads the payload of an end frame and checks that the stream ends after it.
func readEndFrame(fr *frameReader, size uint64) (perigee.Load, http.Header, error) {
	payload, err := fr.readPayload(size)
	if err != nil {
		return perigee.Load{}, nil, err
	}
	c := payloadReader{remaining: payload}
	load, trailer := c.readLoad(), c.readHeaders()
	if c.err != nil {
		return load, nil, c.err
	}
	switch _, _, err := fr.nextFrame(); err {
	case io.EOF:
		return load, trailer, nil
	case nil:
		return load, nil, newFormatError("unexpected frame after the stream's end frame")
	default:
		return load, nil, err
	}
}

// LoadOf returns the load that the worker reported on acceptance or, once the body is fully read, at the end of the
// response. It returns false if there was no report or r.Body was replaced. It may be called after Close.
func LoadOf(r *http.Response) (perigee.Load, bool) {
	x, ok := r.Body.(*clientStream)
	if !ok {
		return perigee.Load{}, false
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.workerLoad, x.hasWorkerLoad
}

func bodyAllowed(status int) bool {
	return status != http.StatusNoContent && status != http.StatusNotModified
}

// extractDeclaredTrailers moves the names of a Trailer header field into a map of names without values.
func extractDeclaredTrailers(h http.Header) http.Header {
	values, ok := h["Trailer"]
	if !ok {
		return nil
	}
	delete(h, "Trailer")
	t := http.Header{}
	for _, v := range values {
		for name := range strings.SplitSeq(v, ",") {
			if name = http.CanonicalHeaderKey(strings.TrimSpace(name)); trailerAllowed(name) {
				t[name] = nil
			}
		}
	}
	return t
}

func trailerAllowed(name string) bool {
	return name != "" && isForwardableHeader(name) && name != "Trailer"
}

func mergeTrailer(t, add http.Header) http.Header {
	for name, values := range add {
		if t == nil {
			t = http.Header{}
		}
		if trailerAllowed(name) {
			t[name] = values
		}
	}
	return t
}
