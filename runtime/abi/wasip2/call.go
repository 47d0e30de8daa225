package wasip2

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/sys"

	"github.com/perigee-edge/perigee/internal/component"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/abi/socket"
	"github.com/perigee-edge/perigee/runtime/abi/tempdir"
)

// Config is what a guest sees besides its request.
type Config struct {
	Env      map[string]string                   // its environment, and what wasi:config has
	Input    string                              // its standard input
	Files    fs.FS                               // read-only at "/"; nil = none
	Temp     func(bytes int64) bool              // takes memory for files in /tmp, and reports whether there is so much; nil = there is no /tmp
	Outbound *outbound.Call                      // sends its requests
	Connect  func(address string) *socket.Socket // begins to connect to "host:port"; nil = nowhere
	Function func(name string) api.Function      // finds what the guest exports
	Handles  Handles                             // what the guest got before it became an image

	Resolve     socket.Resolver // answers the DNS queries of an engine; nil refuses them
	MemoryLimit int64           // of the guest, in bytes
	Lingers     bool            // the guest may outlive its client
	SkipWarmUp  bool            // tells a JavaScript program not to serve its warm-up request

	StartFiles *StartFiles // the files that a program created or opened while it started; nil means none
	Modified   time.Time   // the modification time of files that have none
}

// Handles are resources by handle, in the order of their numbers from 1.
type Handles []any

// Call is one request and the state that the ABI keeps for it. It belongs to the goroutine that runs the guest.
type Call struct {
	*abi.Exchange
	config  Config
	handles Handles
	free    []uint32 // of handles
	bodies  []*source
	temp    *tempdir.Dir  // /tmp; see tmp
	set     bool          // the guest has said what it answers
	names   []string      // hosts that the guest has looked up; see names
	reply   *outgoingBody // of that; nil = it has no body
	refusal error         // it said this instead

	hostCalls *hostCalls // nil until the first host call
	tempKnown bool       // temp has been initialized

	engine     engineExchange
	startup    Startup
	drewRandom bool // in the current phase of startup

	// Of the host function that runs.
	ctx context.Context
	mod api.Module
}

// maxHandles bounds the resources of a request. Seen: 40.
const maxHandles = 10_000

// NewCall returns the state of a request.
func NewCall(x *abi.Exchange, c Config) *Call {
	call := &Call{Exchange: x, config: c, handles: slices.Clone(c.Handles)}
	if c.StartFiles != nil {
		c.StartFiles.restore(call)
	}
	return call
}

type key struct{}

// Context returns a context by which the host functions find the call.
func (c *Call) Context(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, c) }

// Handles returns the resources of a guest that has started, if other requests can continue with them: standard
// streams, files, what has no state.
func (c *Call) Handles() (Handles, error) {
	if c.temp.Used() {
		return nil, errors.New("it has files in /tmp from its start")
	}
	for i, r := range c.handles {
		switch r.(type) {
		case nil, stdio, *descriptor, network:
		default:
			return nil, fmt.Errorf("it holds a resource from its start (%T with the handle %d)", r, i+1)
		}
	}
	return slices.Clone(c.handles), nil
}

// Serve lets the guest answer. The answer is complete, but for Finish, when it returns nil.
func (c *Call) Serve(ctx context.Context) error {
	c.Phase = abi.Requesting
	request, out := c.put(&incomingRequest{}), c.put(outparam{})
	_, err := c.config.Function(component.Handle).Call(ctx, request, out)
	if post := c.config.Function(component.PostHandle); err == nil && post != nil {
		_, err = post.Call(ctx)
	}
	var exit *sys.ExitError
	if errors.As(err, &exit) && exit.ExitCode() == 0 && c.set && c.reply.complete() {
		err = nil // it had nothing more to do
	}
	switch {
	case err != nil:
		return err
	case c.refusal != nil:
		return &abi.GuestError{Kind: abi.BadResponse, Detail: "it answered with an error instead of a response: " + c.refusal.Error()}
	case !c.set:
		return &abi.GuestError{Kind: abi.NoResponse, Detail: "it returned and had not called response-outparam.set"}
	case !c.reply.complete() && strings.Contains(c.Exception(), abi.StalledEventLoop):
		return &abi.GuestError{Kind: abi.NoResponse, Detail: "its handler waits for a promise that can never be settled"}
	case !c.reply.complete():
		return &abi.GuestError{Kind: abi.BadResponse, Detail: "it returned and had not finished the body of its response (outgoing-body.finish)"}
	}
	return nil
}

// Reading reports whether the request's body is being read, for which the client may take its time.
func (c *Call) Reading() bool {
	return slices.ContainsFunc(c.bodies, func(s *source) bool { return s.client && s.waits() })
}

// Close closes files, and waits for what still reads. What it reads from has to be ended before.
func (c *Call) Close() {
	if c.hostCalls != nil {
		c.hostCalls.session.Close()
	}
	for _, r := range c.handles {
		if f, ok := r.(*file); ok {
			f.drop(c)
		}
	}
	for _, s := range c.bodies {
		if s.pending != nil {
			<-s.pending
		}
	}
}

// put returns the handle of a new resource.
func (c *Call) put(r any) uint64 {
	if n := len(c.free); n > 0 {
		h := c.free[n-1]
		c.free = c.free[:n-1]
		c.handles[h-1] = r
		return uint64(h)
	}
	if len(c.handles) == maxHandles {
		c.Trap("it holds %d resources of the host and asks for more", maxHandles)
	}
	c.handles = append(c.handles, r)
	return uint64(len(c.handles))
}

// get returns the resource of a handle.
func get[T any](c *Call, handle uint64) T {
	var r any
	if handle-1 < uint64(len(c.handles)) {
		r = c.handles[handle-1]
	}
	t, ok := r.(T)
	if !ok {
		c.Trap("the handle %d is of a %T and is used as a %v", handle, r, reflect.TypeFor[T]())
	}
	return t
}

// take is get for a resource that the guest gives away.
func take[T any](c *Call, handle uint64) T {
	t := get[T](c, handle)
	c.handles[handle-1] = nil
	c.free = append(c.free, uint32(handle))
	return t
}

// dropped is a resource that ends something when the guest drops it.
type dropped interface{ drop(c *Call) }

func drop(c *Call, p []uint64) {
	if r, ok := take[any](c, p[0]).(dropped); ok {
		r.drop(c)
	}
}
