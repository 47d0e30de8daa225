package guest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"runtime/debug"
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
			s := &stream{handle: handle, changed: sync.Cond{L: noLock{}}}
			s.ctx, s.cancel = context.WithCancel(context.Background())
			streams[handle] = s
			residentWork.Go(func() {
				growHandlerStack(0)
				s.serve(data)
			})
		case s != nil:
			s.deliver(kind, data)
		}
	})
	<-stopped
	residentWork.Wait()
}

// growHandlerStack gives a new goroutine a stack of 16 KiB while it has few frames to copy. Otherwise a handler's stack
// would double several times. Goroutines cannot be reused instead, because package sql tells requests apart by them.
//
//go:noinline
func growHandlerStack(i int) byte {
	var frame [10 << 10]byte
	frame[i] = 1
	return frame[len(frame)-1-i]
}

// stream is one request of a resident instance. It is the request's body and the sink of its response.
type stream struct {
	handle     int
	ctx        context.Context
	cancel     context.CancelFunc
	remoteAddr string
	isUpgrade  bool

	changed sync.Cond // signaled by each event
	inbox   [][]byte  // what the host has sent; an empty element ends a body
	full    bool      // the host has no room for more output
	closed  bool      // the client has left, or the request has ended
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
	s.changed.Broadcast()
}

// noLock is the lock of a sync.Cond in a module, where no other goroutine runs between a check and the call of Wait.
type noLock struct{}

func (noLock) Lock()   {}
func (noLock) Unlock() {}

func (s *stream) serve(head []byte) {
	defer s.cancel()
	returned := false
	defer func() {
		v := recover()
		if v == nil && !returned { // runtime.Goexit
			v = http.ErrAbortHandler
		}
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

	x := &exchange{
		request:  (&http.Request{}).WithContext(s.ctx),
		body:     s,
		response: response{sink: s, header: http.Header{}},
	}
	if err := x.parseMailboxHead(head); err != nil {
		panic(err)
	}
	s.remoteAddr = x.request.RemoteAddr
	_, s.isUpgrade = x.header["Upgrade"]

	if isMiddleware && !s.isUpgrade {
		panic(`guest.Middleware cannot be combined with isolation = "server" or "single": use guest.Serve`)
	}
	registeredHandler.ServeHTTP(&x.response, x.request)
	returned = true
	if !s.hijacked {
		x.response.finish()
		s.send(nil, true)
	}
}

// receive returns the next part of the input, or nothing at its end.
func (s *stream) receive() []byte {
	if len(s.inbox) == 0 && !s.closed && s.readErr == nil {
		_, s.readErr = callHost("stream.read", s.handle)
	}
	for len(s.inbox) == 0 && !s.closed && s.readErr == nil {
		s.changed.Wait()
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

// typicalHeadBytes is enough for the headers of most responses.
const typicalHeadBytes = 256

func (s *stream) writeHeader(name string, values []string) {
	if s.head == nil {
		s.head = make([]byte, 0, typicalHeadBytes)
	}
	for _, value := range values {
		s.head = appendMailboxHeader(s.head, name, value)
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
	s.full = true // the event that clears it may be delivered before the call has returned
	result, err := callHostForNumber(values...)
	if err != nil {
		_, _ = callHost("stream.close", s.handle, closeInternalError, err.Error())
		s.deliver(eventClose, nil)
	}
	for s.full = s.full && result == streamFull; (s.full || (result == streamClosed && !s.hijacked)) && !s.closed; {
		s.changed.Wait()
	}
}
