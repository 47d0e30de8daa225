package outbound

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"

	"github.com/perigee-edge/perigee/runtime/abi"
)

// Module is the name of the import module.
const Module = "perigee_http"

// The flags of send.
const (
	flagHasBody     = 1 << iota // a request body follows
	flagNonblocking             // the handle is a descriptor for poll_oneoff, and no call waits
	flagKeepHost                // the host header is sent instead of the URL's host
)

// hostFunction is a function that the guest can import. It receives its arguments on the stack and overwrites the first
// with its result.
type hostFunction struct {
	name, sig string // signature: "iiiI:i" is (i32, i32, i32, i64) -> i32
	run       func(c *Call, ctx context.Context, mod api.Module, stack []uint64)
}

// Import implements abi.HostFunction.
func (f hostFunction) Import() (name, signature string, call api.GoModuleFunc) {
	return f.name, f.sig, func(ctx context.Context, mod api.Module, stack []uint64) {
		c := ctx.Value(callContextKey{}).(*Call)
		if ctx.Err() != nil { // the request was canceled or has timed out
			c.Fail(context.Cause(ctx))
		}
		f.run(c, ctx, mod, stack)
	}
}

var hostFunctions = []hostFunction{
	{"send", "iiiI:i", (*Call).hostSend},
	{"write", "iii:i", (*Call).hostWrite},
	{"finish", "i:i", (*Call).hostFinishBody},
	{"head", "iii:i", (*Call).hostResponseHead},
	{"read", "iii:i", (*Call).hostRead},
	{"trailers", "iii:i", (*Call).hostTrailers},
	{"close", "i:", (*Call).hostClose},
	{"error", "ii:i", (*Call).hostLastError},
	{"deadline", ":I", (*Call).hostDeadline},
}

// Signatures returns the functions that a guest may import from Module, each with its signature written
// as "iiiI:i" for (i32, i32, i32, i64) -> i32.
func Signatures() map[string]string { return abi.Signatures(hostFunctions) }

// Instantiate registers the host module, which all guests in r share.
func Instantiate(ctx context.Context, r wazero.Runtime) error {
	return abi.InstantiateHostModule(ctx, r, Module, hostFunctions)
}

func (c *Call) hostSend(ctx context.Context, mod api.Module, s []uint64) {
	text := c.ReadString(mod, uint32(s[0]), uint32(s[1]))
	flags, timeout := uint32(s[2]), int64(s[3])
	handle, code := c.openRequest(ctx, text, flags, timeout)
	s[0] = uint64(handle)
	if code != 0 {
		s[0] = api.EncodeI32(code)
	}
}

// openRequest starts an outbound request. It returns the request's handle, or an error code for the guest.
func (c *Call) openRequest(ctx context.Context, text string, flags uint32, timeout int64) (handle uint32, code int32) {
	if err := c.checkCanSend(); err != nil {
		return 0, c.recordError(err)
	}
	r, length, err := parseRequestHead(text, c.Exchange.Limits.Headers)
	if err != nil {
		c.recordError(err)
		return 0, Malformed
	}
	if err := c.countRequest(r); err != nil {
		return 0, c.recordError(err)
	}
	if flags&flagKeepHost == 0 {
		r.Host = ""
	}
	var pw *io.PipeWriter
	if flags&flagHasBody != 0 && length != 0 {
		r.Body, pw = io.Pipe()
		r.ContentLength = length
	}
	cancel := context.CancelFunc(nil)
	if timeout > 0 {
		ctx, cancel = context.WithTimeout(ctx, time.Duration(timeout))
	} else {
		ctx, cancel = context.WithCancel(ctx)
	}
	if x := c.addExchange(ctx, cancel, r, pw, nil); flags&flagNonblocking != 0 && c.Wake != nil {
		return c.makeNonblocking(x), 0
	}
	return c.lastHandle, 0
}

// exchangeByHandle looks up a handle and traps if it is not open.
func (c *Call) exchangeByHandle(operation string, handle uint64) *exchange {
	x := c.exchanges[uint32(handle)]
	if x == nil {
		c.Trap("%s called with handle %d, which is not open", operation, uint32(handle))
	}
	return x
}

// abortIfCanceled aborts the guest if its request was canceled or has timed out.
func (c *Call) abortIfCanceled(ctx context.Context) {
	if ctx.Err() != nil {
		c.Fail(context.Cause(ctx))
	}
}

