package guest

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/guest/internal/host"
)

// requestContext is a request's context, with its deadline if the host provides one. Few handlers use it, so the
// underlying context is created lazily.
type requestContext struct {
	mu       sync.Mutex // guards all below
	inner    context.Context
	cancel   context.CancelFunc
	finished bool
	unwatch  func() // stops waiting for a disconnect; nil until Done is called
}

// getOrCreate returns the underlying context, creating it on first use.
func (c *requestContext) getOrCreate() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inner != nil {
		return c.inner
	}
	c.inner, c.cancel = context.WithCancel(context.Background())
	if c.finished {
		c.cancel()
	} else if host.Deadline != nil {
		if left := host.Deadline(); left >= 0 {
			c.inner, c.cancel = context.WithTimeout(c.inner, time.Duration(left))
		}
	}
	return c.inner
}

// finish cancels the context.
func (c *requestContext) finish() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.finished = true
	if c.cancel != nil {
		c.cancel()
	}
	if c.unwatch != nil {
		c.unwatch()
	}
}

// checkClient cancels the context if the client has disconnected. With watch, it also cancels it if that happens later.
func (c *requestContext) checkClient(watch bool) context.Context {
	inner := c.getOrCreate()
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case inner.Err() != nil:
	case clientGone():
		c.cancel()
	case watch && c.unwatch == nil:
		c.unwatch = onClientGone(c.cancel)
	}
	return inner
}

// Deadline returns the time at which the request times out.
func (c *requestContext) Deadline() (time.Time, bool) { return c.getOrCreate().Deadline() }

// Done is closed when the handler returns, the deadline passes or the client disconnects.
func (c *requestContext) Done() <-chan struct{} { return c.checkClient(true).Done() }

// Err reports why Done was closed.
func (c *requestContext) Err() error { return c.checkClient(false).Err() }

// Value implements context.Context. A request has no values of its own.
func (c *requestContext) Value(key any) any { return c.getOrCreate().Value(key) }
