package outbound

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// Sender authorizes and sends a function's outbound requests. If an error's Denied, Limited or Timeout method returns
// true, the guest receives the matching error code. RoundTrip must return when the request's context is done.
type Sender = http.RoundTripper

// Limits restricts the outbound requests of one invocation. NewCall sets them to 16, 1,000 and 1 GiB.
type Limits struct {
	Open  int   // concurrent requests
	Total int   // total requests
	Bytes int64 // total body bytes in both directions
}

func defaultLimits() Limits { return Limits{Open: 16, Total: 1000, Bytes: 1 << 30} }

// The errors that functions return to the guest.
const (
	Denied    = -1 // the destination is not allowed
	Malformed = -2 // the request line or headers are invalid
	Limited   = -3 // a request or byte limit was exceeded
	Failed    = -4 // network or server failure
	TimedOut  = -5 // a guest or host timeout expired
)

// Call tracks the outbound requests of one invocation. It must be used from the goroutine that runs the guest.
type Call struct {
	*abi.Exchange
	Limits Limits

	sender    Sender
	exchanges map[uint32]*exchange
	sent      uint32 // number of requests started, which is also the latest handle
	bytes     int64
	last      string // text of the last error
}

// NewCall returns a Call that sends through s. If s is nil, every request is denied with advice on how to allow it.
func NewCall(x *abi.Exchange, s Sender) *Call {
	return &Call{Exchange: x, Limits: defaultLimits(), sender: s}
}

type key struct{}

// Context returns a context that carries c to the host functions.
func (c *Call) Context(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, c) }

// Close cancels open requests and waits for their goroutines. The Call must not be used afterwards.
func (c *Call) Close() {
	for handle := range c.exchanges {
		c.end(handle)
	}
}

func (c *Call) end(handle uint32) {
	x := c.exchanges[handle]
	delete(c.exchanges, handle)
	x.close()
}

// maySend returns an error if the guest may not send another request.
func (c *Call) maySend() error {
	switch {
	case c.Phase == abi.Starting:
		c.Trap("cannot send a request in a start function: move the call into the handler")
	case c.sender == nil:
		return notAllowed{}
	case len(c.exchanges) >= c.Limits.Open:
		return errLimit(fmt.Sprintf("%d outbound requests are open: close some", len(c.exchanges)))
	case int(c.sent) >= c.Limits.Total:
		return errLimit(fmt.Sprintf("at most %d outbound requests are allowed per invocation", c.Limits.Total))
	}
	return nil
}

// begin starts an outbound request and leaves its handle in c.sent.
func (c *Call) begin(ctx context.Context, cancel context.CancelFunc, r *http.Request, body *io.PipeWriter) *exchange {
	if c.exchanges == nil {
		c.exchanges = map[uint32]*exchange{}
	}
	c.sent++
	x := start(ctx, cancel, c.sender, r, body)
	c.exchanges[c.sent] = x
	return x
}

// errStarting is an error and not a trap, so that top-level code can fall back to a default.
var errStarting = errors.New("a function cannot send requests while it starts: move the call from top-level code into the handler")

// Sent is an outbound request started by Send.
type Sent struct {
	Done   <-chan struct{}                // closed when there is a response, or an error
	Result func() (*http.Response, error) // valid after Done is closed
	Close  func()                         // cancels the request and waits for its goroutine
}

// Send lets other ABIs send a request under this package's limits and rules. Closing the request body must unblock its
// Read method. Use Code to classify errors from both Send and Sent.Result.
func (c *Call) Send(ctx context.Context, r *http.Request) (*Sent, error) {
	if c.Phase == abi.Starting {
		return nil, errStarting
	}
	if err := c.maySend(); err != nil {
		if err == (notAllowed{}) {
			err = notAllowed{r.URL.Scheme + "://" + r.URL.Host}
		}
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	x := c.begin(ctx, cancel, r, nil)
	handle := c.sent
	return &Sent{Done: x.done, Result: func() (*http.Response, error) { return x.resp, x.err }, Close: func() {
		if c.exchanges[handle] != nil {
			c.end(handle)
		}
	}}, nil
}

// notAllowed is the error for a function whose manifest allows no outbound origins.
type notAllowed struct{ origin string }

func (n notAllowed) Error() string {
	text := "outbound is not allowed: list the origin under outbound in perigee.toml"
	if n.origin != "" {
		text += fmt.Sprintf(": outbound = [%q]", n.origin)
	}
	return text
}
func (notAllowed) Denied() bool { return true }

// errLimit reports that one of the Limits was exceeded.
type errLimit string

func (e errLimit) Error() string { return "outbound limit: " + string(e) }
func (errLimit) Limited() bool   { return true }

// code saves an error's message for the guest and returns its error code.
func (c *Call) code(err error) int32 {
	c.last = err.Error()
	return Code(err)
}

// Code returns the guest-visible code of an error: Denied, Limited, TimedOut or Failed.
func Code(err error) int32 {
	var d interface{ Denied() bool }
	var l interface{ Limited() bool }
	var t interface{ Timeout() bool }
	switch {
	case errors.As(err, &d) && d.Denied():
		return Denied
	case errors.As(err, &l) && l.Limited():
		return Limited
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &t) && t.Timeout():
		return TimedOut
	}
	return Failed
}

// Count adds n to the body bytes transferred and fails if they exceed Limits.Bytes.
func (c *Call) Count(n int) error {
	if c.bytes += int64(n); c.bytes > c.Limits.Bytes {
		return errLimit(fmt.Sprintf("more than %d bytes in one request", c.Limits.Bytes))
	}
	return nil
}

// exchange is one outbound request and its response.
type exchange struct {
	cancel context.CancelFunc
	stop   func() bool    // unregisters the callback that closes the body on cancellation
	input  io.Closer      // the request body that the transport reads, or nil
	body   *io.PipeWriter // write end of the request body; nil if absent or finished
	done   chan struct{}  // closed when the goroutine has ended; resp and err are set then

	resp  *http.Response
	err   error
	head  string // formatted status line and headers, set on first use
	ended bool   // the response body was read to EOF
}

// start sends a request in a goroutine.
func start(ctx context.Context, cancel context.CancelFunc, s Sender, r *http.Request, body *io.PipeWriter) *exchange {
	x := &exchange{cancel: cancel, input: r.Body, body: body, done: make(chan struct{}), stop: func() bool { return true }}
	r = r.WithContext(ctx)
	switch {
	case body != nil:
		x.stop = context.AfterFunc(ctx, func() { body.CloseWithError(context.Cause(ctx)) })
	case r.Body != nil:
		x.stop = context.AfterFunc(ctx, func() { r.Body.Close() })
	}
	go func() {
		defer close(x.done)
		x.resp, x.err = s.RoundTrip(r)
		if x.err != nil && r.Body != nil {
			r.Body.Close() // unblocks a pending write
		}
	}()
	return x
}

// close ends the exchange and waits for its goroutine.
func (x *exchange) close() {
	x.stop()
	x.cancel()
	if x.body != nil {
		x.body.CloseWithError(context.Canceled)
	} else if x.input != nil {
		x.input.Close()
	}
	<-x.done
	if x.resp != nil {
		x.resp.Body.Close()
	}
}
