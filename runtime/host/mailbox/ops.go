package mailbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/perigee-edge/perigee/internal/sys/truncate"
	"github.com/perigee-edge/perigee/runtime/host/hostcall"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// Ops returns the host operations, for the mailbox that from finds in the context of a call. from returns nil while the
// guest starts.
//
// The operations on a handle do nothing once its stream has ended, because the guest may not have seen that event yet.
// Those that write return 0 then, 1 if there is room for more, and 2 if the guest should wait for the event "writable".
func Ops(from func(context.Context) *Mailbox) hostcall.Ops {
	ops := hostcall.Ops{}
	add := func(name string, op func(*Mailbox, *hostcall.Call) (any, error)) {
		ops[name] = func(c *hostcall.Call) (any, error) {
			if m := from(c.Context()); m != nil {
				return op(m, c)
			}
			return nil, errors.New("a function cannot use WebSockets or Durable Objects while it starts: use them in a request handler")
		}
	}
	add("mailbox.resident", func(m *Mailbox, _ *hostcall.Call) (any, error) { return m.config.Resident, nil })
	add("mailbox.places", func(m *Mailbox, _ *hostcall.Call) (any, error) { return m.OutboundPlaces(), nil })
	add("mailbox.sparePlaces", func(*Mailbox, *hostcall.Call) (any, error) { return SparePlaces, nil })
	add("mailbox.idle", (*Mailbox).answerIdleOp)
	add("mailbox.wait", (*Mailbox).waitOp)
	add("mailbox.next", (*Mailbox).nextOp)
	add("mailbox.data", (*Mailbox).dataOp)
	add("websocket.connect", (*Mailbox).connectOp)
	add("websocket.join", (*Mailbox).joinOp)
	add("channel.namespace", (*Mailbox).namespaceOp)
	add("channel.localizeId", (*Mailbox).localizeIDOp)
	add("channel.openText", (*Mailbox).openTextOp)
	add("channel.sendText", (*Mailbox).sendTextOp)
	add("channel.open", (*Mailbox).openOp)
	add("object.identity", (*Mailbox).identityOp)
	for name, op := range objectOps {
		add(name, func(m *Mailbox, c *hostcall.Call) (any, error) {
			if m.guest.Object == nil {
				return nil, errors.New("the instance is not a Durable Object")
			}
			return op(m, c)
		})
	}
	for name, op := range workflowOps {
		add(name, func(m *Mailbox, c *hostcall.Call) (any, error) {
			if !m.runsWorkflow() {
				return nil, errors.New("the instance does not belong to a Workflow")
			}
			return op(m, c)
		})
	}
	for name, op := range streamOps {
		add(name, func(m *Mailbox, c *hostcall.Call) (any, error) {
			handle := c.Int(0)
			m.mu.Lock()
			s := m.streams[handle]
			m.mu.Unlock()
			if s == nil {
				return int(websocket.Closed), nil
			}
			result, err := op(s, c)
			return int(result), err
		})
	}
	return ops
}

var streamOps = map[string]func(*stream, *hostcall.Call) (websocket.SendResult, error){
	"stream.read":     (*stream).readOp,
	"stream.write":    (*stream).writeOp,
	"stream.close":    (*stream).closeOp,
	"request.respond": (*stream).respondOp,
	"request.trailer": (*stream).trailerOp,
	"request.hijack":  (*stream).hijackOp,
	"websocket.send":  (*stream).sendOp,
	"channel.send":    (*stream).channelSendOp,
	"channel.pause":   (*stream).pauseOp,
}

// waitOp implements the event mailbox.wait(), which occurs when mailbox.next has a result.
func (m *Mailbox) waitOp(*hostcall.Call) (any, error) {
	return hostcall.Event(func() <-chan struct{} {
		m.RecheckTrace()

		m.mu.Lock()
		defer m.mu.Unlock()
		if m.lookLocked() != nil || m.failure != nil {
			return nil
		}
		return m.guest.Wake
	}), nil
}

