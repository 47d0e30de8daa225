// Package websocket terminates the WebSocket protocol (RFC 6455) for guests, which exchange whole messages with it.
//
// A Conn belongs to the host and knows only a Receiver, so it can outlive the instance that accepted it. None of the
// methods that a guest uses blocks. Serve and Dial read the connection in the caller's goroutine. A second goroutine
// exists while messages are being sent, and Serve has a third if the client's stream has no deadlines.
package websocket

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/coder/websocket"
)

// Close codes (RFC 6455, section 7.4, and the IANA registry).
const (
	CloseNormal        = 1000
	CloseGoingAway     = 1001
	CloseProtocolError = 1002
	CloseNoStatus      = 1005 // a close frame without a code
	CloseAbnormal      = 1006 // the connection ends without a close frame
	CloseInvalidText   = 1007
	CloseTooSlow       = 1008
	CloseTooLarge      = 1009
	CloseInternalError = 1011
	CloseRestart       = 1012
	CloseOverloaded    = 1013
)

// MaxMessage is the size limit of a message in bytes.
const MaxMessage = 32 << 20

const (
	// unreservedBytes is how much a connection may buffer in each direction without reserving memory.
	unreservedBytes = 8 << 10
	// pingInterval keeps a connection open in gateways, which close it after two idle minutes.
	pingInterval = 30 * time.Second
	// replyWait is how long reading pauses for the reply to a message. The next frame may close the connection.
	replyWait = 100 * time.Millisecond
)

// Message is a complete text or binary message.
type Message struct {
	Data []byte
	Text bool
}

// Receiver gets the events of a connection. Its methods are called from several goroutines and must not block.
type Receiver interface {
	// Message is called at most once for each call of Conn.Next.
	Message(Message)
	// Writable is called once the send queue has room again, after Send has reported that it is full.
	Writable()
	// Closed is called exactly once.
	Closed(code int, reason string)
}

// Budget limits the memory of buffered messages. It must be safe for concurrent use.
type Budget interface {
	Reserve(bytes int64) bool
	Release(bytes int64)
}

// Gauge is a Budget that knows how much of it is left. Slow readers are then closed before they use it up.
type Gauge interface {
	Free() int64
}

// Conn is one WebSocket. It is safe for concurrent use, and accepts messages before Serve or Dial has connected it.
type Conn struct {
	receiver Receiver
	budget   Budget
	wanted   chan struct{} // signaled by Next
	flushed  chan struct{} // signaled when the send queue becomes empty
	closing  chan struct{} // closed when closeCode is set
	closed   chan struct{} // closed when the writer has closed the connection
	reported sync.Once
	silence  atomic.Int32 // pings since the peer last showed that it is there
	held     atomic.Int64 // memory reserved for the message that the receiver has
	messages atomic.Int64 // received and sent

	mu          sync.Mutex // guards the rest
	ws          *websocket.Conn
	transport   io.Closer
	queue       []outgoing
	queuedBytes int  // includes the message that is being written
	writing     bool // the writer goroutine is running, or has closed the connection
	wantsRoom   bool
	paused      bool // a message is waiting for Next, so pongs are not being read
	backlogged  bool // the peer reads slowly, so reading does not wait for replies until the queue is empty
	aborted     bool
	closeCode   int
	closeReason string
}

// New returns a connection that is not connected yet. The caller must call Serve, Dial or Abort.
func New(r Receiver, b Budget) *Conn {
	return &Conn{
		receiver: r,
		budget:   b,
		wanted:   make(chan struct{}, 1),
		flushed:  make(chan struct{}, 1),
		closing:  make(chan struct{}),
		closed:   make(chan struct{}),
	}
}

// Next asks for the next message, and ends the use of the previous one. Until then, the peer's messages wait in the
// network.
func (c *Conn) Next() {
	c.budget.Release(c.held.Swap(0))
	signal(c.wanted)
}

// Messages returns how many messages the connection has received and sent.
func (c *Conn) Messages() int64 { return c.messages.Load() }

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// run serves an open connection until it is closed.
func (c *Conn) run(ctx context.Context, ws *websocket.Conn, transport io.Closer) {
	ws.SetReadLimit(MaxMessage)
	c.mu.Lock()
	c.ws, c.transport = ws, transport
	if c.aborted {
		_ = transport.Close()
	}
	c.startWriterLocked()
	c.mu.Unlock()
	defer context.AfterFunc(ctx, c.Abort)()
	time.AfterFunc(pingInterval, c.ping)
	c.fail(closeStatus(c.readMessages()))
	<-c.closed
	c.budget.Release(c.held.Swap(0))
}

