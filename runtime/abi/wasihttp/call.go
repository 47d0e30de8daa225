package wasihttp

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/sys"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/abi/tcp"
	"github.com/perigee-edge/perigee/runtime/abi/tempdir"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/host/sqlfile"
	"github.com/perigee-edge/perigee/runtime/wasm/component"
)

// Config describes a component's WASI environment for one request.
type Config struct {
	DiscardedPreload string // Startup.DiscardedPreload of the previous start

	WarmPaths   []string          // warm-up paths for a program that has none of its own
	StaticFiles http.RoundTripper // serves StaticFilesHost to a warm-up request; may be nil

	Env      map[string]string                // environment variables, also exposed through wasi:config
	Input    string                           // standard input
	Files    fs.FS                            // read-only at "/"; nil means no file system
	Temp     func(bytes int64) bool           // reserves memory for files in /tmp, if available; nil disables /tmp
	Outbound *outbound.Call                   // sends outbound HTTP requests
	Connect  func(address string) *tcp.Socket // starts connecting to "host:port"; nil disables sockets
	Function func(name string) api.Function   // looks up a guest export
	Handles  Handles                          // resources that were open when the guest's memory was snapshotted

	Resolve     tcp.Resolver // answers the DNS queries of an engine; nil refuses them
	MemoryLimit int64        // the guest's memory limit in bytes
	Lingers     bool         // the guest may keep running after its client disconnects
	Standalone  bool         // the guest is not a program in one of Perigee's engines
	SkipWarmUp  bool         // tells a JavaScript program not to serve its warm-up request
	Shared      bool         // the instance of a program serves further requests without a reset; see Call.Resume
	UTF8Headers bool         // the program has reported Startup.UTF8Headers
	Primed      bool         // Call.Prime has run in the guest's memory snapshot
	Command     []string     // the one-off command that a program runs instead of serving requests; nil = none

	Databases *sqlfile.Databases // the replicated databases that a program opens as files; nil means none
	Stores    StoreNames         // the stores that a component opens by label

	Mailbox func() *mailbox.Mailbox // returns the mailbox of a program, or nil while it starts
	Object  *mailbox.Object         // set for the instance of a Durable Object
	Single  bool                    // one resident instance of the program serves all requests
	Server  bool                    // the isolation is "server", so the resident instance behaves like a process
	OnOpen  func(full bool)         // see hostcall.Host; nil unless the instance is resident

	ExtraOpen    int    // see hostcall.Host
	OnLostTimers func() // a request of a program ends before its timers are due; may be nil

	StartFiles *StartFiles // the files that a program created or opened while it started; nil means none
	Modified   time.Time   // the modification time of files that have none

	OnClockRead     func()      // called when the guest reads the monotonic clock; may be nil
	IsCollectionDue func() bool // reports whether garbage may be filling the memory; may be nil
}

// Handles is a resource table. Handle n is at index n-1.
type Handles []any

// Call holds the WASI state of one request. It must be used from the goroutine that runs the guest.
type Call struct {
	*abi.Exchange
	config        Config
	handles       Handles
	freeHandles   []uint32 // handles available for reuse
	bodyReaders   []*asyncBodyReader
	cachedTempDir *tempdir.Dir  // the writable /tmp directory; see Call.tempDir
	databaseFiles *sqlfile.FS   // nil until the first use; see Call.databases
	responseSet   bool          // the guest has set its response
	hostNames     hostNames     // the names that the guest has resolved
	responseBody  *outgoingBody // the response body, or nil
	handlerError  error         // the error code that the guest set instead of a response
	bodyError     error         // why the response body of a standalone component has failed
	sawDisconnect bool          // a wait has ended after the client had left

	hostCalls          *hostCallState // nil until the first host call
	tempDirInitialized bool           // cachedTempDir has been set

	jsClientExchange jsClientExchange
	startup          Startup
	usedRandom       bool // the guest read random bytes in the current startup phase
	inTopLevel       bool // the current startup phase is the program's top-level code
	afterWarmUp      bool // a warm-up request has begun, so the program's later startup work may be a part of it
	clockReads       int  // reads of the monotonic clock
	pollsOneSource   bool // see PollsOneSource
	reuse            reuseState

	upload      clientUpload
	sendQueue   sendQueue
	task        task
	wasi3Layout bool // the current host function was written for WASI 0.2, but called through 0.3; see inherit

	// Arguments of the current host function call.
	ctx context.Context
	mod api.Module
}

// maxHandles limits the open resources per request. Real guests have been observed to use about 40.
const maxHandles = 10_000

// NewCall returns the WASI state for one request.
func NewCall(x *abi.Exchange, c Config) *Call {
	call := &Call{Exchange: x, config: c, handles: slices.Clone(c.Handles)}
	if c.Standalone && c.Outbound != nil {
		// A storage call blocks the guest, which then cannot free a place. Such calls get places beside those of the sendQueue.
		c.Outbound.Limits.Open = maxOpenRequests + batchConcurrency
	}
	if c.StartFiles != nil {
		c.StartFiles.restore(call)
	}
	return call
}

type callContextKey struct{}

// Context returns a context that carries c to the host functions.
func (c *Call) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, callContextKey{}, c)
}

