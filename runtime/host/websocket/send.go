package websocket

import (
	"context"
	"errors"
	"time"

	"github.com/coder/websocket"
)

const (
	// fullQueueBytes is the length of the send queue at which a sender that can wait is asked to.
	fullQueueBytes = 1 << 20
	// maxQueueBytes is the length of the send queue at which a further message closes the connection. It leaves room for
	// the bursts of senders that cannot wait.
	maxQueueBytes = 16 << 20
	// minQueueBytes is the least that this limit becomes when memory is short.
	minQueueBytes = 64 << 10
	// messageOverhead is the size of an empty message in the queue.
	messageOverhead = 64

	// A large message is sent in fragments, so that control frames can pass and a stalled peer is noticed.
	fragmentBytes = 64 << 10
	stallTimeout  = 30 * time.Second
)

// SendResult is the state of a connection after Send. Guests see its values.
type SendResult int

// The results of Send.
const (
	Closed SendResult = iota // the message was discarded
	Sent
	Full // the message was queued, and the sender should wait for Receiver.Writable
)

type outgoing struct {
	Message
	reserved int64
}

func (m outgoing) size() int { return len(m.Data) + messageOverhead }

// Send queues a message, and keeps its data. It closes the connection if the peer has fallen too far behind.
func (c *Conn) Send(m Message) SendResult {
	result, code, reason := c.enqueue(outgoing{Message: m})
	if code != 0 {
		c.fail(code, reason)
	}
	return result
}

func (c *Conn) enqueue(m outgoing) (_ SendResult, closeCode int, reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closeCode != 0:
		return Closed, 0, ""
	case len(m.Data) > MaxMessage:
		return Closed, CloseTooLarge, "the function sent a message that is larger than 32 MiB"
	case len(c.queue) > 0 && c.queuedBytes-c.queue[0].size() > c.queueLimit():
		return Closed, CloseTooSlow, "messages are read too slowly"
	case c.queuedBytes+m.size() > unreservedBytes:
		if m.reserved = int64(m.size()); !c.budget.Reserve(m.reserved) {
			return Closed, CloseOverloaded, noMemoryReason
		}
	}
	c.queue, c.queuedBytes = append(c.queue, m), c.queuedBytes+m.size()
	c.messages.Add(1)
	c.startWriterLocked()
	if c.queuedBytes > fullQueueBytes {
		c.wantsRoom = true
		return Full, 0, ""
	}
	return Sent, 0, ""
}

// queueLimit returns how much may wait behind the message that is being sent. It shrinks with the free memory, so the longest
// queues are closed first, and any number of slow readers leaves room for the other clients.
func (c *Conn) queueLimit() int {
	const shareOfFree = 8
	if g, ok := c.budget.(Gauge); ok {
		return int(min(max(g.Free()/shareOfFree, minQueueBytes), maxQueueBytes))
	}
	return maxQueueBytes
}

// Close sends the queued messages and then closes the connection. With CloseAbnormal, it sends no close frame. Only the
// first code counts.
func (c *Conn) Close(code int, reason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closeCode == 0 {
		c.closeCode, c.closeReason = code, reason
		close(c.closing)
		c.startWriterLocked()
	}
}

// Abort drops the connection at once.
func (c *Conn) Abort() {
	c.mu.Lock()
	c.aborted = true
	transport := c.transport
	c.mu.Unlock()
	if transport != nil {
		_ = transport.Close()
	}
	c.fail(CloseAbnormal, "")
}

// fail is like Close, but discards the queued messages and tells the receiver without waiting for the peer.
func (c *Conn) fail(code int, reason string) {
	c.Close(code, reason)
	c.mu.Lock()
	keep := 0
	if c.writing {
		keep = min(1, len(c.queue)) // the writer removes it
	}
	for _, m := range c.queue[keep:] {
		c.queuedBytes -= m.size()
		c.budget.Release(m.reserved)
	}
	clear(c.queue[keep:])
	c.queue = c.queue[:keep]
	code, reason = c.closeCode, c.closeReason
	c.mu.Unlock()
	c.reported.Do(func() { c.receiver.Closed(code, reason) })
}

func (c *Conn) startWriterLocked() {
	if c.ws != nil && !c.writing && (len(c.queue) > 0 || c.closeCode != 0) {
		c.writing = true
		go c.writeQueue()
	}
}

// writeQueue sends messages until the queue is empty, and then closes the connection if that is due.
func (c *Conn) writeQueue() {
	stalled := time.AfterFunc(stallTimeout, c.Abort)
	defer stalled.Stop()
	c.mu.Lock()
	for len(c.queue) > 0 {
		m := c.queue[0]
		c.mu.Unlock()
		// Unless the transport has failed, an error means that a close frame was sent, which the reader reports.
		if err := c.write(m.Message, stalled); errors.Is(err, errDisconnected) {
			c.Abort()
		}
		c.budget.Release(m.reserved)
		c.mu.Lock()
		c.queue[0] = outgoing{}
		c.queue, c.queuedBytes = c.queue[1:], c.queuedBytes-m.size()
		if c.wantsRoom && c.queuedBytes <= fullQueueBytes/2 {
			c.wantsRoom = false
			c.mu.Unlock()
			c.receiver.Writable()
			c.mu.Lock()
		}
	}
	code, reason := c.closeCode, c.closeReason
	c.queue, c.writing, c.backlogged = nil, code != 0, false
	c.mu.Unlock()
	signal(c.flushed)
	if code == 0 {
		return
	}
	if code != CloseAbnormal {
		_ = c.ws.Close(websocket.StatusCode(code), reason) // The peer may be gone already.
	}
	_ = c.ws.CloseNow()
	close(c.closed)
}

func (c *Conn) write(m Message, stalled *time.Timer) error {
	kind := websocket.MessageBinary
	if m.Text {
		kind = websocket.MessageText
	}
	stalled.Reset(stallTimeout)
	if len(m.Data) <= fragmentBytes {
		return c.ws.Write(context.Background(), kind, m.Data)
	}
	w, err := c.ws.Writer(context.Background(), kind)
	for rest := m.Data; err == nil && len(rest) > 0; {
		var n int
		stalled.Reset(stallTimeout)
		n, err = w.Write(rest[:min(len(rest), fragmentBytes)])
		rest = rest[n:]
	}
	if err != nil {
		return err
	}
	return w.Close()
}