func (c *Call) hostWrite(ctx context.Context, mod api.Module, s []uint64) {
	x, p := c.exchangeByHandle("write", s[0]), c.Read(mod, uint32(s[1]), uint32(s[2]))
	if x.streams != nil {
		s[0] = api.EncodeI32(c.writeNonblocking(x.streams, p))
		return
	}
	if x.bodyWriter == nil {
		s[0] = api.EncodeI32(c.recordError(errNoBodyToWrite))
		return
	}
	err := c.Count(len(p))
	if err == nil {
		c.Await(func() { _, err = x.bodyWriter.Write(p) })
		c.abortIfCanceled(ctx)
	}
	s[0] = uint64(len(p))
	if err != nil {
		s[0] = api.EncodeI32(c.recordError(fmt.Errorf("send the request's body: %w", err)))
	}
}

func (c *Call) hostFinishBody(_ context.Context, _ api.Module, s []uint64) {
	x := c.exchangeByHandle("finish", s[0])
	s[0] = 0
	if x.streams != nil {
		x.streams.finishBody()
	} else if x.bodyWriter != nil {
		x.bodyWriter.Close()
		x.bodyWriter = nil
	}
}

func (c *Call) hostResponseHead(ctx context.Context, mod api.Module, s []uint64) {
	x := c.exchangeByHandle("head", s[0])
	if a := c.Answer; a != nil && a.Waits() { // flush to the client before blocking
		c.Must(a.Flush())
	}
	if x.streams == nil {
		c.Await(func() { <-x.done }) // canceling ctx also cancels the exchange, which closes done
	} else if !x.isDone() {
		s[0] = api.EncodeI32(wouldBlock)
		return
	}
	c.abortIfCanceled(ctx)
	if x.err != nil {
		s[0] = api.EncodeI32(c.recordError(x.err))
		return
	}
	if x.formattedResponseHead == "" {
		x.formattedResponseHead = formatResponseHead(x.resp)
	}
	s[0] = c.writeStringIfFits(mod, s[1], s[2], x.formattedResponseHead)
}

func (c *Call) hostRead(ctx context.Context, mod api.Module, s []uint64) {
	x, limit := c.exchangeByHandle("read", s[0]), uint32(s[2])
	if limit == 0 {
		c.Trap("read was called with a limit of 0 bytes")
	}
	buf := c.Room(mod, uint32(s[1]), min(limit, math.MaxInt32))
	n, err := 0, error(nil)
	if x.streams == nil {
		c.Await(func() { n, err = x.read(buf[:min(len(buf), abi.MaxAwaitedRead)]) })
	} else if n, err = x.streams.read(buf); n == 0 && err == nil {
		s[0] = api.EncodeI32(wouldBlock)
		return
	}
	c.abortIfCanceled(ctx)
	c.Pay(n)
	if n > 0 {
		err = nil // the next read returns the error again
	}
	if err == nil {
		err = c.Count(n)
	}
	switch {
	case errors.Is(err, io.EOF):
		x.sawEOF = true
		s[0] = 0
	case err != nil:
		s[0] = api.EncodeI32(c.recordError(err))
	default:
		s[0] = uint64(n)
	}
}

func (c *Call) hostTrailers(_ context.Context, mod api.Module, s []uint64) {
	x := c.exchangeByHandle("trailers", s[0])
	if !x.sawEOF {
		c.Trap("the trailers were requested before the response body was read to its end")
	}
	var b strings.Builder
	formatHeaders(&b, x.resp.Trailer)
	s[0] = c.writeStringIfFits(mod, s[1], s[2], b.String())
}

func (c *Call) hostClose(_ context.Context, _ api.Module, s []uint64) {
	c.exchangeByHandle("close", s[0])
	c.Await(func() { c.closeExchange(uint32(s[0])) })
}

func (c *Call) hostLastError(_ context.Context, mod api.Module, s []uint64) {
	s[0] = c.writeStringIfFits(mod, s[0], s[1], c.lastError)
}

func (c *Call) hostDeadline(ctx context.Context, _ api.Module, s []uint64) {
	left := int64(-1)
	if end, ok := ctx.Deadline(); ok {
		left = max(int64(time.Until(end)), 0)
	}
	s[0] = uint64(left)
}

// writeStringIfFits writes b at ptr if it is not longer than limit, and returns its length either way.
func (c *Call) writeStringIfFits(mod api.Module, ptr, limit uint64, b string) uint64 {
	if len(b) <= int(uint32(limit)) {
		c.Write(mod, uint32(ptr), []byte(b))
	}
	return uint64(len(b))
}