// Handles returns the resources of an initialized guest, to be saved with its memory snapshot. It fails unless all are
// stateless, such as standard streams and read-only files.
func (c *Call) Handles() (Handles, error) {
	if c.cachedTempDir.Used() {
		return nil, errors.New("guest created files in /tmp during startup")
	}
	if c.databaseFiles.Locked() {
		return nil, errors.New("a database transaction was left open during startup: close its blobs and cursors in top-level code")
	}

	handles := slices.Clone(c.handles)
	for i, r := range handles {
		switch r.(type) {
		case nil, stdio, stdioPollable, *descriptor, networkCapability, finishedRequest:
		case *incomingRequest:
			handles[i] = finishedRequest{}
		default:
			return nil, fmt.Errorf("guest left a resource open during startup (%T, handle %d)", r, i+1)
		}
	}
	return handles, nil
}

// finishedRequest replaces a warm-up request that the guest has not dropped. Dropping it is all that remains possible.
type finishedRequest struct{}

// Serve calls the guest's handler. If it returns nil, the caller completes the response with Answer.Finish.
func (c *Call) Serve(ctx context.Context) error {
	c.Phase = abi.Requesting
	if !c.routeSpinRequest() {
		return c.Answer.SetStatus(http.StatusNotFound)
	}

	err := c.callHandler(ctx)
	if err == nil && c.config.Primed && !c.responseSet { // Only an engine that is not primed sends this response itself.
		c.responseSet, c.responseBody = true, &outgoingBody{wroteBytes: true}
		err = c.Answer.SetStatus(http.StatusInternalServerError)
	}

	var exit *sys.ExitError
	exitedCleanly := errors.As(err, &exit) && exit.ExitCode() == 0
	if exitedCleanly && c.responseSet && c.responseBody.isComplete() {
		err = nil // a clean exit after a complete response is a success
	}

	switch {
	case err != nil:
		_ = c.releaseClientAfterFailure() // the handler's own error says more
		return err
	case c.handlerError != nil:
		return &abi.GuestError{Kind: abi.ReturnedError, Detail: c.handlerError.Error()}
	case c.bodyError != nil:
		return c.bodyError
	case !c.responseSet:
		return &abi.GuestError{Kind: abi.NoResponse, Detail: "the handler returned without calling response-outparam.set"}
	case !c.responseBody.isComplete() && strings.Contains(c.Exception(), abi.StalledEventLoop):
		return &abi.GuestError{Kind: abi.NoResponse, Detail: "the handler waits for a promise that can never be settled"}
	case !c.responseBody.isComplete():
		return &abi.GuestError{Kind: abi.BadResponse, Detail: "the handler returned without finishing the response body (outgoing-body.finish)"}
	}
	return nil
}

// callHandler passes the request to the guest.
func (c *Call) callHandler(ctx context.Context) error {
	c.upload = clientUpload{}
	if handler := c.config.Function(component.AsyncTaskExport); handler != nil {
		return c.runAsyncTask(ctx, handler)
	}
	if handler := c.config.Function(component.SyncTaskExport); handler != nil {
		return c.runSyncTask(ctx, handler)
	}

	request, out := c.addResource(&incomingRequest{}), c.addResource(responseOutparam{})
	_, err := c.config.Function(component.HandleExport).Call(ctx, request, out)
	if post := c.config.Function(component.PostHandleExport); err == nil && post != nil {
		_, err = post.Call(ctx)
	}
	return err
}

// Reading reports whether a read of the request body is waiting for the client.
func (c *Call) Reading() bool {
	return slices.ContainsFunc(c.bodyReaders, func(s *asyncBodyReader) bool { return s.isClientBody && s.readInProgress() })
}

// Close closes files and waits for pending reads. The caller must interrupt those reads first.
func (c *Call) Close() {
	c.databaseFiles.EndRequest()
	if c.hostCalls != nil {
		c.hostCalls.session.Close()
	}
	for _, r := range c.handles {
		if f, ok := r.(*fileInputStream); ok {
			f.drop(c)
		}
	}
	for f := range c.task.openFiles {
		f.drop(c)
	}
	for _, s := range c.bodyReaders {
		if s.readDone != nil {
			<-s.readDone
		}
	}
}

// addResource adds a resource to the table and returns its handle.
func (c *Call) addResource(r any) uint64 {
	if n := len(c.freeHandles); n > 0 {
		h := c.freeHandles[n-1]
		c.freeHandles = c.freeHandles[:n-1]
		c.handles[h-1] = r
		return uint64(h)
	}
	if len(c.handles) == maxHandles {
		c.Trap("exceeded the limit of %d open resources", maxHandles)
	}
	c.handles = append(c.handles, r)
	return uint64(len(c.handles))
}

// getResource returns the resource of a handle.
func getResource[T any](c *Call, handle uint64) T {
	var r any
	if handle-1 < uint64(len(c.handles)) {
		r = c.handles[handle-1]
	}
	t, ok := r.(T)
	if !ok {
		c.Trap("handle %d has type %T, expected %v", handle, r, reflect.TypeFor[T]())
	}
	return t
}

// takeResource is like getResource, but takes ownership of the resource and frees its handle.
func takeResource[T any](c *Call, handle uint64) T {
	t := getResource[T](c, handle)
	c.handles[handle-1] = nil
	c.freeHandles = append(c.freeHandles, uint32(handle))
	return t
}

// dropper is implemented by resources that need cleanup when the guest drops them.
type dropper interface{ drop(c *Call) }

func dropResource(c *Call, p []uint64) {
	if w, ok := getResource[any](c, p[0]).(*waitable); ok { // It would stay in its set, where no limit counts it.
		c.Trap("handle %d is a %v, expected a resource", p[0], w.kind)
	}
	if r, ok := takeResource[any](c, p[0]).(dropper); ok {
		r.drop(c)
	}
}
