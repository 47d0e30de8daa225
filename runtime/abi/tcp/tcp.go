// Package tcp provides TCP connections, with optional TLS, to guests. A guest has one thread, so no method blocks:
// Read returns the data that has arrived, Write accepts as much as fits, and a channel signals changes.
//
// All sockets of a request, or of an instance that serves several requests, belong to a Set and end with it. The Dialer
// enforces the outbound policy. Each socket owns two goroutines, which have ended when Set.Close returns.
package tcp

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

// Dialer authorizes and opens a connection to "host:port". If an error's Denied, Limited or Timeout method returns
// true, the guest receives the matching error code.
type Dialer func(ctx context.Context, address string) (net.Conn, error)

// Resolver returns the DNS records of the type "IP", "SRV" or "TXT" for a name, or an error like those of a Dialer. An
// SRV record has the form "priority weight port target".
type Resolver func(ctx context.Context, recordType, name string) ([]string, error)

// Per-request and per-socket limits.
const (
	maxSocketsPerRequest = 1000
	bufferSize           = 32 << 10    // bytes buffered in each direction
	closeTimeout         = time.Second // time allowed for sending buffered data after Close
)

// MaxOpen is how many sockets a request may have open at once.
const MaxOpen = 32

// Memory is the number of bytes reserved for each open socket.
const Memory = 2 * bufferSize

// ErrAgain means that a read or write would block. Retry after the Wake channel fires.
var ErrAgain = errors.New("operation would block")

// LimitError reports that a request exceeded a connection limit.
type LimitError string

func (e LimitError) Error() string { return "connection limit: " + string(e) }

// Limited distinguishes this error from network failures.
func (LimitError) Limited() bool { return true }

// Set holds the sockets of one request. It must be used from the goroutine that runs the guest.
type Set struct {
	// BeforeWrite is called on the guest's goroutine before data is queued. It may block or abort the guest, and may be nil.
	BeforeWrite func()
	// AfterInput is called on the guest's goroutine before it learns anything from a peer. It must not block, and may be nil.
	AfterInput func()
	// OnOpen learns whether the limit on open sockets refuses another. It is set for an instance that outlasts its requests,
	// whose set then also closes a socket that the peer has ended if it needs the room.
	OnOpen func(full bool)
	// Extra raises the limits on sockets, for an instance that serves many requests at once.
	Extra int

	dial            Dialer
	reserveMemory   func(bytes int64) bool
	stateChanged    chan struct{} // signaled when a socket's state changes
	openSockets     map[*Socket]struct{}
	peakOpenSockets int // the highest number of sockets open at once, for which memory is reserved
	totalOpened     int
	goroutines      sync.WaitGroup
}

// NewSet returns an empty set. take reserves memory for the rest of the request and reports whether it succeeded.
func NewSet(dial Dialer, take func(bytes int64) bool) *Set {
	return &Set{dial: dial, reserveMemory: take, stateChanged: make(chan struct{}, 1), openSockets: map[*Socket]struct{}{}}
}

// Open starts connecting in the background. Socket.Settled reports the result.
func (t *Set) Open(ctx context.Context, address string) *Socket {
	if t.OnOpen != nil {
		t.OnOpen(len(t.openSockets) >= MaxOpen+t.Extra && !t.closeEndedSocket())
	}

	switch {
	case len(t.openSockets) == MaxOpen+t.Extra:
		return t.Failed(LimitError(fmt.Sprintf("%d connections are open in this request: close some", MaxOpen+t.Extra)))
	case t.totalOpened == maxSocketsPerRequest+t.Extra:
		return t.Failed(LimitError(fmt.Sprintf("at most %d connections are allowed per request", maxSocketsPerRequest)))
	case len(t.openSockets) == t.peakOpenSockets && !t.reserveMemory(Memory):
		return t.Failed(LimitError("the node has no memory for another connection"))
	}
	s := &Socket{set: t}
	s.changed.L = &s.mu
	ctx, s.cancel = context.WithCancel(ctx)
	t.openSockets[s] = struct{}{}
	t.totalOpened++
	t.peakOpenSockets = max(t.peakOpenSockets, len(t.openSockets))
	t.goroutines.Go(func() { s.run(ctx, address) })
	return s
}

