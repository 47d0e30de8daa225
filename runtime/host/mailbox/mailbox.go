// Package mailbox passes concurrent events to one instance of a guest: requests, parts of their bodies, and the messages
// of WebSockets. The guest takes them one at a time with the host calls in ops.go, none of which blocks.
//
// Every request and every socket has a handle and at most a few waiting events, because the guest asks for each chunk
// and each message. The number of requests and sockets therefore bounds the queue.
//
// A channel (channel.go) connects a guest to a Durable Object. Its sender does not wait to be asked, and a window limits
// its waiting events instead.
//
// A Mailbox holds no state of the guest. It owns the sockets, and Attach connects it to an instance. Each request is
// written to its client by the goroutine that posted it. The package's own goroutines read one chunk of a request body,
// run a socket that the guest has opened, or wait for the permit for an object's next call (admission.go).
package mailbox

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// kind is the type of an event. Deployed programs contain these numbers.
type kind int

const (
	kindRequest  kind = iota + 1 // a new request; the data is its head
	kindText                     // a text message
	kindBytes                    // a binary message, or a part of a body or of a hijacked stream; an empty part ends a body
	kindClose                    // the last event of a handle; the data is a close code, a space and a reason
	kindOpen                     // a socket that the guest opened is connected; the data is its subprotocol
	kindWritable                 // there is room for more output
	kindError                    // a body cannot be read, or a socket cannot connect; the data is the cause
	kindStop                     // no request or accepted socket is left, so the guest finishes its work and returns
	kindCall                     // an object gets an RPC call; this kind and the next two are in the order of FrameKind
	kindFetch                    // an object gets a request
	kindAlarm                    // an object gets an alarm
	kindLast                     // the last message of a channel
	kindIdle                     // an object must answer with object.idle, and a server with mailbox.idle

	kindBits = 4
)

type event struct {
	kind      kind
	handle    int
	data      any // a string or a []byte
	requestID string
	postedAt  time.Time

	fromClient bool // it is a message or the end of an accepted socket

	// Only the frames of channels have these.
	stream *stream
	cost   int // also the memory that is reserved for the event
	final  bool
}

// Config configures a Mailbox.
type Config struct {
	Budget   websocket.Budget  // for sockets and their buffers
	Outbound http.RoundTripper // for the sockets that the guest opens; nil denies them
	Objects  Objects           // nil if the guest cannot call Durable Objects
	Messages websocket.Budget  // for the frames of channels; default Objects

	RequestID string // ID of the ordinary request, if Resident is false

	// Resident says that requests arrive through the mailbox. Otherwise it has only the sockets that the guest opens during
	// an ordinary request.
	Resident bool
	// OnPost is called when an event is posted to an empty queue, and OnIdle when the last request or accepted socket has
	// ended. They must not block, and may be nil.
	OnPost, OnIdle func()
	// Timelines has the requests that the guest has taken. It is nil unless the instance serves many clients.
	Timelines *timeline.Shared
}

// Guest connects a Mailbox to an instance.
type Guest struct {
	Wake   <-chan struct{} // signaled by Notify
	Notify func()          // called from any goroutine when an event is posted

	// The remaining functions are called from the guest's goroutine, and may be nil.
	BeginEvent func(requestID string) // the guest has taken an event
	// TraceEnded is called when RecheckTrace drops the trace. It may be nil.
	TraceEnded  func()
	Exception   func() string // returns the exception that the guest has just logged
	Calling     func() bool   // reports whether the guest has outbound requests
	BeforeWrite func()        // precedes a message to an object or a server; it may block or abort the guest

	// OnDial and OnCall learn whether the limit on open sockets or calls refuses another. They must not call the mailbox.
	OnDial, OnCall func(full bool)

	// These are set for the instance of a Durable Object. Outbound and Objects replace those of the Config.
	Object   *Object
	End      func(cause error)
	Outbound http.RoundTripper
	Objects  Objects
}

// Errors of Post.
var (
	ErrStopped  = errors.New("the instance takes no more requests")
	ErrNoMemory = errors.New("the memory for resident instances and their sockets is used up")
)

// Mailbox is the queue of events for one instance. It is safe for concurrent use.
type Mailbox struct {
	config            Config
	bytesIn, bytesOut atomic.Int64 // payload of accepted sockets
	calls             atomic.Int64 // see TakeCalls
	object            *objectState // nil unless the mailbox belongs to a Durable Object
	current           event        // the event that the guest took last; used only by the guest's goroutine
	peakClients       int          // see OutboundPlaces; used only by the guest's goroutine
	lastSent          []byte       // see keep; used only by the guest's goroutine

	trace *tracing.Parent // see Trace; used only by the guest's goroutine

	mu          sync.Mutex // guards the rest, and the marked fields of streams
	guest       Guest
	queue       []event
	activity    activity
	started     bool      // the guest has looked for an event
	missedSince time.Time // the posting of the first request that has left the queue since the guest last looked
	streams     map[int]*stream
	incoming    int // requests and accepted sockets
	channels    int
	outgoing    int // channels that the guest has opened
	firstCall   int // the handle of the first of them, which identifies the guest as a caller
	dialed      int // sockets that the guest has opened since the last event that renewed its limits
	closeCode   int // set by Stop
	closeReason string
	stopping    chan struct{} // closed by Stop
	drained     chan struct{} // closed when no request or accepted socket is left after Stop
	occupancy   occupancy
	idleAnswer  chan bool     // see AskIdle
	failure     error         // set by Close
	closed      chan struct{} // closed by Close
}

