// Package socket provides TCP connections, with optional TLS, to guests. A guest has one thread, so no method blocks:
// Read returns the data that has arrived, Write accepts as much as fits, and a channel signals changes.
//
// All sockets of a request belong to a Set and end with it. The Dialer enforces the outbound policy. Each socket owns
// two goroutines, which have ended when Set.Close returns.
package socket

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
	maxOpen      = 32
	maxTotal     = 1000
	buffer       = 32 << 10    // bytes buffered in each direction
	closeTimeout = time.Second // time allowed for sending buffered data after Close
)

// Memory is the number of bytes reserved for each open socket.
const Memory = 2 * buffer

// ErrAgain means that a read or write would block. Retry after the Wake channel fires.
var ErrAgain = errors.New("operation would block")

// LimitError says that a request has too many connections.
type LimitError string

func (e LimitError) Error() string { return "connection limit: " + string(e) }

// Limited distinguishes this error from network failures.
func (LimitError) Limited() bool { return true }

// Set holds the sockets of one request. It must be used from the goroutine that runs the guest.
type Set struct {
	dial     Dialer
	take     func(bytes int64) bool
	wake     chan struct{} // signaled when a socket's state changes
	open     map[*Socket]struct{}
	peakOpen int // the highest number of sockets open at once, for which memory was taken
	total    int
	ended    sync.WaitGroup
}

// NewSet returns an empty set. take reserves memory for the rest of the request and reports whether it succeeded.
func NewSet(dial Dialer, take func(bytes int64) bool) *Set {
	return &Set{dial: dial, take: take, wake: make(chan struct{}, 1), open: map[*Socket]struct{}{}}
}

// Open starts connecting in the background. Socket.Settled reports the result.
func (t *Set) Open(ctx context.Context, address string) *Socket {
	switch {
	case len(t.open) == maxOpen:
		return t.Failed(LimitError(fmt.Sprintf("%d are open in this request: close some", maxOpen)))
	case t.total == maxTotal:
		return t.Failed(LimitError(fmt.Sprintf("at most %d connections are allowed per request", maxTotal)))
	case len(t.open) == t.peakOpen && !t.take(Memory):
		return t.Failed(LimitError("the node has no memory for another connection"))
	}
	s := &Socket{set: t}
	s.changed.L = &s.mu
	ctx, s.cancel = context.WithCancel(ctx)
	t.open[s] = struct{}{}
	t.total++
	t.peakOpen = max(t.peakOpen, len(t.open))
	t.ended.Go(func() { s.run(ctx, address) })
	return s
}

// Failed returns a socket that could not connect.
func (t *Set) Failed(err error) *Socket {
	return &Socket{set: t, settled: true, err: err, closed: true}
}

// Close closes all sockets and waits for their goroutines.
func (t *Set) Close() {
	for s := range t.open {
		s.Close()
	}
	t.ended.Wait()
}

// signal notifies the guest of a state change without blocking.
func (t *Set) signal() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// Socket is one connection. It must be used from the goroutine that runs the guest.
type Socket struct {
	set    *Set
	cancel context.CancelFunc // cancels the dial

	mu      sync.Mutex // guards the fields below
	changed sync.Cond  // wakes the send and receive goroutines
	conn    net.Conn   // nil = not connected
	settled bool       // the connection attempt has succeeded, or has failed with err
	err     error
	in, out []byte // receive and send buffers
	inErr   error  // returned by Read once in is drained
	outErr  error  // the error from the last send
	shut    bool   // CloseWrite was called
	closed  bool
	room    []byte // the backing array of out

	secure  bool        // StartTLS was called
	upgrade *tls.Config // set from StartTLS until the handshake ends
}

// run connects, and then receives.
func (s *Socket) run(ctx context.Context, address string) {
	conn, err := s.set.dial(ctx, address)
	s.mu.Lock()
	s.conn, s.err, s.settled = conn, err, err != nil || s.upgrade == nil
	plain := s.upgrade == nil
	if s.closed && err == nil {
		s.setCloseDeadlines()
	}
	s.mu.Unlock()
	s.set.signal()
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
	sender.Go(func() { s.send(conn) })
	s.receive(conn)
	sender.Wait()
}

// receive fills the receive buffer each time the guest has drained it.
func (s *Socket) receive(conn net.Conn) {
	room := make([]byte, buffer)
	for {
		n, err := conn.Read(room)
		s.mu.Lock()
		if s.upgrade != nil {
			if n > 0 {
				s.err = errEarlyData
			}
			s.mu.Unlock()
			return
		}
		s.in, s.inErr = room[:n], err
		s.set.signal()
		for len(s.in) > 0 && !s.closed {
			s.changed.Wait()
		}
		end := err != nil || s.closed
		s.mu.Unlock()
		if end {
			return
		}
	}
}

// send drains the send buffer until the socket is shut down or switches to TLS.
func (s *Socket) send(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		for len(s.out) == 0 && !s.shut && !s.closed && s.upgrade == nil {
			s.changed.Wait()
		}
		if len(s.out) == 0 {
			if c, ok := conn.(interface{ CloseWrite() error }); ok && s.upgrade == nil {
				s.mu.Unlock()      // With TLS, this sends an alert and may block.
				_ = c.CloseWrite() // If it fails, closing the connection tells the peer.
				s.mu.Lock()
			}
			return
		}
		p := s.out
		s.mu.Unlock()
		_, err := conn.Write(p)
		s.mu.Lock()
		s.out, s.outErr = nil, err
		s.set.signal()
		if err != nil {
			return
		}
	}
}

// Wake returns a channel that is signaled when any socket of the request changes state.
func (s *Socket) Wake() <-chan struct{} { return s.set.wake }

// Settled reports whether the connection attempt has finished, and returns its error.
func (s *Socket) Settled() (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.settled, s.err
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
	return len(s.in), len(s.in) > 0 || s.inErr != nil || s.err != nil
}

// Writable returns the free buffer space. If it is 0 and ready is true, Write returns an error.
func (s *Socket) Writable() (bytes int, ready bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.outErr != nil || s.err != nil || s.shut {
		return 0, true
	}
	if !s.settled || len(s.out) > 0 {
		return 0, false
	}
	return buffer, true
}

// Read returns buffered data, or fails with ErrAgain, io.EOF or a network error.
func (s *Socket) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err != nil:
		return 0, s.err
	case len(s.in) > 0:
		n := copy(p, s.in)
		if s.in = s.in[n:]; len(s.in) == 0 {
			s.changed.Broadcast()
		}
		return n, nil
	case s.inErr != nil:
		return 0, s.inErr
	}
	return 0, ErrAgain
}

// Write buffers as much of p as fits, or fails with ErrAgain or a network error.
func (s *Socket) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err != nil:
		return 0, s.err
	case s.outErr != nil:
		return 0, s.outErr
	case s.shut:
		return 0, io.ErrClosedPipe
	case !s.settled || len(s.out) > 0:
		return 0, ErrAgain
	}
	if s.room == nil {
		s.room = make([]byte, buffer)
	}
	n := copy(s.room, p)
	s.out = s.room[:n]
	s.changed.Broadcast()
	return n, nil
}

// CloseWrite tells the other side that nothing more will be written.
func (s *Socket) CloseWrite() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shut = true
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
	delete(s.set.open, s)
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