// closeEndedSocket closes a socket that has failed or has received all of its input, and reports whether there was one. The
// guest can still read that input.
func (t *Set) closeEndedSocket() bool {
	for s := range t.openSockets {
		s.mu.Lock()
		ended := (s.err != nil || s.recvErr != nil) && len(s.sendBuf) == 0
		if ended {
			s.sendErr = LimitError("the peer had ended this connection, so it was closed to make room for another")
		}
		s.mu.Unlock()

		if ended {
			s.Close()
			return true
		}
	}
	return false
}

// NextRequest resets the count of opened sockets, for a set that is kept for another request. It reports whether any
// socket has data or an end of stream that the guest has not read.
func (t *Set) NextRequest() (unread bool) {
	t.totalOpened = 0
	for s := range t.openSockets {
		if _, ready := s.Readable(); ready {
			return true
		}
	}
	return false
}

// Failed returns a socket that could not connect.
func (t *Set) Failed(err error) *Socket {
	return &Socket{set: t, connectDone: true, err: err, closed: true}
}

// Close closes all sockets and waits for their goroutines.
func (t *Set) Close() {
	for s := range t.openSockets {
		s.Close()
	}
	t.goroutines.Wait()
}

// Wake returns the channel that NotifyGuest signals.
func (t *Set) Wake() <-chan struct{} { return t.stateChanged }

// NotifyGuest notifies the guest of a state change without blocking. It may be called from any goroutine.
func (t *Set) NotifyGuest() {
	select {
	case t.stateChanged <- struct{}{}:
	default:
	}
}

// Socket is one connection. It must be used from the goroutine that runs the guest.
type Socket struct {
	set    *Set
	cancel context.CancelFunc // cancels the dial
	news   bool               // the peer has done something that AfterInput has not reported; guarded by mu

	mu               sync.Mutex // guards the fields below
	changed          sync.Cond  // wakes the send and receive goroutines
	conn             net.Conn   // nil until the socket is connected
	connectDone      bool       // the connection attempt has succeeded, or has failed with err
	err              error
	recvBuf, sendBuf []byte // receive and send buffers
	recvErr          error  // returned by Read once recvBuf is drained
	sendErr          error  // the error from the last send
	writeClosed      bool   // CloseWrite was called
	closed           bool
	sendBufBacking   []byte // the backing array of sendBuf

	tlsRequested     bool        // StartTLS was called
	pendingTLSConfig *tls.Config // set from StartTLS until the handshake ends
}

// run dials the address and then transfers data until the connection closes.
func (s *Socket) run(ctx context.Context, address string) {
	conn, err := s.set.dial(ctx, address)
	s.mu.Lock()
	s.conn, s.err, s.connectDone = conn, err, err != nil || s.pendingTLSConfig == nil
	s.news = true
	plain := s.pendingTLSConfig == nil
	if s.closed && err == nil {
		s.setCloseDeadlines()
	}
	s.mu.Unlock()
	s.set.NotifyGuest()
	if err != nil {
		return
	}
	defer conn.Close()
	if plain {
		s.transfer(conn)
	}
	if secured := s.handshake(ctx); secured != nil {
		s.transfer(secured)
	}
}

// transfer moves data in both directions until the connection ends or switches to TLS.
func (s *Socket) transfer(conn net.Conn) {
	var sender sync.WaitGroup
	sender.Go(func() { s.sendLoop(conn) })
	s.receiveLoop(conn)
	sender.Wait()
}

// receiveLoop fills the receive buffer each time the guest has drained it.
func (s *Socket) receiveLoop(conn net.Conn) {
	readBuf := make([]byte, bufferSize)
	for {
		n, err := conn.Read(readBuf)
		s.mu.Lock()
		if s.pendingTLSConfig != nil {
			if n > 0 {
				s.err = errPlaintextBeforeTLS
			}
			s.mu.Unlock()
			return
		}
		s.recvBuf, s.recvErr, s.news = readBuf[:n], err, true
		s.set.NotifyGuest()
		for len(s.recvBuf) > 0 && !s.closed {
			s.changed.Wait()
		}
		end := err != nil || s.closed
		s.mu.Unlock()
		if end {
			return
		}
	}
}