// New returns an empty mailbox.
func New(c Config) *Mailbox {
	if c.Messages == nil {
		c.Messages = c.Objects
	}
	return &Mailbox{
		config:   c,
		streams:  map[int]*stream{},
		stopping: make(chan struct{}),
		drained:  make(chan struct{}),
		closed:   make(chan struct{}),
	}
}

// Attach directs the events to an instance, including those that are waiting. Call it before the guest runs.
func (m *Mailbox) Attach(g Guest) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.guest, m.peakClients = g, 0
	if g.Object != nil {
		m.config.Outbound, m.config.Objects = g.Outbound, g.Objects
	}
}

// Resident returns Config.Resident.
func (m *Mailbox) Resident() bool { return m.config.Resident }

// lastHandle makes handles unique across mailboxes, because a shared instance may keep one from an earlier request.
var lastHandle atomic.Int64

func (m *Mailbox) addLocked(s *stream) {
	s.mailbox, s.handle = m, int(lastHandle.Add(1))
	m.streams[s.handle] = s
	if s.channel != nil {
		m.channels++
	}
}

// removeLocked forgets a stream and frees its memory. It does nothing the second time.
func (m *Mailbox) removeLocked(s *stream) {
	if m.streams[s.handle] == nil {
		return
	}
	delete(m.streams, s.handle)
	if s.channel != nil {
		s.releaseChannelLocked()
		return
	}
	m.config.Budget.Release(s.reservedBytes)
	s.reservedBytes = 0
	if s.request == nil {
		return
	}
	m.incoming--
	if m.incoming > 0 {
		return
	}
	m.occupancy.set(false)
	if m.closeCode != 0 {
		m.finishStopLocked()
	} else if m.config.OnIdle != nil {
		m.config.OnIdle()
	}
}

func (m *Mailbox) postLocked(e event) {
	if s := m.streams[e.handle]; s != nil && e.kind != kindWritable {
		e.fromClient = s.isAcceptedSocketLocked()
	}
	switch o := m.object; {
	case m.failure != nil:
	case o != nil && o.blockedUpTo != 0 && e.handle <= o.blockedUpTo:
		o.held = append(o.held, e)
	default:
		m.enqueueLocked(&m.queue, e)
	}
}

func (m *Mailbox) enqueueLocked(queue *[]event, e event) {
	e.postedAt = time.Now()
	*queue = append(*queue, e)
	if len(*queue) == 1 || m.activity.isolations > 0 {
		m.notifyLocked()
	}
}

func (m *Mailbox) notifyLocked() {
	if m.guest.Notify != nil {
		m.guest.Notify()
	}
	if m.config.OnPost != nil {
		m.config.OnPost()
	}
}

// nextQueueLocked returns the queue with the oldest event that the guest may take, or nil.
func (m *Mailbox) nextQueueLocked() *[]event {
	if m.activity.isolations > 0 {
		return m.isolatedQueueLocked()
	}
	o := m.object
	if m.admitsCallLocked() && (len(m.queue) == 0 || o.queue[0].postedAt.Before(m.queue[0].postedAt)) {
		return &o.queue
	}
	if len(m.queue) == 0 || (o != nil && o.asleep) {
		return nil
	}
	return &m.queue
}

// lookLocked is nextQueueLocked on behalf of the guest, which thereby shows that it is not stuck.
func (m *Mailbox) lookLocked() *[]event {
	m.started, m.missedSince = true, time.Time{}
	m.observeLocked()
	if m.object != nil {
		m.object.admission.releasePermits(m.queue)
	}
	return m.nextQueueLocked()
}

// Ready reports whether the guest can take an event. Only the guest's goroutine may call it.
func (m *Mailbox) Ready() bool {
	m.RecheckTrace()

	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lookLocked() != nil
}

// take removes the oldest event.
func (m *Mailbox) take() (e event, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	queue := m.lookLocked()
	m.lastSent = nil
	if queue == nil {
		return e, false
	}
	e, (*queue)[0], *queue, m.dialed = (*queue)[0], event{}, (*queue)[1:], 0
	if e.kind != kindIdle {
		m.countClientsLocked()
	}
	m.trace = m.traceOfLocked(e)
	if e.fromClient {
		m.activity.messages++
	}
	if e.stream != nil {
		e.stream.consumeLocked(e)
	} else if e.kind == kindRequest {
		m.streams[e.handle].request.taken = true // End removes the event together with the stream
		m.config.Timelines.Join(m.streams[e.handle].request.timeline)
	}
	return e, true
}

