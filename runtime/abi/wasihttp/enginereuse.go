package wasihttp

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// With Config.Shared, one Call serves all requests of an instance, because the guest's memory keeps its handles. The
// order is Serve, Suspend, Resume, Serve and so on, and finally Close. Sockets, TLS sessions and files carry over. HTTP
// messages end with their request.

// reuseState describes the current request of a shared instance.
type reuseState struct {
	firstRequest time.Time     // when the instance began its first request
	age          time.Duration // time from firstRequest to the current request
	unread       bool          // a socket has changed since the previous request
	tainted      bool          // the engine is in a state that would affect later requests
}

// maxCarriedHandles limits the resources that an instance may keep between requests. More than that indicates a leak.
const maxCarriedHandles = 512

// expiredResource replaces a resource of an earlier request. The guest can only drop it.
type expiredResource struct{}

var errEarlierRequest = errors.New("the body belongs to an earlier request: read it before that request ends")

// Suspend ends a request like Close, but keeps the resources that may carry over. It reports whether the instance can
// serve another request. The caller must interrupt pending reads first.
func (c *Call) Suspend() (reusable bool) {
	c.reuse.tainted = c.reuse.tainted || c.databaseFiles.Locked()
	c.databaseFiles.EndRequest()

	for _, s := range c.bodyReaders {
		if s.readDone != nil {
			<-s.readDone
		}
		*s = asyncBodyReader{err: errEarlierRequest}
	}

	for i, r := range c.handles {
		switch r.(type) {
		case *incomingRequest, responseOutparam:
			c.handles[i] = (expiredResource{})
			if c.config.Primed { // The JavaScript engine never drops them.
				takeResource[any](c, uint64(i+1))
			}
		}
	}

	c.bodyReaders, c.jsClientExchange = nil, jsClientExchange{}
	c.responseSet, c.responseBody, c.handlerError = false, nil, nil
	return !c.reuse.tainted && !c.holdsTooManyResources()
}

// holdsTooManyResources reports whether the instance has accumulated too much to carry over to another request.
func (c *Call) holdsTooManyResources() bool {
	openHandles := len(c.handles) - len(c.freeHandles)
	if openHandles > maxCarriedHandles {
		return true
	}
	return c.hostCalls != nil && c.hostCalls.session.Crowded()
}

// Resume begins a request of a shared instance and returns the context for Serve. unread says that a socket has
// received something that the guest has not seen.
func (c *Call) Resume(ctx context.Context, x *abi.Exchange, config Config, unread bool) context.Context {
	if c.reuse.firstRequest.IsZero() {
		c.reuse.firstRequest = time.Now()
	}
	c.reuse.age, c.reuse.unread = time.Since(c.reuse.firstRequest), unread
	c.Exchange, c.config, c.ctx = x, config, c.Context(ctx)
	if c.databaseFiles != nil {
		guest := c.databaseGuest()
		guest.Starting = false // Serve has not set the phase yet
		c.databaseFiles.Resume(guest)
	}
	if c.hostCalls != nil {
		c.hostCalls.session.Resume(c.sessionHost())
	}
	return c.ctx
}

// describeResumedRequest implements instance.resume(). It returns the method, which the JavaScript engine does not reset
// to GET, the age of the instance in milliseconds, and whether a socket has unread input.
func describeResumedRequest(c *Call, _ *hostcall.Call) (any, error) {
	return []any{c.Request.Method, c.reuse.age.Seconds() * 1e3, c.reuse.unread}, nil
}

// taintingWarnings are the JavaScript engine's only signs of two conditions that it never clears. After the first, its
// event loop keeps waiting for the stalled promise. After the second, each request reports the same rejections again.
var taintingWarnings = [][]byte{[]byte(abi.StalledEventLoop), []byte("Unhandled promise rejections detected")}

// noteEngineWarning inspects a write to standard error.
func (c *Call) noteEngineWarning(b []byte) {
	if !c.config.Shared {
		return
	}
	for _, warning := range taintingWarnings {
		c.reuse.tainted = c.reuse.tainted || bytes.Contains(b, warning)
	}
}