// sendLoop drains the send buffer until the socket is shut down or switches to TLS.
func (s *Socket) sendLoop(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for {
		for len(s.sendBuf) == 0 && !s.sendLoopMustEnd() {
			s.changed.Wait()
		}
		if len(s.sendBuf) == 0 {
			if c, ok := conn.(interface{ CloseWrite() error }); ok && s.pendingTLSConfig == nil {
				s.mu.Unlock()      // With TLS, this sends an alert and may block.
				_ = c.CloseWrite() // If it fails, closing the connection tells the peer.
				s.mu.Lock()
			}
			return
		}

		p := s.sendBuf
		s.mu.Unlock()
		_, err := conn.Write(p)
		s.mu.Lock()
		s.sendBuf, s.sendErr, s.news = nil, err, s.news || err != nil
		s.set.NotifyGuest()
		if err != nil {
			return
		}
	}
}

// sendLoopMustEnd reports whether the socket is shut down or about to switch to TLS. The caller holds mu.
func (s *Socket) sendLoopMustEnd() bool {
	return s.writeClosed || s.closed || s.pendingTLSConfig != nil
}

// Wake returns a channel that is signaled when any socket of the request changes state.
func (s *Socket) Wake() <-chan struct{} { return s.set.stateChanged }

func (s *Socket) reportNewsLocked() {
	if s.news && s.set.AfterInput != nil {
		s.set.AfterInput()
	}
	s.news = false
}

// Settled reports whether the connection attempt has finished, and returns its error.
func (s *Socket) Settled() (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reportNewsLocked()
	return s.connectDone, s.err
}

// RemoteAddr returns the peer's address, or nil if the socket is not connected.
func (s *Socket) RemoteAddr() net.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn == nil {
		return nil
	}
	return s.conn.RemoteAddr()
}

// Readable returns the number of buffered bytes. If it is 0 and ready is true, Read returns EOF or an error.
func (s *Socket) Readable() (bytes int, ready bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reportNewsLocked()
	return len(s.recvBuf), len(s.recvBuf) > 0 || s.recvErr != nil || s.err != nil
}

// Writable returns the free buffer space. If it is 0 and ready is true, Write returns an error.
func (s *Socket) Writable() (bytes int, ready bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reportNewsLocked()
	if s.sendErr != nil || s.err != nil || s.writeClosed {
		return 0, true
	}
	if !s.connectDone || len(s.sendBuf) > 0 {
		return 0, false
	}
	return bufferSize, true
}

// Read returns buffered data, or fails with ErrAgain, io.EOF or a network error.
func (s *Socket) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reportNewsLocked()
	switch {
	case s.err != nil:
		return 0, s.err
	case len(s.recvBuf) > 0:
		n := copy(p, s.recvBuf)
		if s.recvBuf = s.recvBuf[n:]; len(s.recvBuf) == 0 {
			s.changed.Broadcast()
		}
		return n, nil
	case s.recvErr != nil:
		return 0, s.recvErr
	}
	return 0, ErrAgain
}

// Write buffers as much of p as fits, or fails with ErrAgain or a network error.
func (s *Socket) Write(p []byte) (int, error) {
	if s.set.BeforeWrite != nil {
		s.set.BeforeWrite()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reportNewsLocked()
	switch {
	case s.err != nil:
		return 0, s.err
	case s.sendErr != nil:
		return 0, s.sendErr
	case s.writeClosed:
		return 0, io.ErrClosedPipe
	case !s.connectDone || len(s.sendBuf) > 0:
		return 0, ErrAgain
	}
	if s.sendBufBacking == nil {
		s.sendBufBacking = make([]byte, bufferSize)
	}
	n := copy(s.sendBufBacking, p)
	s.sendBuf = s.sendBufBacking[:n]
	s.changed.Broadcast()
	return n, nil
}

// CloseWrite shuts down the sending side, so that the peer reads EOF.
func (s *Socket) CloseWrite() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writeClosed = true
	s.changed.Broadcast()
}

// Close closes the connection without blocking. Buffered data has one second to be sent.
func (s *Socket) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return
	}
	s.closed = true
	delete(s.set.openSockets, s)
	s.cancel()
	if s.conn != nil {
		s.setCloseDeadlines()
	}
	s.changed.Broadcast()
}

// setCloseDeadlines interrupts a pending read and limits the time for a pending write.
func (s *Socket) setCloseDeadlines() {
	_ = s.conn.SetReadDeadline(time.Unix(1, 0))
	_ = s.conn.SetWriteDeadline(time.Now().Add(closeTimeout))
}
