package mailbox

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"strconv"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// maxOpenCalls limits the channels that one instance has opened. It also ends a recursion between objects.
const maxOpenCalls = 10_000

// maxNameBytes is the length of the longest name that an object learns.
const maxNameBytes = 1 << 10

var (
	errNotChannel    = errors.New("the handle is not a channel to a Durable Object")
	errMalformedText = errors.New("malformed arguments of a channel operation")
	errNoClasses     = errors.New("the function has no Durable Object classes: declare them with [objects.CLASS] in perigee.toml")
)

// namespaceOp implements channel.namespace(class).
func (m *Mailbox) namespaceOp(c *hostcall.Call) (any, error) {
	if m.config.Objects == nil {
		return nil, errNoClasses
	}
	return m.config.Objects.Namespace(c.String(0))
}

// localizeIDOp implements channel.localizeId(class, id).
func (m *Mailbox) localizeIDOp(c *hostcall.Call) (any, error) {
	const fuel = 2 << 10
	c.Charge(fuel)
	if m.config.Objects == nil {
		return nil, errNoClasses
	}
	return m.config.Objects.LocalizeID(c.Context(), c.String(0), c.String(1))
}

// openOp implements channel.open(class, id, name, message, text, fetch, hint) and returns a handle. The hint is optional.
func (m *Mailbox) openOp(c *hostcall.Call) (any, error) {
	stub := Stub{Class: c.String(0), ID: c.String(1), Name: c.String(2)}
	if c.Has(6) {
		stub.Hint = c.String(6)
	}
	return m.open(c, stub, Frame{Data: c.Bytes(3), Text: c.Bool(4)}, c.Bool(5))
}

// openTextOp implements channel.openText(lines), which is channel.open for a text. Four lines precede that: "fetch" or
// nothing, the class, the ID and the name.
func (m *Mailbox) openTextOp(c *hostcall.Call) (any, error) {
	parts := bytes.SplitN(c.Bytes(0), []byte{'\n'}, 5)
	if len(parts) < 5 {
		return nil, errMalformedText
	}
	stub := Stub{Class: string(parts[1]), ID: string(parts[2]), Name: string(parts[3])}
	return m.open(c, stub, Frame{Data: parts[4], Text: true}, len(parts[0]) > 0)
}

func (m *Mailbox) open(c *hostcall.Call, stub Stub, first Frame, isFetch bool) (any, error) {
	const fuel = 2 << 10
	c.Charge(fuel)
	if m.config.Objects == nil {
		return nil, errNoClasses
	}
	if len(first.Data) > websocket.MaxMessage {
		return nil, hostcall.Errorf(hostcall.CodeRange, "the arguments of a call to a Durable Object are larger than 32 MiB: send a stream instead")
	}
	first.Kind, first.Data = FrameCall, bytes.Clone(first.Data)
	if isFetch {
		first.Kind = FrameFetch
	}
	if len(stub.Name) > maxNameBytes { // as on Cloudflare, the object then does not learn its name
		stub.Name = ""
	}
	if !isHandshake(first) {
		m.beforeWrite()
	}
	open, err := m.config.Objects.Find(m.withTrace(c.Context()), stub)
	if err != nil {
		return nil, err
	}
	s := &stream{channel: &channel{opening: first.Kind, answered: true}}
	m.mu.Lock()
	if m.guest.OnCall != nil {
		m.guest.OnCall(m.outgoing == maxOpenCalls)
	}
	if m.outgoing >= maxOpenCalls {
		m.mu.Unlock()
		return nil, fmt.Errorf("%d calls to Durable Objects are open: await some before making more", maxOpenCalls)
	}
	s.requestID, s.trace = m.currentRequestID(), m.trace
	m.addLocked(s)
	m.outgoing++
	m.firstCall = cmp.Or(m.firstCall, s.handle)
	first.Code = m.firstCall
	m.mu.Unlock()
	m.output(CheckProof, first.cost(), func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		s.channel.peer = open(first, s.requestID, s)
	})
	return s.handle, nil
}

// channelSendOp implements channel.send(handle, message, text, last, upgrade). With upgrade, an object turns the channel
// into a WebSocket.
func (s *stream) channelSendOp(c *hostcall.Call) (websocket.SendResult, error) {
	if s.channel == nil {
		return websocket.Closed, errNotChannel
	}
	f := Frame{Kind: FrameMessage, Data: bytes.Clone(c.Bytes(1)), Text: c.Bool(2)}
	if c.Bool(3) {
		f.Kind = FrameLast
	} else if c.Bool(4) {
		f.Kind = FrameUpgrade
		if !s.channel.incoming || s.channel.opening != FrameFetch {
			return websocket.Closed, errNoUpgrade
		}
	}
	return s.sendFrame(f), nil
}

// sendTextOp implements channel.sendText(text), which is channel.send for a text. The handle precedes that, followed by a
// period if the message is the last, and otherwise by a space.
func (m *Mailbox) sendTextOp(c *hostcall.Call) (any, error) {
	text := c.Bytes(0)
	at := bytes.IndexAny(text, ". ")
	handle, err := strconv.Atoi(string(text[:max(at, 0)]))
	if err != nil {
		return nil, errMalformedText
	}
	m.mu.Lock()
	s := m.streams[handle]
	m.mu.Unlock()
	if s == nil {
		return int(websocket.Closed), nil
	} else if s.channel == nil {
		return nil, errNotChannel
	}
	f := Frame{Kind: FrameMessage, Data: bytes.Clone(text[at+1:]), Text: true}
	if text[at] == '.' {
		f.Kind = FrameLast
	}
	return int(s.sendFrame(f)), nil
}

// pauseOp implements channel.pause(handle, paused). A paused channel acknowledges nothing, so its sender soon waits.
func (s *stream) pauseOp(c *hostcall.Call) (websocket.SendResult, error) {
	if s.channel == nil {
		return websocket.Closed, errNotChannel
	}
	paused := c.Bool(1)
	s.mailbox.mu.Lock()
	defer s.mailbox.mu.Unlock()
	s.channel.paused = paused
	s.acknowledgeLocked(0)
	return websocket.Sent, nil
}
