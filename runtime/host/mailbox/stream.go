package mailbox

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

// stream is what a handle refers to: a request, which may become a socket, a socket that the guest has opened, or a
// channel.
type stream struct {
	mailbox   *Mailbox
	handle    int
	requestID string
	trace     *tracing.Parent // nil unless the stream is a resident instance's, and belongs to a sampled request
	request   *Request        // nil if the guest has opened the socket
	channel   *channel        // nil unless the stream is one

	forwardMu sync.Mutex // held while a frame is delivered; acquired before the mailbox's mutex
	forward   Peer       // gets the frames of a joined channel

	// These are guarded by the mailbox's mutex. Only the guest's goroutine sets the first two, so it may read them freely.
	conn          *websocket.Conn
	hijacked      *hijacked
	joint         *joint // gets the events of a joined connection; set before its first message is requested
	reservedBytes int64
}

func (s *stream) postLocked(k kind, data any) {
	if s.mailbox.object != nil && s.mailbox.streams[s.handle] == nil { // it belonged to an earlier instance
		return
	}
	s.mailbox.postLocked(event{kind: k, handle: s.handle, data: data, requestID: s.requestID})
}

func (s *stream) post(k kind, data any) {
	s.mailbox.mu.Lock()
	defer s.mailbox.mu.Unlock()
	s.postLocked(k, data)
}

// Message implements websocket.Receiver.
func (s *stream) Message(m websocket.Message) {
	if s.joint != nil {
		s.joint.message(m)
		return
	}
	if s.request != nil {
		s.mailbox.bytesIn.Add(int64(len(m.Data)))
	}
	switch {
	case s.hijacked != nil && m.Text:
		s.post(kindBytes, websocket.Frame(websocket.OpText, m.Data))
	case s.hijacked != nil:
		s.post(kindBytes, websocket.Frame(websocket.OpBinary, m.Data))
	case m.Text:
		s.post(kindText, string(m.Data))
	default:
		s.post(kindBytes, m.Data)
	}
}

// Writable implements websocket.Receiver.
func (s *stream) Writable() { s.post(kindWritable, "") }

// Closed implements websocket.Receiver.
func (s *stream) Closed(code int, reason string) {
	s.mailbox.mu.Lock()
	defer s.mailbox.mu.Unlock()
	if s.joint != nil {
		s.joint.closed(code, reason)
		return
	}
	if frame := websocket.CloseFrame(code, reason); s.hijacked != nil && frame != nil {
		s.postLocked(kindBytes, frame)
	}
	s.postLocked(kindClose, closeData(code, reason))
	s.mailbox.removeLocked(s)
}

func closeData(code int, reason string) string { return strconv.Itoa(code) + " " + reason }

// send queues a message, and keeps its data.
func (s *stream) send(m websocket.Message) websocket.SendResult {
	result := s.conn.Send(m)
	if result != websocket.Closed && s.request != nil {
		s.mailbox.bytesOut.Add(int64(len(m.Data)))
	}
	return result
}

// Limits on the sockets that a guest opens.
const (
	maxOpenDialed     = 32
	maxDialedPerEvent = 1000
)

// dial opens a socket in the background. With reportsResponse, a text with the status, the headers and the body of the
// response as JSON precedes the open or error event.
func (m *Mailbox) dial(ctx context.Context, h websocket.Handshake, reportsResponse bool) (*stream, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	full := len(m.streams)-m.incoming-m.channels >= maxOpenDialed
	if m.guest.OnDial != nil {
		m.guest.OnDial(full)
	}
	switch {
	case m.config.Outbound == nil:
		return nil, errors.New("outbound is not allowed: list the origin under outbound in perigee.toml")
	case full:
		return nil, fmt.Errorf("%d outbound WebSockets are open: close some", maxOpenDialed)
	case m.dialed >= maxDialedPerEvent:
		return nil, fmt.Errorf("at most %d outbound WebSockets are allowed per request", maxDialedPerEvent)
	case !m.config.Budget.Reserve(socketBytes):
		return nil, ErrNoMemory
	}
	s := &stream{reservedBytes: socketBytes, requestID: m.current.requestID}
	s.conn = websocket.New(s, m.config.Budget)
	m.addLocked(s)
	m.dialed++
	if reportsResponse {
		h.Responded = func(status int, header http.Header, body []byte) {
			text, _ := json.Marshal([]any{status, header, body}) // these types always encode
			s.post(kindText, string(text))
		}
	}
	// Close ends the socket, after it has sent what the guest has queued.
	go s.conn.Dial(context.WithoutCancel(m.withTrace(ctx)), m.config.Outbound, h, func(protocol string, err error) {
		if err != nil {
			s.post(kindError, err.Error())
		} else {
			s.post(kindOpen, protocol)
		}
	})
	return s, nil
}