// readMessages passes messages to the receiver until the connection fails or is closed.
func (c *Conn) readMessages() error {
	for wanted := false; ; {
		m, reserved, err := c.readMessage()
		if err == nil && m.Text && !utf8.Valid(m.Data) {
			err = websocket.CloseError{Code: CloseInvalidText, Reason: "a text message is not valid UTF-8"}
		}
		if err != nil || (!wanted && !c.awaitNext()) {
			c.budget.Release(reserved)
			if err != nil {
				return err
			}
			continue
		}
		c.held.Add(reserved)
		c.messages.Add(1)
		c.receiver.Message(m)
		wanted = c.awaitReply()
	}
}

// readMessage also returns the memory that it has reserved, even if it fails.
func (c *Conn) readMessage() (m Message, reserved int64, err error) {
	kind, r, err := c.ws.Reader(context.Background())
	m.Text = kind == websocket.MessageText
	for err == nil {
		c.silence.Store(0)
		if len(m.Data) == cap(m.Data) {
			more := min(max(bytes.MinRead, len(m.Data)), MaxMessage+bytes.MinRead-len(m.Data))
			if len(m.Data)+more > unreservedBytes {
				if !c.budget.Reserve(int64(more)) {
					return m, reserved, websocket.CloseError{Code: CloseOverloaded, Reason: noMemoryReason}
				}
				reserved += int64(more)
			}
			m.Data = slices.Grow(m.Data, more)
		}
		var n int
		n, err = r.Read(m.Data[len(m.Data):cap(m.Data)])
		m.Data = m.Data[:len(m.Data)+n]
		if err == io.EOF {
			return m, reserved, nil
		}
	}
	return m, reserved, err
}

const noMemoryReason = "the node has no memory for the message"

// awaitNext waits until the receiver wants a message. It returns false if the connection is closing instead.
func (c *Conn) awaitNext() bool {
	c.setPaused(true)
	defer c.setPaused(false)
	select {
	case <-c.wanted:
		return true
	case <-c.closing:
		return false
	}
}

func (c *Conn) setPaused(paused bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.paused = paused
}

// awaitReply gives the receiver a moment to handle a message, and its reply the time to be sent. The library
// answers a close frame at once, which would discard that reply. It reports whether the receiver wants the next message.
func (c *Conn) awaitReply() (wanted bool) {
	timeout := time.NewTimer(replyWait)
	defer timeout.Stop()
	select {
	case <-c.wanted:
	case <-c.closing:
		return false
	case <-timeout.C:
		return false
	}
	for {
		c.mu.Lock()
		settled := c.queuedBytes == 0 || c.backlogged
		c.mu.Unlock()
		if settled {
			return true
		}
		select {
		case <-c.flushed:
		case <-timeout.C:
			c.mu.Lock()
			defer c.mu.Unlock()
			c.backlogged = c.queuedBytes > 0
			return true
		}
	}
}

// closeStatus returns the close code for the error that ended reading.
func closeStatus(err error) (code int, reason string) {
	if status, ok := errors.AsType[websocket.CloseError](err); ok {
		return int(status.Code), status.Reason
	}
	if errors.Is(err, websocket.ErrMessageTooBig) {
		return CloseTooLarge, "the message is larger than 32 MiB"
	}
	if errors.Is(err, errDisconnected) || errors.Is(err, net.ErrClosed) || errors.Is(err, context.DeadlineExceeded) {
		return CloseAbnormal, ""
	}
	return CloseProtocolError, ""
}

// ping keeps an idle connection open, and aborts it once the peer has ignored two pings.
func (c *Conn) ping() {
	c.mu.Lock()
	closing, writing, paused := c.closeCode != 0, c.writing, c.paused
	c.mu.Unlock()
	if closing {
		return
	}
	time.AfterFunc(pingInterval, c.ping)
	if writing || paused { // A ping would queue behind the data, or its pong behind a message.
		c.silence.Store(0)
	}
	if writing {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), pingInterval)
	defer cancel()
	if c.silence.Add(1) > 2 {
		c.Abort()
	} else if err := c.ws.Ping(ctx); err == nil {
		c.silence.Store(0)
	} else if errors.Is(err, errDisconnected) {
		c.Abort()
	}
}
