package outbound

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/internal/sys/panics"
	"github.com/perigee-edge/perigee/runtime/abi"
)

// Sender authorizes and sends a function's outbound requests. If an error's Denied, Limited or Timeout method returns
// true, the guest receives the matching error code. RoundTrip must return when the request's context is done.
type Sender = http.RoundTripper

// Limits restricts the outbound requests of one invocation. NewCall sets them to 16, 1,000 and 1 GiB.
type Limits struct {
	Open  int   // maximum concurrent requests
	Total int   // maximum requests in total, apart from those to stores
	Bytes int64 // total body bytes in both directions
}

func defaultLimits() Limits { return Limits{Open: 16, Total: 1000, Bytes: 1 << 30} }

// sessionsPerPlace times Limits.Open RPC sessions may be open beside the other requests, because programs rarely dispose their
// stubs. runtime/lang/js/runtime/exchange.ts has the same number.
const sessionsPerPlace = 2

// The errors that functions return to the guest.
const (
	Denied    = -1 // the destination is not allowed
	Malformed = -2 // the request line or headers are invalid
	Limited   = -3 // a request or byte limit was exceeded
	Failed    = -4 // network or server failure
	TimedOut  = -5 // a guest or host timeout expired

	wouldBlock = -6 // a nonblocking request is not ready
)

// Call tracks the outbound requests of one invocation. It must be used from the goroutine that runs the guest.
type Call struct {
	*abi.Exchange
	Limits Limits
	// Wake tells a guest that waits in poll_oneoff to check its descriptors again. If it is nil, all requests block. The
	// function that it returns is called from other goroutines.
	Wake func() func()
	// Trace, if it is not nil, is the trace of the next requests. The context of a guest that serves many clients has none.
	Trace *tracing.Parent
	// OnOpen, if it is not nil, learns whether Limits.Open refuses another request.
	OnOpen func(full bool)

	sender          Sender
	exchanges       map[uint32]*exchange
	requestCount    int // the requests that have counted towards Limits.Total since the last call of Renew
	lastHandle      uint32
	firstDescriptor uint32 // the handles of nonblocking requests count from here; 0 until there is one
	openSessions    int    // the exchanges that are RPC sessions
	bodyBytes       int64
	lastError       string // text of the last error
}

// NewCall returns a Call that sends through s. If s is nil, every request is denied with advice on how to allow it.
func NewCall(x *abi.Exchange, s Sender) *Call {
	limits := defaultLimits()
	limits.Bytes = max(limits.Bytes, x.Limits.Response) // the guest may pass a response on
	return &Call{Exchange: x, Limits: limits, sender: s}
}

type callContextKey struct{}

// Context returns a context that carries c to the host functions.
func (c *Call) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, callContextKey{}, c)
}

// Renew resets the totals that Limits restricts, for a guest that handles many events in one call.
func (c *Call) Renew() { c.requestCount, c.bodyBytes = 0, 0 }

// Active reports whether a request is open.
func (c *Call) Active() bool { return len(c.exchanges) > 0 }

// Close cancels open requests and waits for their goroutines. The Call must not be used afterwards.
func (c *Call) Close() {
	for handle := range c.exchanges {
		c.closeExchange(handle)
	}
}

func (c *Call) closeExchange(handle uint32) {
	x := c.exchanges[handle]
	delete(c.exchanges, handle)
	if x.isSession {
		c.openSessions--
	}
	x.close()
}

// checkCanSend returns an error if the guest may not send another request.
func (c *Call) checkCanSend() error {
	full := len(c.exchanges)-min(c.openSessions, sessionsPerPlace*c.Limits.Open) >= c.Limits.Open
	if c.OnOpen != nil {
		c.OnOpen(full)
	}

	switch {
	case c.Phase == abi.Starting:
		c.Trap("cannot send a request in a start function: move the call into the handler")
	case c.sender == nil:
		return notAllowedError{}
	case full:
		return limitError(fmt.Sprintf("the limit of %d open outbound requests is reached: close some before sending more", len(c.exchanges)))
	}
	return nil
}

// storeSuffixes are the host names of buckets, databases and blob stores. The number of calls to them grows with a
// function's data, so its timeout and fuel limit them instead of Limits.Total.
var storeSuffixes = []string{".state.internal", ".sql.internal", ".blob.internal", ".s3.internal"}

// countRequest counts r towards Limits.Total, or returns an error if that is reached.
func (c *Call) countRequest(r *http.Request) error {
	host := strings.ToLower(r.URL.Host)
	if slices.ContainsFunc(storeSuffixes, func(suffix string) bool { return strings.HasSuffix(host, suffix) }) {
		return nil
	}
	if c.requestCount >= c.Limits.Total {
		return limitError(fmt.Sprintf("at most %d outbound requests are allowed per invocation", c.Limits.Total))
	}
	c.requestCount++
	return nil
}

// addExchange starts an outbound request and leaves its handle in c.lastHandle.
func (c *Call) addExchange(ctx context.Context, cancel context.CancelFunc, r *http.Request, body *io.PipeWriter, received ResponseHook) *exchange {
	if c.exchanges == nil {
		c.exchanges = map[uint32]*exchange{}
	}
	isSession := reqctx.IsRPCSession(r.Header)
	if isSession {
		c.openSessions++
	}
	if c.Trace != nil {
		ctx = tracing.With(ctx, c.Trace)
	}
	x := startExchange(ctx, cancel, c.sender, r, body, received)
	x.isSession = isSession
	c.exchanges[c.nextHandle()] = x
	return x
}

// maxHandle keeps descriptors below 2^31, from where a guest would take them for error codes.
const maxHandle = 1 << 28

