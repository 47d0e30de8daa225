package guest

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime/debug"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee/guest/internal/host"
)

// residentWork counts the handlers and the background work of a resident instance. It is nil in any other.
var residentWork *sync.WaitGroup

// streams holds the requests and hijacked connections that are open, by handle.
var streams map[int]*stream

// serveResident is called instead of handleRequest in an instance that serves a WebSocket, or all requests with
// isolation = "server" or "single". As in net/http, each request has a goroutine.
//
//go:wasmexport perigee_resident
func serveResident() {
	if registeredHandler == nil {
		panic(noHandlerMessage)
	}
	dropHeadroom()
	host.Invocations++
	host.Places = func() int {
		places, _ := callHostForNumber("mailbox.places")
		return places
	}
	host.SparePlaces, _ = callHostForNumber("mailbox.sparePlaces")
	residentWork, streams, requestRand = &sync.WaitGroup{}, map[int]*stream{}, nil
	stopped := make(chan struct{})
	go takeEvents(func(kind, handle int, data []byte) {
		switch s := streams[handle]; {
		case kind == eventStop:
			close(stopped)
		case kind == eventRequest:
			s = &stream{handle: handle, changed: make(chan struct{})}
			s.ctx, s.cancel = context.WithCancel(context.Background())
			streams[handle] = s
			residentWork.Go(func() { s.serve(data) })
		case s != nil:
			s.deliver(kind, data)
		}
	})
	<-stopped
	residentWork.Wait()
}

// stream is one request of a resident instance. It is the request's body and the sink of its response.
type stream struct {
	handle     int
	ctx        context.Context
	cancel     context.CancelFunc
	remoteAddr string
	isUpgrade  bool

	changed chan struct{} // closed and replaced by each event
	inbox   [][]byte      // what the host has sent; an empty element ends a body
	full    bool          // the host has no room for more output
	closed  bool          // the client has left, or the request has ended
	readErr error

	status    int
	head      []byte
	body      []byte // the beginning of the body, which is sent together with the head
	responded bool
	hijacked  bool
}

func (s *stream) deliver(kind int, data []byte) {
	switch kind {
	case eventBytes:
		s.inbox = append(s.inbox, data)
	case eventWritable:
		s.full = false
	case eventError:
		s.readErr = io.ErrUnexpectedEOF
	case eventClose:
		s.closed = true
		delete(streams, s.handle)
		if !s.hijacked { // As in net/http, a hijacked connection does not affect the context.
			s.cancel()
		}
	}
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *stream) serve(head []byte) {
	defer s.cancel()
	x := newExchange(s, s, nil)
	defer func() {
		v := recover()
		if v != nil && v != http.ErrAbortHandler {
			if s.hijacked { // No response reveals the panic, so the status counts this heading.
				fmt.Fprintln(os.Stderr, "Uncaught (in a WebSocket handler):")
			}
			fmt.Fprintf(os.Stderr, "panic: %v\n%s", v, debug.Stack())
		}
		if s.hijacked {
			return
		}
		if v != nil {
			_, _ = callHost("stream.close", s.handle, 0, fmt.Sprint("panic: ", v))
		}
		s.deliver(eventClose, nil)
	}()
	if err := x.parseRequest(s.requestList(string(head))); err != nil {
		panic(err)
	}
	if isMiddleware && !s.isUpgrade {
		panic(`guest.Middleware cannot be combined with isolation = "server" or "single": use guest.Serve`)
	}
	registeredHandler.ServeHTTP(&x.response, x.request.WithContext(s.ctx))
	if !s.hijacked {
		x.response.finish()
		s.send(nil, true)
	}
}

// requestList converts the head of a request from the mailbox to the form that parseRequest reads.
func (s *stream) requestList(head string) string {
	lines := strings.Split(head, "\n")
	method, authority, target, proto, length := lines[0], lines[2], lines[3], lines[4], lines[6]
	s.remoteAddr = lines[5]
	fields := append(lines[7:], "host", authority)
	if length == "-1" {
		fields = append(fields, "transfer-encoding", "chunked")
	}
	for i := 0; i < len(fields); i += 2 {
		fields[i] = http.CanonicalHeaderKey(fields[i])
		s.isUpgrade = s.isUpgrade || fields[i] == "Upgrade"
	}
	var b []byte
	for _, text := range append([]string{method, target, proto, s.remoteAddr}, fields...) {
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(text))), text...)
	}
	return string(b)
}

// receive returns the next part of the input, or nothing at its end.
func (s *stream) receive() []byte {
	if len(s.inbox) == 0 && !s.closed && s.readErr == nil {
		_, s.readErr = callHost("stream.read", s.handle)
	}
	for len(s.inbox) == 0 && !s.closed && s.readErr == nil {
		<-s.changed
	}
	if len(s.inbox) == 0 {
		return nil
	}
	return s.inbox[0]
}

// Read reads the request body.
func (s *stream) Read(p []byte) (int, error) {
	switch chunk := s.receive(); {
	case len(s.inbox) == 0 && s.readErr != nil:
		return 0, s.readErr
	case len(s.inbox) == 0:
		return 0, io.ErrUnexpectedEOF
	case len(chunk) == 0:
		return 0, io.EOF
	default:
		n := copy(p, chunk)
		s.inbox[0] = chunk[n:]
		if n == len(chunk) {
			s.inbox = s.inbox[1:]
		}
		return n, nil
	}
}

// Close closes the request body.
func (s *stream) Close() error {
	if !s.hijacked {
		s.inbox, s.readErr = nil, http.ErrBodyReadAfterClose
	}
	return nil
}

func (s *stream) clientGone() bool { return s.closed }

func (s *stream) writeStatus(status int) { s.status = status }

var lineBreaks = strings.NewReplacer("\n", " ", "\r", " ")

func (s *stream) writeHeader(name string, values []string) {
	for _, value := range values {
		s.head = append(s.head, lineBreaks.Replace(name+":"+value)+"\n"...)
	}
}

// writeBody keeps a short body until it is complete, so that the response gets a Content-Length.
func (s *stream) writeBody(p []byte) {
	if !s.responded && len(p) > 0 && len(s.body)+len(p) <= maxChunkBytes/2 {
		s.body = append(s.body, p...)
	} else {
		s.send(p, false)
	}
}

func (s *stream) writeTrailers(h http.Header) {
	s.send(nil, false)
	for name, values := range h {
		s.writeHeader(name, values)
	}
	if _, err := callHost("request.trailer", s.handle, s.head); err != nil {
		fmt.Fprintln(os.Stderr, "guest: trailers were dropped:", err)
	}
}

// send passes the head, if that is still here, and a part of the body to the host.
func (s *stream) send(p []byte, last bool) {
	if !s.responded {
		s.responded = true
		s.write("request.respond", s.handle, s.status, s.head, s.body, last && len(p) == 0)
		s.head, s.body = nil, nil
		if len(p) == 0 {
			return
		}
	}
	for len(p) > maxChunkBytes {
		s.write("stream.write", s.handle, p[:maxChunkBytes], false)
		p = p[maxChunkBytes:]
	}
	if len(p) > 0 || last {
		s.write("stream.write", s.handle, p, last)
	}
}

// write runs an operation that writes, and waits until the host has room for more. An error fails the response.
func (s *stream) write(values ...any) {
	result, err := callHostForNumber(values...)
	if err != nil {
		_, _ = callHost("stream.close", s.handle, closeInternalError, err.Error())
		s.deliver(eventClose, nil)
	}
	for s.full = result == streamFull; (s.full || (result == streamClosed && !s.hijacked)) && !s.closed; {
		<-s.changed
	}
}
