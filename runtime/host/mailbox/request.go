package mailbox

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
)

const (
	chunkBytes = 64 << 10
	// maxQueuedOutput stops a guest that goes on writing although it was told to wait.
	maxQueuedOutput = 4 * chunkBytes
	// socketBytes is the memory of a socket's goroutines and fixed buffers.
	socketBytes = 48 << 10
	// typicalHeadBytes is enough for the head of most requests.
	typicalHeadBytes = 1 << 10
)

// Request is a request in a mailbox, as seen by the goroutine that serves its client.
type Request struct {
	stream  *stream
	body    io.Reader // nil if there is none
	upgrade bool
	changed chan struct{} // signaled when output changes

	timeline *timeline.Timeline

	// These are guarded by the mailbox's mutex.
	output    Output
	hasOutput bool
	taken     bool // by the guest
	withdrawn bool
	responded bool
	complete  bool
	wantsRoom bool
	readDone  chan struct{} // closed when the read of the body has returned; nil if there is none
	readSize  int
}

// Output is the next part of a response.
type Output struct {
	Status    int         // 0 except in the first part
	Header    [][2]string // not validated
	Exception string      // the logged exception behind the status 500
	Body      []byte
	Last      bool
	Trailer   [][2]string // not validated; may precede the last part

	Socket  *websocket.Conn // the guest has accepted a WebSocket, and Status is 101
	Failure string          // the guest has abandoned the response for this reason
}

// IsUpgrade reports whether a request from a gateway asks for a WebSocket.
func IsUpgrade(r *http.Request) bool { return strings.EqualFold(r.Header.Get("Upgrade"), "websocket") }

