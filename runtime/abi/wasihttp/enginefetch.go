package wasihttp

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// jsFetch is an outgoing request of a JavaScript program.
type jsFetch struct {
	request       *outbound.Sent
	method        string
	host          string
	skipDecoding  bool // pass a compressed response to the program without decoding it
	upload        *requestBodyPipe
	body          *asyncBodyReader // the response body; nil until the response has arrived
	reservedBytes int64            // memory for decoding the response
	service       *serviceCall     // nil unless http.call has started the request
	forwardEnded  bool             // http.forward has nothing more to move
	forwardErr    error            // the error with which the upload refused a forwarded chunk
}

func (c *Call) fetchByHandle(call *hostcall.Call) *jsFetch {
	return getResource[*jsFetch](c, uint64(call.Int(0)))
}

// fetchByTextHandle is fetchByHandle for an operation that the program has prepared, whose argument must be a string.
func (c *Call) fetchByTextHandle(call *hostcall.Call) (f *jsFetch, handle uint64) {
	handle, _ = strconv.ParseUint(call.String(0), 10, 32) // 0 is rejected as a handle
	return getResource[*jsFetch](c, handle), handle
}

var errChunkSize = errors.New("the chunk does not fit into the upload buffer")

// startFetch implements http.fetch(method, url, headers, body, raw) and returns a handle. The body is at most one
// chunk. If it is null, http.write and http.end follow.
func startFetch(c *Call, call *hostcall.Call) (any, error) {
	f, r, err := c.newFetch(call.String(0), call.String(1), call.String(2))
	if err != nil {
		return nil, err
	}
	f.skipDecoding = call.Bool(4)
	if !f.skipDecoding {
		hostcall.PreferGzip(r.Header)
	}
	if !call.Has(3) {
		f.upload.attachToRequest(r)
		f.upload.sending = true
	} else if err := c.setBody(r, call.Bytes(3)); err != nil {
		return nil, err
	}
	return c.sendFetch(f, r)
}

func (c *Call) newFetch(method, target, headers string) (*jsFetch, *http.Request, error) {
	if !abi.Token(method) || len(method)+len(target) > c.Limits.HeaderBytes {
		return nil, nil, hostcall.Errorf(hostcall.CodeType, "the method is invalid or the URL is longer than %d bytes", c.Limits.HeaderBytes)
	}
	u, err := origin.ParseURL(target)
	if err != nil {
		return nil, nil, err
	}
	header := abi.NewFields(nil, c.Limits)
	if err := c.addHeaders(&header, headers); err != nil {
		return nil, nil, err
	}
	r := &http.Request{Method: method, URL: u, Header: header.Map(), Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1}
	for line := range strings.Lines(headers) { // addHeaders leaves Connection out
		name, value, _ := strings.Cut(line, ":")
		r.Close = r.Close || abi.AsksToClose(name, value)
	}
	return &jsFetch{
		method: method,
		host:   u.Host,
		upload: &requestBodyPipe{body: &outgoingBody{}, changed: make(chan struct{})},
	}, r, nil
}

func (c *Call) sendFetch(f *jsFetch, r *http.Request) (handle int, err error) {
	var received outbound.ResponseHook
	if f.service != nil {
		received = f.service.readStart
	}
	if f.request, err = c.sendRequest(c.ctx, r, received); err != nil {
		return 0, hostcall.NetworkError(c.logOutboundError(err))
	}
	return int(c.addResource(f)), nil
}

// setBody gives a request a body that the transport can send again if an idle connection turns out to be closed.
func (c *Call) setBody(r *http.Request, body []byte) error {
	if len(body) > maxChunkBytes {
		return errChunkSize
	}
	r.Header.Del("Content-Length")
	if len(body) > 0 {
		body = bytes.Clone(body)
		r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
		r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	}
	return c.config.Outbound.Count(len(body))
}

// uploadWritable implements the event http.writable(handle), after which the program may write one chunk.
func uploadWritable(c *Call, call *hostcall.Call) (any, error) {
	return hostEventOf(c.fetchByHandle(call).upload.ready), nil
}

func (f *jsFetch) write(c *Call, b []byte) (more bool, err error) {
	if len(b) > maxChunkBytes || !f.upload.ready().isReady() {
		return false, errChunkSize
	}
	if err = f.upload.write(c, b); err == io.EOF {
		return false, nil
	}
	return err == nil, err
}

