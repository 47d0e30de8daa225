package mailbox

import (
	"errors"
	"sync"

	"github.com/perigee-edge/perigee/internal/sys/truncate"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// A guest that returns an object's WebSocket to its own caller is not needed for the messages. The host joins the two
// streams and removes them from the mailbox, so the instance can end.

// joinOp implements websocket.join(client, object), for a socket that the guest has just accepted and one that an object
// has returned. The guest must not have read from either.
func (m *Mailbox) joinOp(c *hostcall.Call) (any, error) {
	clientHandle, objectHandle := c.Int(0), c.Int(1)
	m.mu.Lock()
	client, object := m.streams[clientHandle], m.streams[objectHandle]
	isUnread := func(s *stream) bool { return s.channel != nil && s.channel.socket && s.channel.parking }
	valid := (object == nil || isUnread(object)) && (client == nil || (client != object && (isUnread(client) || (client.conn != nil && client.hijacked == nil))))
	m.mu.Unlock()
	if !valid {
		return nil, errors.New("only WebSockets that have not been used can be joined")
	}
	m.output(NoCheck, 0, func() { m.join(client, object) })
	return nil, nil
}

// join connects two streams. Either may be nil or have ended.
func (m *Mailbox) join(client, object *stream) {
	for _, s := range []*stream{client, object} {
		if s != nil {
			s.forwardMu.Lock()
			defer s.forwardMu.Unlock()
		}
	}
	m.mu.Lock()
	isOpen := func(s *stream) bool { return s != nil && m.streams[s.handle] != nil }
	if !isOpen(client) || !isOpen(object) {
		for _, s := range []*stream{client, object} {
			if isOpen(s) && s.conn != nil {
				s.conn.Close(websocket.CloseAbnormal, "")
			} else if isOpen(s) {
				s.endChannelLocked(CloseFrame(websocket.CloseAbnormal, ""))
			}
		}
		m.mu.Unlock()
		return
	}
	var fromClient []Frame
	if client.conn == nil {
		object.forward, client.forward, fromClient = client.channel.peer, object.channel.peer, client.channel.parked
	} else {
		client.joint = &joint{
			conn:          client.conn,
			object:        object.channel.peer,
			budget:        m.config.Budget,
			reservedBytes: client.reservedBytes,
		}
		object.forward, client.reservedBytes = client.joint, 0
	}
	fromObject := object.channel.parked
	m.removeLocked(object)
	m.removeLocked(client)
	m.mu.Unlock()
	for _, f := range fromObject {
		object.forward.Deliver(f)
	}
	for _, f := range fromClient {
		client.forward.Deliver(f)
	}
	if client.conn != nil {
		client.conn.Next()
	}
}

// joint passes messages between a client's connection and an object's channel.
type joint struct {
	conn          *websocket.Conn
	object        Peer
	budget        websocket.Budget
	reservedBytes int64
	consumed      int // as in channel; the stream's forwardMu guards it

	mu      sync.Mutex // guards the fields below
	unread  int        // as in channel
	waiting bool       // the next message is read once the object has caught up
}

// Deliver implements Peer. It acknowledges at once, because the connection has its own limit for slow clients.
func (j *joint) Deliver(f Frame) {
	const maxReasonBytes = 123 // RFC 6455, section 5.5
	switch f.Kind {
	case FrameMessage:
		j.conn.Send(websocket.Message{Data: f.Data, Text: f.Text})
		j.consumed += f.cost()
		if j.consumed >= ackThreshold {
			j.object.Deliver(Frame{Kind: FrameAck, Code: j.consumed})
			j.consumed = 0
		}
	case FrameAck:
		j.mu.Lock()
		defer j.mu.Unlock()
		j.unread -= f.Code
		if j.waiting && j.unread < socketWindow {
			j.waiting = false
			j.conn.Next()
		}
	case FrameClose:
		j.conn.Close(f.Code, truncate.UTF8(string(f.Data), maxReasonBytes))
	default:
		j.conn.Close(websocket.CloseInternalError, "")
	}
}

func (j *joint) message(m websocket.Message) {
	f := Frame{Kind: FrameMessage, Data: m.Data, Text: m.Text}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.object.Deliver(f)
	j.unread += f.cost()
	if j.waiting = j.unread >= socketWindow; !j.waiting {
		j.conn.Next()
	}
}

func (j *joint) closed(code int, reason string) {
	j.object.Deliver(CloseFrame(code, reason))
	j.budget.Release(j.reservedBytes)
}
