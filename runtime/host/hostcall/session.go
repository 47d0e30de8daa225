// Package hostcall implements the services that the host provides to language engines: cryptography, compression and
// TCP with TLS. It is independent of the guest's language and of WebAssembly. An engine sends a request frame to
// Session.Call and receives a reply frame.
//
// A request is a sequence of values: the name of an operation, then its arguments. A reply is one value. Each value
// starts with a little-endian uint32 that holds the payload length times 8 plus a tag (see frame.go). Deployed programs
// contain their side of this protocol, so operations and their arguments may be added but never changed.
//
// Operations run outside the sandbox. Each one therefore limits its input, reserves memory before it allocates, and
// charges fuel in small steps, which also enforces the deadline.
//
// A guest is snapshotted after it starts, and the snapshot holds no host state. Keys and the state of hashes and ciphers
// are therefore byte strings that the guest keeps. Only sockets, DNS queries and compression streams have handles,
// which are valid for one Session.
//
// A Session belongs to the goroutine that runs its guest.
package hostcall

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi/tcp"
)

// Host connects a Session to the request that it serves.
type Host struct {
	Context     context.Context // canceled when the request finishes
	MemoryLimit int64           // the guest's memory limit in bytes

	// Charge deducts fuel. It panics to unwind the guest when the fuel or the time is used up.
	Charge func(fuel int)
	// ReserveMemory counts bytes against the guest's memory limit until the request ends, and reports whether they fit.
	ReserveMemory func(bytes int64) bool
	// Random is called when an operation returns a random result, which a snapshot would repeat.
	Random func()
	// Await runs a function that blocks, and lets other guests compute meanwhile.
	Await func(wait func())
	// Connect starts to connect to "host:port" under the outbound policy. If it is nil, connections are refused.
	Connect func(address string) *tcp.Socket
	// Resolve answers DNS queries under the outbound policy. If it is nil, queries are refused.
	Resolve tcp.Resolver

	// OnOpen learns whether the limit on open resources refuses another. Only a resident instance has it.
	OnOpen func(full bool)
	// ExtraOpen raises that limit, for an instance that serves many requests at once.
	ExtraOpen int
	// Warn writes to the function's log. It is required with OnOpen.
	Warn func(text string)
}

// Ops is a table of operations by name. An operation returns nil, a bool, an int, a float64, a string, a []byte, an
// Event, or any other value, which the guest receives as JSON.
type Ops map[string]func(c *Call) (any, error)

// Event is a condition that a guest can wait for. It returns nil once the condition holds, and otherwise a channel
// that signals when to check again.
type Event func() (wake <-chan struct{})

// Session holds the state of the host services for one request.
type Session struct {
	host          Host
	opTables      []Ops
	resources     map[int]resource
	codecUsedAt   map[int]time.Time // by handle; see closeAbandonedCodecs
	pendingEvent  Event
	afterReply    func() // see Call.AfterReply
	dnsQueryCount int    // DNS queries so far
	reservedBytes int64  // bytes that are reserved now
	grantedBytes  int64  // bytes that Host.ReserveMemory has granted
}

// resource is host state that the guest refers to by a handle.
type resource interface{ close(s *Session) }

const (
	// baseCallFuel is the base cost of a call. One unit of fuel corresponds to about a nanosecond.
	baseCallFuel = 500
	// bytesPerFuel is how many bytes of a request or reply are copied for one unit of fuel. It matches the cost of
	// memory.copy in the guest.
	bytesPerFuel = 8
	// unmeteredMemoryBytes is the amount of memory that a session may use before it counts against the guest's limit.
	// Counted memory is returned through a forced garbage collection, which would be too expensive for every small
	// call.
	unmeteredMemoryBytes = 2 << 20
	// maxOpenResources limits the sockets and compression streams that are open at once.
	maxOpenResources = 256
)

// NewSession returns a session that offers the operations of the given tables.
func NewSession(host Host, tables ...Ops) *Session { return &Session{host: host, opTables: tables} }

// Resume connects a session to the next request of an instance that is not reset. Open resources and reserved memory
// carry over, so Host.ReserveMemory must reserve for the life of the instance.
func (s *Session) Resume(host Host) { s.host, s.pendingEvent, s.dnsQueryCount = host, nil, 0 }