// forwardRequestBody implements http.forward(handle). It announces an event that moves the client's body to an upload while the
// program waits, without entering the guest's memory. It returns false once either side has ended or failed, which http.read
// and http.write then report.
func forwardRequestBody(c *Call, call *hostcall.Call) (any, error) {
	f, _ := c.fetchByTextHandle(call)
	if f.forwardEnded {
		return false, f.forwardErr
	}

	body := c.requestBody()
	movable := hostEventOf(func() pollEvent {
		if e := f.upload.ready(); !e.isReady() {
			return e
		}
		return body.ready()
	})
	call.Announce(func() <-chan struct{} {
		if f.forwardEnded {
			return nil
		}
		if wake := movable(); wake != nil {
			return wake
		}

		f.forwardChunk(c, body)
		if f.forwardEnded {
			return nil
		}
		return movable()
	})
	return true, nil
}

func (f *jsFetch) forwardChunk(c *Call, body *asyncBodyReader) {
	chunk, err := body.read(c, maxChunkBytes)
	more := err == nil
	if more {
		c.Pay(len(chunk))
		more, f.forwardErr = f.write(c, chunk)
		body.recycle(chunk)
	}
	f.forwardEnded = !more
}

// fetchResponseReady implements the event http.answered(handle).
func fetchResponseReady(c *Call, call *hostcall.Call) (any, error) {
	return c.fetchByHandle(call).answered(), nil
}

func (f *jsFetch) answered() hostcall.Event {
	return hostEventOf(func() pollEvent { return pollEvent{done: f.request.Done} })
}

// response returns a response that has arrived, and that the program has not begun to read.
func (f *jsFetch) response(c *Call) (*http.Response, error) {
	if f.body != nil || !(pollEvent{done: f.request.Done}).isReady() {
		return nil, errors.New("the response to the fetch request has not arrived or was already retrieved")
	}
	resp, err := f.request.Result()
	if err != nil {
		return nil, hostcall.NetworkError(c.logOutboundError(err))
	}
	return resp, nil
}

// responseHead is the result of http.response.
type responseHead struct {
	Status     int         `json:"status"`
	StatusText string      `json:"statusText"`
	Headers    [][2]string `json:"headers"`
	Length     int64       `json:"length"` // body length after decoding, or -1 if unknown
}

// fetchResponse implements http.response(handle). A compressed body is decoded.
func fetchResponse(c *Call, call *hostcall.Call) (any, error) {
	return c.fetchByHandle(call).openResponse(c)
}

func (f *jsFetch) openResponse(c *Call) (*responseHead, error) {
	resp, err := f.response(c)
	if err != nil {
		return nil, err
	}
	head := &responseHead{Status: resp.StatusCode, StatusText: http.StatusText(resp.StatusCode), Length: -1}
	if _, text, ok := strings.Cut(resp.Status, " "); ok {
		head.StatusText = text
	}
	switch {
	case f.method == http.MethodHead || resp.StatusCode == http.StatusNoContent || resp.StatusCode == http.StatusNotModified:
		head.Length = 0
	case resp.ContentLength > 0 || resp.Header.Get("Content-Length") == "0":
		head.Length = resp.ContentLength
	}
	in, header, fuelPerByte := io.Reader(resp.Body), resp.Header, 0
	if coding, ok := hostcall.ContentCodingOf(resp); ok && !f.skipDecoding && head.Length != 0 {
		if err := c.hostCalls.session.Reserve(coding.Memory); err != nil {
			return nil, err
		}
		f.reservedBytes = coding.Memory
		in, fuelPerByte = coding.Decode(in), hostcall.DecodeFuel
		header, head.Length = header.Clone(), -1
		header.Del("Content-Encoding")
		header.Del("Content-Length")
	}
	f.body = c.newBodyReader(in, false, func(n int) error {
		c.Pay(n * fuelPerByte * bytesPerFuel)
		return c.config.Outbound.Count(n)
	})
	f.body.unreadBytes = head.Length
	f.body.flushDelay = relayFlushDelay(f.host, resp)
	head.Headers = c.headerList(header)
	return head, nil
}

// closeFetch implements http.close(handle). It cancels the request if that is still in progress.
func closeFetch(c *Call, call *hostcall.Call) (any, error) {
	takeResource[*jsFetch](c, uint64(call.Int(0))).release(c)
	return nil, nil
}

func (f *jsFetch) release(c *Call) {
	c.Await(func() {
		f.request.Close()
		if f.body != nil && f.body.readDone != nil {
			<-f.body.readDone
		}
	})
	if f.body != nil {
		*f.body = asyncBodyReader{err: http.ErrBodyReadAfterClose} // frees the buffer and the decoder
	}
	c.hostCalls.session.Release(f.reservedBytes)
}