// nextOp implements mailbox.next(). It takes an event and returns its handle times 16 plus its kind, or 0 if there is none.
// After mailbox.next("inline"), an event with a short text is returned as that number in 16 digits, followed by the text.
func (m *Mailbox) nextOp(c *hostcall.Call) (any, error) {
	const maxInlineBytes = 4 << 10
	inline := c.Has(0) && c.String(0) == "inline"
	e, ok := m.take()
	if !ok {
		return 0, nil
	}
	m.current = e
	if m.guest.BeginEvent != nil && e.kind != kindIdle {
		m.guest.BeginEvent(e.requestID)
	}
	if p := e.alarmPeer(); p != nil {
		p.Taken()
	}
	number := e.handle<<kindBits | int(e.kind)
	if text, ok := e.data.(string); ok && inline && len(text) <= maxInlineBytes {
		return fmt.Sprintf("%016d%s", number, text), nil
	}
	return number, nil
}

// dataOp implements mailbox.data(). It returns the data of the event that was taken last, once.
func (m *Mailbox) dataOp(*hostcall.Call) (data any, _ error) {
	data, m.current.data = m.current.data, nil
	return data, nil
}

// connectOp implements websocket.connect(url, subprotocols, headers) and returns a handle. Subprotocols are separated by
// commas, and headers are lines of the form name:value.
func (m *Mailbox) connectOp(c *hostcall.Call) (any, error) {
	const fuel = 2 << 10
	c.Charge(fuel)
	header := http.Header{}
	for _, field := range parseHeader(c.String(2)) {
		header.Add(field[0], field[1])
	}
	protocols := strings.FieldsFunc(c.String(1), func(r rune) bool { return r == ',' })
	s, err := m.dial(c.Context(), websocket.Handshake{URL: c.String(0), Protocols: protocols, Header: header}, c.Bool(3))
	if err != nil {
		return nil, err
	}
	return s.handle, nil
}

// readOp implements stream.read(handle), which asks for the next chunk of a request body, or the next message.
func (s *stream) readOp(*hostcall.Call) (websocket.SendResult, error) {
	if s.conn != nil {
		s.conn.Next()
		return websocket.Sent, nil
	}
	s.mailbox.mu.Lock()
	defer s.mailbox.mu.Unlock()
	if s.channel != nil {
		s.unparkLocked()
	} else if s.hijacked == nil {
		s.request.readLocked()
	}
	return websocket.Sent, nil
}

// respondOp implements request.respond(handle, status, headers, body, last). headers are lines of the form name:value.
// The status 101 accepts a WebSocket. Otherwise stream.write follows unless last is true.
func (s *stream) respondOp(c *hostcall.Call) (websocket.SendResult, error) {
	status, header, body, last, exception := c.Int(1), parseHeader(string(c.Bytes(2))), c.Bytes(3), c.Bool(4), ""
	if s.request == nil || s.hijacked != nil {
		return websocket.Closed, errResponded
	}
	if status == 0 {
		return websocket.Closed, errors.New("invalid response status 0")
	}
	if f := s.mailbox.guest.Exception; f != nil && status == http.StatusInternalServerError {
		exception = f()
	}
	s.mailbox.mu.Lock()
	defer s.mailbox.mu.Unlock()
	if err := s.request.respondLocked(status, header, exception); err != nil || s.conn != nil {
		return websocket.Sent, err
	}
	return s.request.writeLocked(body, last)
}

// trailerOp implements request.trailer(handle, trailers), between request.respond and the last stream.write.
func (s *stream) trailerOp(c *hostcall.Call) (websocket.SendResult, error) {
	trailer := parseHeader(string(c.Bytes(1)))
	s.mailbox.mu.Lock()
	defer s.mailbox.mu.Unlock()
	if q := s.request; q == nil || !q.responded || q.complete {
		return websocket.Closed, errNotWritable
	}
	s.request.output.Trailer = trailer
	s.request.notifyLocked()
	return websocket.Sent, nil
}

