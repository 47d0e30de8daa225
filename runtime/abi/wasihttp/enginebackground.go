package wasihttp

import (
	"errors"
	"io"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// continueInBackground implements http.linger(answered): the program has background work, which continues if the client
// disconnects. If the response is complete, the client's connection is released now.
func continueInBackground(c *Call, call *hostcall.Call) (any, error) {
	c.releaseClient(call.Bool(0) && c.responseSet && c.responseBody.isComplete())
	return nil, nil
}

func (c *Call) releaseClient(answered bool) {
	if c.Linger == nil {
		return
	}
	c.Linger(false)
	if answered && c.config.Lingers {
		c.retainRequestBody()
		c.Linger(true)
	}
}

// Background work often reads the request body, which is gone once the client's connection is released. These limit
// how much of it is kept, and for how long that may delay the response.
const (
	maxRetainedBodyBytes = 1 << 20
	retainBodyTimeout    = time.Second
)

var errBodyReleased = errors.New("the request body is no longer available: read it before returning the response")

// retainRequestBody replaces the unread part of the request body with a copy in memory.
func (c *Call) retainRequestBody() {
	s := c.requestBody()
	if s.readDone == nil && s.err != nil {
		return
	}
	deadline := time.Now().Add(retainBodyTimeout)
	kept := &asyncBodyReader{countBytes: s.countBytes, err: errBodyReleased}
	for !reqctx.IsRPCSession(c.Request.Header) && len(kept.buf) <= maxRetainedBodyBytes && c.waitReadable(s, deadline) {
		b, err := s.read(c, maxChunkBytes)
		if err != nil {
			kept.err = err
			break
		}
		kept.buf = c.Keep(kept.buf, b)
	}
	c.jsClientExchange.requestBody = kept
}

// StopReading waits for a pending read of the request body, which the caller has interrupted, and prevents new ones.
func (c *Call) StopReading() {
	for _, s := range c.bodyReaders {
		if !s.isClientBody {
			continue
		}
		if s.readDone != nil {
			<-s.readDone
		}
		if s.err != io.EOF {
			s.err = errBodyReleased
		}
	}
}