// Renew resets the limits that apply per request, for a guest that handles many events in one call.
func (s *Session) Renew() { s.dnsQueryCount = 0 }

// Crowded reports whether so many resources are open that another request might reach the limit.
func (s *Session) Crowded() bool { return len(s.resources) > maxOpenResources/2 }

// Call runs the operation in a request frame and returns the reply frame. Invalid requests get an error reply.
func (s *Session) Call(request []byte) []byte {
	s.EndReply()
	s.host.Charge(baseCallFuel + len(request)/bytesPerFuel)
	c := &Call{session: s}
	defer func() { s.Release(c.reservedBytes) }()
	result, err := c.dispatch(request)
	if err != nil {
		return ErrorReply(err)
	}
	if event, ok := result.(Event); ok {
		s.pendingEvent, result = event, nil
	}
	reply, err := appendValue(nil, result)
	if err != nil {
		return ErrorReply(err)
	}
	s.host.Charge(len(reply) / bytesPerFuel)
	return reply
}

// EndReply notes that the guest has read or abandoned the latest reply.
func (s *Session) EndReply() {
	if done := s.afterReply; done != nil {
		s.afterReply = nil
		done()
	}
}

// TakeEvent returns and clears the Event that an operation returned last, or nil. The caller connects it to the
// engine's event loop.
func (s *Session) TakeEvent() Event {
	event := s.pendingEvent
	s.pendingEvent = nil
	return event
}

// Reserve counts host memory against the guest's limit until Release. Released memory can be reserved again, but the
// peak stays counted until the request ends.
func (s *Session) Reserve(bytes int64) error {
	if more := s.reservedBytes + bytes - unmeteredMemoryBytes - s.grantedBytes; more > 0 {
		if !s.host.ReserveMemory(more) {
			return Errorf(CodeMemory, "the operation needs %d KiB more memory than is available: use smaller inputs or raise limits.memory, unless the node is short of memory", (more+1023)>>10)
		}
		s.grantedBytes += more
	}
	s.reservedBytes += bytes
	return nil
}

// Release returns memory that was reserved with Reserve.
func (s *Session) Release(bytes int64) { s.reservedBytes -= bytes }

// Close releases all resources.
func (s *Session) Close() {
	s.EndReply()
	for _, r := range s.resources {
		r.close(s)
	}
	s.resources, s.codecUsedAt = nil, nil
}

// lastHandle makes handles unique across sessions, so that a handle kept from a snapshot or an earlier request never
// refers to another resource.
var lastHandle atomic.Int64

func (s *Session) maxOpen() int { return maxOpenResources + s.host.ExtraOpen }

// addResource registers a resource and returns its handle. It closes the resource if too many are open.
func (s *Session) addResource(r resource) (int, error) {
	if s.host.OnOpen != nil {
		s.host.OnOpen(len(s.resources) == s.maxOpen())
	}
	if len(s.resources) >= s.maxOpen() {
		r.close(s)
		return 0, Errorf("EMFILE", "%d sockets and compression streams are open in this request: close some", s.maxOpen())
	}
	if s.resources == nil {
		s.resources = map[int]resource{}
	}
	handle := int(lastHandle.Add(1))
	s.resources[handle] = r
	s.markUsed(handle)
	return handle, nil
}

// resourceFromHandleArg returns the resource whose handle is the first argument.
func resourceFromHandleArg[T resource](c *Call) T {
	r, ok := c.session.resources[c.Int(0)].(T)
	if !ok {
		c.abortWithError("EBADF", "the stream is closed or belongs to another request: open sockets and compression streams in the request that uses them")
	}
	c.session.markUsed(c.Int(0))
	return r
}

// closeResource implements close(handle). Closing twice is allowed.
func closeResource(c *Call) (any, error) {
	c.session.closeHandle(c.Int(0))
	return nil, nil
}

func (s *Session) closeHandle(handle int) {
	if r, ok := s.resources[handle]; ok {
		delete(s.resources, handle)
		delete(s.codecUsedAt, handle)
		r.close(s)
	}
}