// currentRequestID returns the ID of the request that the guest is working for.
func (m *Mailbox) currentRequestID() string { return cmp.Or(m.current.requestID, m.config.RequestID) }

// Waiting returns when the oldest event that the guest has not taken was posted, or false if the queue is empty. Requests that
// gave up while the guest was not looking count too, because no single request waits long enough to reveal a stuck guest.
func (m *Mailbox) Waiting() (since time.Time, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.queue) == 0 || m.activity.isolations > 0 {
		return since, false
	}
	if since = m.queue[0].postedAt; !m.missedSince.IsZero() && m.missedSince.Before(since) {
		since = m.missedSince
	}
	return since, true
}

// Connections returns the number of requests and accepted sockets.
func (m *Mailbox) Connections() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.incoming
}

// TakeTraffic returns the bytes that accepted sockets have received and sent since the previous call.
func (m *Mailbox) TakeTraffic() (in, out int64) { return m.bytesIn.Swap(0), m.bytesOut.Swap(0) }

// Stop rejects new requests and closes the accepted sockets with a code. Once the remaining requests have ended, the guest
// is told to return.
func (m *Mailbox) Stop(code int, reason string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closeCode != 0 {
		return
	}
	m.closeCode, m.closeReason = code, reason
	close(m.stopping)
	for _, s := range m.streams {
		if s.request != nil && s.conn != nil {
			s.conn.Close(code, reason)
		}
	}
	if m.incoming == 0 {
		m.finishStopLocked()
	}
}

func (m *Mailbox) finishStopLocked() {
	close(m.drained)
	m.postLocked(event{kind: kindStop})
}

// Drained returns a channel that is closed when the guest is told to return.
func (m *Mailbox) Drained() <-chan struct{} { return m.drained }

// Stopping returns a channel that Stop closes.
func (m *Mailbox) Stopping() <-chan struct{} { return m.stopping }

// Close must be called when the guest has ended. Requests without a complete response fail with cause. Accepted sockets
// are closed with code 1011 unless Stop has chosen another.
func (m *Mailbox) Close(cause error) {
	m.Stop(websocket.CloseInternalError, "the function has failed")
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range m.queue {
		if e.cost > 0 {
			m.config.Messages.Release(int64(e.cost))
		}
	}
	// A joined socket still refers to the mailbox, which must not keep the instance in memory.
	m.failure, m.queue, m.current, m.guest, m.config.OnPost, m.config.OnIdle = cause, nil, event{}, Guest{}, nil, nil
	m.lastSent = nil
	close(m.closed)
	for _, s := range m.streams {
		if s.channel != nil {
			s.endChannelLocked(CloseFrame(websocket.CloseAbnormal, ""))
		} else if s.request == nil {
			s.conn.Close(websocket.CloseGoingAway, "")
		}
	}
}

// Binding is the node's part in a request that a resident instance may serve.
type Binding struct {
	// Key names the instance that gets the request, and that later requests with the same key share. An instance of
	// another revision with that key is stopped. If Key is empty, the request gets an instance of its own.
	Key string
	// Lease is called if an instance has to be started.
	Lease func() (Lease, error)
	// Budget accounts for a socket that Bridge.Join accepts. Without one, the budget for messages does.
	Budget websocket.Budget

	// Socket is set if the guest has accepted a WebSocket. The node must call its Serve or its Abort.
	Socket *websocket.Conn
}

// Lease lets an instance run beyond the request that started it.
type Lease struct {
	// Context has the values for the guest's calls. When it is done, the instance is stopped with close code 1012.
	Context context.Context
	// Record receives the usage since its previous call. An error stops the instance with close code 1013.
	Record func(Usage) error
	// Failed, which may be nil, is called if the instance crashes or exceeds a limit. It is not called for objects.
	Failed func(error)
	// Kept, which may be nil, reports whether the instance must stay although it is idle and memory is short.
	Kept func() bool
	// Release is called when the instance has ended.
	Release func()
}

// Usage is the resource usage of a resident instance during a period.
type Usage struct {
	Wall, Guest       time.Duration
	Fuel              uint64
	MemoryPages       int
	BytesIn, BytesOut int64 // messages of accepted sockets
	Calls             int64 // calls and alarms of a Durable Object
	MemoryBytes       int64 // what the instance holds of the node's budget
}

type bindingKey struct{}

// WithBinding returns a context for a request that a resident instance may serve.
func WithBinding(ctx context.Context, b *Binding) context.Context {
	return context.WithValue(ctx, bindingKey{}, b)
}

// BindingOf returns the context's Binding, or nil.
func BindingOf(ctx context.Context) *Binding {
	b, _ := ctx.Value(bindingKey{}).(*Binding)
	return b
}
