package wasip2

import (
	"errors"
	"io"
	"time"

	"github.com/perigee-edge/perigee/internal/hostcall"
)

// outliveClient implements http.linger(answered): the program has background work, which continues if the client
// disconnects. If the response is complete, the client's connection is released now.
func outliveClient(c *Call, call *hostcall.Call) (any, error) {
	answered := call.Bool(0) && c.set && c.reply.complete()
	if !c.config.Lingers {
		return nil, nil
	}
	c.Linger(false)
	if answered {
		c.retainRequestBody()
		c.Linger(true)
	}
	return nil, nil
}

// Background work often reads the request body, which is gone once the client's connection is released. These limit
// how much of it is kept, and for how long that may delay the response.
const (
	retainBytes = 1 << 20
	retainTime  = time.Second
)

var errBodyReleased = errors.New("the request body is no longer available: read it before returning the response")

// retainRequestBody replaces the unread part of the request body with a copy in memory.
func (c *Call) retainRequestBody() {
	s := c.requestBody()
	if s.pending == nil && s.err != nil {
		return
	}
	deadline := time.Now().Add(retainTime)
	kept := &source{count: s.count, err: errBodyReleased}
	for len(kept.buf) <= retainBytes && c.arrives(s, deadline) {
		b, err := s.read(c, chunk)
		if err != nil {
			kept.err = err
			break
		}
		kept.buf = c.Keep(kept.buf, b)
	}
	c.engine.request = kept
}

// StopReading waits for a pending read of the request body, which the caller has interrupted, and prevents new ones.
func (c *Call) StopReading() {
	for _, s := range c.bodies {
		if !s.client {
			continue
		}
		if s.pending != nil {
			<-s.pending
		}
		if s.err != io.EOF {
			s.err = errBodyReleased
		}
	}
}