// hijackOp implements request.hijack(handle). The guest then writes a response as on an HTTP/1 connection, and frames if
// its status is 101. It receives frames without asking for the first.
func (s *stream) hijackOp(*hostcall.Call) (websocket.SendResult, error) {
	s.mailbox.mu.Lock()
	defer s.mailbox.mu.Unlock()
	switch {
	case s.request == nil || s.request.responded || s.hijacked != nil:
		return websocket.Closed, errResponded
	case !s.request.upgrade:
		return websocket.Closed, errNoUpgrade
	}
	s.hijacked = &hijacked{}
	return websocket.Sent, nil
}

// writeOp implements stream.write(handle, bytes, last), for at most 64 KiB of a response body or of a hijacked stream.
func (s *stream) writeOp(c *hostcall.Call) (websocket.SendResult, error) {
	p, last := c.Bytes(1), c.Bool(2)
	if s.hijacked != nil {
		return s.writeHijacked(p)
	}
	if s.request == nil {
		return websocket.Closed, errNotWritable
	}
	s.mailbox.mu.Lock()
	defer s.mailbox.mu.Unlock()
	return s.request.writeLocked(p, last)
}

// sendOp implements websocket.send(handle, data, text).
func (s *stream) sendOp(c *hostcall.Call) (websocket.SendResult, error) {
	m := websocket.Message{Data: c.Bytes(1), Text: c.Bool(2)}
	switch {
	case s.conn == nil && s.channel == nil:
		return websocket.Closed, errors.New("the WebSocket has not been accepted")
	case m.Text && !utf8.Valid(m.Data):
		return websocket.Closed, errors.New("a text message must be valid UTF-8")
	}
	var shared bool
	m.Data, shared = s.mailbox.keep(m.Data)
	if s.channel != nil {
		return s.sendSharedFrame(Frame{Kind: FrameMessage, Data: m.Data, Text: m.Text}, shared), nil
	}
	if s.mailbox.object != nil {
		s.mailbox.output(NoCheck, len(m.Data), func() { s.send(m) })
		return websocket.Sent, nil
	}
	if s.request == nil { // the guest has opened the socket, so this is no response
		s.mailbox.beforeWrite()
	}
	return s.send(m), nil
}

// keep copies a message out of the guest's memory. The messages of a broadcast share one copy, and shared is true for all
// but the first.
func (m *Mailbox) keep(data []byte) (_ []byte, shared bool) {
	if shared = len(data) > 0 && bytes.Equal(data, m.lastSent); !shared {
		m.lastSent = bytes.Clone(data)
	}
	return m.lastSent, shared
}

// closeOp implements stream.close(handle, code, reason). It closes a socket or a channel, ends the response on a hijacked stream, and
// abandons any other response for the given reason.
func (s *stream) closeOp(c *hostcall.Call) (websocket.SendResult, error) {
	const maxReasonBytes = 300
	code, reason := c.Int(1), c.String(2)
	if s.channel != nil {
		s.sendFrame(CloseFrame(code, truncate.UTF8(reason, maxErrorBytes)))
		return websocket.Closed, nil
	}
	if s.conn != nil {
		s.mailbox.output(NoCheck, 0, func() { s.conn.Close(code, reason) })
		return websocket.Closed, nil
	}
	s.mailbox.mu.Lock()
	defer s.mailbox.mu.Unlock()
	if q := s.request; s.hijacked != nil && q.responded && !q.complete {
		return q.writeLocked(nil, true)
	}
	if reason = reason[:min(len(reason), maxReasonBytes)]; reason == "" {
		reason = "the connection was closed without a response"
	}
	s.request.failLocked(reason)
	return websocket.Closed, nil
}