// nextHandle returns a number that is free both as a handle and as the offset of a descriptor.
func (c *Call) nextHandle() uint32 {
	for {
		c.lastHandle = c.lastHandle%maxHandle + 1
		if c.exchanges[c.lastHandle] == nil && c.exchanges[c.firstDescriptor+c.lastHandle] == nil {
			return c.lastHandle
		}
	}
}

// errSendDuringStartup is an error and not a trap, so that top-level code can fall back to a default.
var errSendDuringStartup = errors.New("a function cannot send requests while it starts: move the call from top-level code into the handler")

// Sent is an outbound request started by Send.
type Sent struct {
	Done   <-chan struct{}                // closed when there is a response, or an error
	Result func() (*http.Response, error) // valid after Done is closed
	Close  func()                         // cancels the request and waits for its goroutine
}

// ResponseHook runs in the goroutine of a request that has got a response. It must return when the request's context is done.
type ResponseHook func(*http.Request, *http.Response)

// Send lets other ABIs send a request under this package's limits and rules. Closing the request body must unblock its
// Read method. Use Code to classify errors from both Send and Sent.Result. The hook may be nil, and Sent.Done is closed
// after it has returned.
func (c *Call) Send(ctx context.Context, r *http.Request, received ResponseHook) (*Sent, error) {
	if c.Phase == abi.Starting {
		return nil, errSendDuringStartup
	}
	if err := c.checkCanSend(); err != nil {
		if err == (notAllowedError{}) {
			err = notAllowedError{r.URL.Scheme + "://" + r.URL.Host}
		}
		return nil, err
	}
	if err := c.countRequest(r); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	x := c.addExchange(ctx, cancel, r, nil, received)
	handle := c.lastHandle
	return &Sent{
		Done:   x.done,
		Result: func() (*http.Response, error) { return x.resp, x.err },
		Close: func() {
			if c.exchanges[handle] == x {
				c.closeExchange(handle)
			}
		},
	}, nil
}

// notAllowedError is the error for a function whose manifest allows no outbound origins.
type notAllowedError struct{ origin string }

func (n notAllowedError) Error() string {
	text := "outbound is not allowed: list the origin under outbound in perigee.toml"
	if n.origin != "" {
		text += fmt.Sprintf(": outbound = [%q]", n.origin)
	}
	return text
}
func (notAllowedError) Denied() bool { return true }

// limitError reports that one of the Limits was exceeded.
type limitError string

func (e limitError) Error() string { return "outbound limit: " + string(e) }
func (limitError) Limited() bool   { return true }

// recordError saves an error's message for the guest and returns its error code.
func (c *Call) recordError(err error) int32 {
	c.lastError = err.Error()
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
	c.bodyBytes += int64(n)
	if c.bodyBytes > c.Limits.Bytes {
		return limitError(fmt.Sprintf(`transferred more than %d body bytes in one invocation: raise max_response in node.toml above that, or set it to "0B" for no limit`, c.Limits.Bytes))
	}
	return nil
}

// exchange is one outbound request and its response.
type exchange struct {
	cancel         context.CancelFunc
	stopCancelHook func() bool    // unregisters the callback that closes the body on cancellation
	bodyReader     io.Closer      // the request body that the transport reads, or nil
	bodyWriter     *io.PipeWriter // write end of the request body; nil if absent or finished
	done           chan struct{}  // closed once the goroutine has set resp and err

	resp                  *http.Response
	err                   error
	formattedResponseHead string // formatted status line and headers, set on first use
	isSession             bool
	sawEOF                bool     // the response body was read to EOF
	streams               *streams // nil unless the request is nonblocking
}

// startExchange sends a request in a goroutine.
func startExchange(ctx context.Context, cancel context.CancelFunc, s Sender, r *http.Request, body *io.PipeWriter, received ResponseHook) *exchange {
	x := &exchange{
		cancel:         cancel,
		bodyReader:     r.Body,
		bodyWriter:     body,
		done:           make(chan struct{}),
		stopCancelHook: func() bool { return true },
	}
	r = r.WithContext(ctx)
	switch {
	case body != nil:
		x.stopCancelHook = context.AfterFunc(ctx, func() { body.CloseWithError(context.Cause(ctx)) })
	case r.Body != nil:
		x.stopCancelHook = context.AfterFunc(ctx, func() { r.Body.Close() })
	}
	go func() {
		defer close(x.done)
		x.resp, x.err = roundTrip(s, r, received)
		if x.err != nil && r.Body != nil {
			r.Body.Close() // unblocks a pending write
		}
	}()
	return x
}

func roundTrip(s Sender, r *http.Request, received ResponseHook) (resp *http.Response, err error) {
	defer panics.Recover(&err)
	resp, err = s.RoundTrip(r)
	if err == nil && received != nil {
		received(r, resp)
	}
	return resp, err
}

func (x *exchange) isDone() bool {
	select {
	case <-x.done:
		return true
	default:
		return false
	}
}

// read waits for some of the response body, or for an error.
func (x *exchange) read(buf []byte) (n int, err error) {
	defer panics.Recover(&err)
	<-x.done
	if x.err != nil {
		return 0, x.err
	}
	for n == 0 && err == nil {
		n, err = x.resp.Body.Read(buf)
	}
	return n, err
}

// close cancels the request and waits for its goroutine.
func (x *exchange) close() {
	x.stopCancelHook()
	x.cancel()
	if x.bodyWriter != nil {
		x.bodyWriter.CloseWithError(context.Canceled)
	} else if x.bodyReader != nil {
		x.bodyReader.Close()
	}
	<-x.done
	if x.resp != nil {
		x.resp.Body.Close()
	}
	if x.streams != nil {
		x.streams.stop()
	}
}