// hijacked is the state of a request to which the guest responds as on an HTTP/1 connection: with a status line and
// headers, and then with frames or a body. Only the guest's goroutine uses it.
type hijacked struct {
	head    []byte
	hasHead bool
	decoder websocket.Decoder
	decoded int64 // memory reserved for the decoder
	failed  bool
}

const (
	maxHijackedHead = 64 << 10
	// maxQueueForPongs stops answering the pings of a guest that does not take its events.
	maxQueueForPongs = 1 << 16
)

// writeHijacked consumes bytes that the guest has written to a hijacked connection.
func (s *stream) writeHijacked(p []byte) (websocket.SendResult, error) {
	h, m := s.hijacked, s.mailbox
	if h.hasHead && s.conn != nil {
		return s.writeFrames(p), nil
	}
	m.mu.Lock()
	if h.hasHead {
		defer m.mu.Unlock()
		return s.request.writeLocked(p, false)
	}
	h.head = append(h.head, p...)
	head, rest, complete := bytes.Cut(h.head, []byte("\r\n\r\n"))
	var err error
	if complete {
		h.head, h.hasHead = nil, true
		statusLine, fields, _ := strings.Cut(string(head), "\r\n")
		_, statusLine, _ = strings.Cut(statusLine, " ")
		statusLine, _, _ = strings.Cut(statusLine, " ")
		if status, _ := strconv.Atoi(statusLine); status > 0 {
			err = s.request.respondLocked(status, parseHeader(fields), "")
		} else {
			err = errors.New("the response has no valid status line")
		}
	} else if len(h.head) > maxHijackedHead {
		h.head, err = nil, errors.New("the response headers are too large")
	}
	if err != nil {
		s.request.failLocked(err.Error())
	}
	m.mu.Unlock()
	if err != nil || len(rest) == 0 {
		return websocket.Sent, err
	}
	return s.writeHijacked(rest)
}

// writeFrames passes on the messages of the guest's WebSocket library. The host has its own pings with the client, and
// closes the stream if those fail, so it answers the library's pings itself.
func (s *stream) writeFrames(p []byte) websocket.SendResult {
	h, m, result := s.hijacked, s.mailbox, websocket.Sent
	if h.failed {
		return websocket.Closed
	}
	err := h.decoder.Decode(p, func(op websocket.Opcode, payload []byte) {
		switch op {
		case websocket.OpText, websocket.OpBinary:
			result = s.send(websocket.Message{Data: payload, Text: op == websocket.OpText})
		case websocket.OpClose:
			s.conn.Close(websocket.ParseClose(payload))
		case websocket.OpPing:
			m.mu.Lock()
			defer m.mu.Unlock()
			if len(m.queue) < maxQueueForPongs {
				s.postLocked(kindBytes, websocket.Frame(websocket.OpPong, payload))
			}
		}
	})
	code := websocket.CloseInternalError
	if errors.Is(err, websocket.ErrTooLarge) {
		code = websocket.CloseTooLarge
	} else if err == nil && !s.reserveDecoded() {
		code, err = websocket.CloseOverloaded, ErrNoMemory
	}
	if err != nil {
		h.failed, h.decoder = true, websocket.Decoder{}
		s.conn.Close(code, err.Error())
		return websocket.Closed
	}
	return result
}

// reserveDecoded adjusts the reserved memory to the decoder's incomplete message.
func (s *stream) reserveDecoded() bool {
	h, m := s.hijacked, s.mailbox
	more := int64(h.decoder.Buffered()) - h.decoded
	if more == 0 {
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.streams[s.handle] == nil || (more > 0 && !m.config.Budget.Reserve(more)) {
		return false
	}
	m.config.Budget.Release(max(0, -more))
	h.decoded, s.reservedBytes = h.decoded+more, s.reservedBytes+more
	return true
}

// parseHeader splits lines of the form name:value.
func parseHeader(lines string) (header [][2]string) {
	for line := range strings.Lines(lines) {
		name, value, _ := strings.Cut(line, ":")
		header = append(header, [2]string{name, strings.Trim(value, " \t\r\n")})
	}
	return header
}