// Post adds a request. target is its path and query. The caller must call End.
func (m *Mailbox) Post(r *http.Request, target, id string) (*Request, error) {
	q := &Request{
		upgrade:  IsUpgrade(r),
		changed:  make(chan struct{}, 1),
		readSize: 4 << 10,
		timeline: timeline.From(r.Context()),
	}
	if r.Body != nil && r.Body != http.NoBody {
		q.body = r.Body
	}
	q.stream = &stream{request: q, requestID: id, trace: tracing.From(r.Context())}
	head := encodeHead(r, target, q)
	if q.upgrade {
		q.stream.reservedBytes = socketBytes
		if !m.config.Budget.Reserve(socketBytes) {
			return nil, ErrNoMemory
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closeCode != 0 {
		m.config.Budget.Release(q.stream.reservedBytes)
		return nil, ErrStopped
	}
	m.addLocked(q.stream)
	m.incoming++
	m.occupancy.set(true)
	q.stream.postLocked(kindRequest, head)
	return q, nil
}

// encodeHead returns lines with the method, the scheme, the host, the target, the protocol, the client's address and the
// length of the body, which is -1 if it is unknown. One line each for the lowercase name and the value of every header
// follows.
func encodeHead(r *http.Request, target string, q *Request) []byte {
	header, scheme, length := r.Header, "http", r.ContentLength
	if proto := header.Get("X-Forwarded-Proto"); proto == "https" || (proto == "" && r.TLS != nil) {
		scheme = "https"
	}
	if q.body == nil {
		length = 0
	} else if length == 0 {
		length = -1
	}
	if length > 0 || q.upgrade {
		header = make(http.Header, len(r.Header))
		maps.Copy(header, r.Header)
	}
	if length > 0 {
		header["Content-Length"] = []string{strconv.FormatInt(length, 10)}
	}
	if q.upgrade {
		maps.Copy(header, websocket.HandshakeHeader())
		delete(header, "Sec-Websocket-Extensions") // The host negotiates none, so the guest must not either.
	}

	names := slices.AppendSeq(make([]string, 0, len(header)), maps.Keys(header))
	slices.Sort(names)

	b := append(make([]byte, 0, typicalHeadBytes), r.Method...)
	addLine := func(text string) { b = append(append(b, '\n'), text...) }
	for _, text := range []string{scheme, r.Host, target, r.Proto, r.RemoteAddr, strconv.FormatInt(length, 10)} {
		addLine(text)
	}
	for _, name := range names {
		if name == "Host" {
			continue
		}
		for _, value := range header[name] {
			b = appendLower(append(b, '\n'), name)
			addLine(strings.ReplaceAll(value, "\n", " "))
		}
	}
	return b
}

// appendLower appends the name of a header, which is ASCII, in lowercase.
func appendLower(b []byte, name string) []byte {
	for _, c := range []byte(name) {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		b = append(b, c)
	}
	return b
}

// Next waits for the next part of the response. It fails with the cause of ctx, with the one given to Mailbox.Close, or with
// ErrWithdrawn. If stop, which may be nil, is closed first, the result is an empty last part.
func (q *Request) Next(ctx context.Context, stop <-chan struct{}) (Output, error) {
	m := q.stream.mailbox
	for {
		m.mu.Lock()
		out, ok, failure := q.output, q.hasOutput, m.failure
		q.output, q.hasOutput = Output{}, false
		if q.withdrawn {
			failure = ErrWithdrawn
		}
		if ok && q.wantsRoom {
			q.wantsRoom = false
			q.stream.postLocked(kindWritable, "")
		}
		m.mu.Unlock()
		if ok {
			return out, nil
		} else if failure != nil {
			return out, failure
		}
		select {
		case <-q.changed:
		case <-m.closed:
		case <-stop:
			return Output{Last: true}, nil
		case <-ctx.Done():
			return out, context.Cause(ctx)
		}
	}
}

// ErrWithdrawn is the result of a request after Withdraw has succeeded.
var ErrWithdrawn = errors.New("the instance has not taken the request")

// Withdraw reports whether the guest has not taken the request, and then makes sure that it never does. Any goroutine may
// call it, also more than once. The caller of Post must still call End.
func (q *Request) Withdraw() bool {
	m := q.stream.mailbox
	m.mu.Lock()
	defer m.mu.Unlock()
	if !q.taken && !q.withdrawn {
		q.withdrawn = true
		q.dequeueLocked()
		select {
		case q.changed <- struct{}{}:
		default:
		}
	}
	return q.withdrawn
}

func (q *Request) dequeueLocked() {
	m := q.stream.mailbox
	m.queue = slices.DeleteFunc(m.queue, func(e event) bool {
		own := e.handle == q.stream.handle
		if own && m.started && m.missedSince.IsZero() { // a guest that is still starting is slow, but not stuck
			m.missedSince = e.postedAt
		}
		return own
	})
}

// End removes the request, and tells a guest that has taken it but not completed the response. If a read of the body is
// in progress, End calls interrupt and waits for it. A socket that Next has returned stays open.
func (q *Request) End(interrupt func()) {
	s := q.stream
	defer s.mailbox.config.Timelines.Leave(q.timeline)
	s.mailbox.mu.Lock()
	readDone, unclaimed := q.readDone, q.output.Socket
	q.body = nil
	if s.conn == nil {
		if !q.taken { // A guest that is behind must not work for clients that have left.
			q.dequeueLocked()
		} else if !q.complete || s.hijacked != nil {
			s.postLocked(kindClose, closeData(websocket.CloseAbnormal, ""))
		}
		s.mailbox.removeLocked(s)
	}
	s.mailbox.mu.Unlock()
	if unclaimed != nil {
		unclaimed.Abort()
	}
	if readDone != nil {
		interrupt()
		<-readDone
	}
}

var (
	errResponded   = errors.New("the request already has a response")
	errNotWritable = errors.New("the response has not begun, is complete, or has no room for more data")
	errNoUpgrade   = errors.New("the request did not ask for a WebSocket: check its Upgrade header first")
)

// respondLocked begins the response. With the status 101, it accepts a WebSocket.
func (q *Request) respondLocked(status int, header [][2]string, exception string) error {
	s, m := q.stream, q.stream.mailbox
	if m.streams[s.handle] == nil { // End has just run, and nobody would serve a socket.
		q.responded = true
		return nil
	}
	if q.responded {
		return errResponded
	}
	if status == http.StatusSwitchingProtocols {
		if !q.upgrade {
			return errNoUpgrade
		}
		s.conn = websocket.New(s, m.config.Budget)
		if m.closeCode != 0 {
			s.conn.Close(m.closeCode, m.closeReason)
		}
		if s.hijacked != nil {
			s.conn.Next()
		}
		q.complete = true
	}
	q.responded, q.output = true, Output{
		Status:    status,
		Header:    header,
		Exception: exception,
		Socket:    s.conn,
		Last:      q.complete,
	}
	q.notifyLocked()
	return nil
}

// writeLocked adds to the body.
func (q *Request) writeLocked(p []byte, last bool) (websocket.SendResult, error) {
	if !q.responded || q.complete || len(q.output.Body)+len(p) > maxQueuedOutput {
		return websocket.Closed, errNotWritable
	}
	q.output.Body, q.output.Last, q.complete = append(q.output.Body, p...), last, last
	q.notifyLocked()
	if !last && len(q.output.Body) >= chunkBytes {
		q.wantsRoom = true
		return websocket.Full, nil
	}
	return websocket.Sent, nil
}

// failLocked abandons a response that is not complete.
func (q *Request) failLocked(reason string) {
	if !q.complete {
		q.responded, q.complete, q.output = true, true, Output{Failure: reason}
		q.notifyLocked()
	}
}

func (q *Request) notifyLocked() {
	q.hasOutput = true
	select {
	case q.changed <- struct{}{}:
	default:
	}
}

// readLocked posts the next chunk of the body once it has arrived.
func (q *Request) readLocked() {
	s, body := q.stream, q.body
	if q.readDone != nil {
		return
	}
	if body == nil {
		s.postLocked(kindBytes, []byte{})
		return
	}
	b, done := make([]byte, q.readSize), make(chan struct{})
	q.readSize, q.readDone = min(4*q.readSize, chunkBytes), done
	go func() {
		defer close(done)
		n, err := io.ReadAtLeast(body, b, 1)
		s.mailbox.mu.Lock()
		defer s.mailbox.mu.Unlock()
		q.readDone = nil
		if err != nil && err != io.EOF {
			s.postLocked(kindError, err.Error())
		} else {
			s.postLocked(kindBytes, b[:n])
		}
	}()
}
