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

// Dialer connects to "host:port", or returns why that is not possible or not allowed. An error that has a method
// Denied() bool, Limited() bool or Timeout() bool, which returns true, is told to the guest as such.
type Dialer func(ctx context.Context, address string) (net.Conn, error)

// Resolver returns the DNS records of the type "IP", "SRV" or "TXT" for a name, or an error like those of a Dialer. An
// SRV record has the form "priority weight port target".
type Resolver func(ctx context.Context, recordType, name string) ([]string, error)

// The bounds of one request, and of one socket.
const (
	maxOpen  = 32
	maxTotal = 1000
	buffer   = 32 << 10    // bytes that wait, in each direction
	parting  = time.Second // for what was written before the end
)

// Memory is what an open socket takes of a node's memory, in bytes.
const Memory = 2 * buffer

// ErrAgain says that there is nothing to read, or no room to write, until the wake channel says so.
var ErrAgain = errors.New("not now")

// LimitError says that a request has too many connections.
type LimitError string

func (e LimitError) Error() string { return "connection limit: " + string(e) }

// Limited tells this error from failures of the network.
func (LimitError) Limited() bool { return true }

// Set is the sockets of one request. Its methods are for the goroutine that runs the guest.
type Set struct {
	dial  Dialer
	take  func(bytes int64) bool
	wake  chan struct{} // holds a token after something has changed
	open  map[*Socket]struct{}
	most  int // the highest number of sockets open at once, for which memory was taken
	total int
	ended sync.WaitGroup
}

// NewSet returns an empty set. take takes memory until the end of the request, and reports whether there is so much.
func NewSet(dial Dialer, take func(bytes int64) bool) *Set {
	return &Set{dial: dial, take: take, wake: make(chan struct{}, 1), open: map[*Socket]struct{}{}}
}

// Open begins to connect. What comes of it is the socket's to tell.
func (t *Set) Open(ctx context.Context, address string) *Socket {
	switch {
	case len(t.open) == maxOpen:
		return t.Failed(LimitError(fmt.Sprintf("%d are open in this request: close some", maxOpen)))
	case t.total == maxTotal:
		return t.Failed(LimitError(fmt.Sprintf("one request opens at most %d", maxTotal)))
	case len(t.open) == t.most && !t.take(Memory):
		return t.Failed(LimitError("the node has no memory for one more"))
	}
	s := &Socket{set: t}
	s.changed.L = &s.mu
	ctx, s.cancel = context.WithCancel(ctx)
	t.open[s] = struct{}{}
	t.total++
	t.most = max(t.most, len(t.open))
	t.ended.Go(func() { s.run(ctx, address) })
	return s
}

// Failed returns a socket that could not connect.
func (t *Set) Failed(err error) *Socket {
	return &Socket{set: t, settled: true, err: err, closed: true}
}

// Close ends all sockets, and waits for their goroutines.
func (t *Set) Close() {
	for s := range t.open {
		s.Close()
	}
	t.ended.Wait()
}

// signal says that something has changed.
func (t *Set) signal() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// Socket is one connection. Its methods are for the goroutine that runs the guest.
type Socket struct {
	set    *Set
	cancel context.CancelFunc // gives up connecting

	mu      sync.Mutex // guards what follows
	changed sync.Cond  // for the goroutines: what they wait for may be there
	conn    net.Conn   // nil = not connected
	settled bool       // it is connected, or err says why not
	err     error
	in, out []byte // arrived and not read; written and not sent
	inErr   error  // what follows in
	outErr  error  // why nothing can be written any more
	shut    bool   // nothing more will be written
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
		s.hurry()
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

// receive takes what arrives, a buffer at a time.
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

// send sends what was written, until there will be no more.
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

// Wake returns a channel that holds a token after any socket of the request has changed.
func (s *Socket) Wake() <-chan struct{} { return s.set.wake }

// Settled reports whether connecting has ended, and how.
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

// Readable returns how many bytes can be read. ready without any means that there is an end or an error to read.
func (s *Socket) Readable() (bytes int, ready bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.in), len(s.in) > 0 || s.inErr != nil || s.err != nil
}

// Writable returns how many bytes can be written. ready without any means that there is an error to be seen.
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

// Read reads what has arrived. Errors are ErrAgain, io.EOF, or the network's.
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

// Write takes as much of p as there is room for. Errors are ErrAgain, or the network's.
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

// Close ends the connection. It does not wait: what was written has a second to leave.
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
		s.hurry()
	}
	s.changed.Broadcast()
}

// hurry ends what waits for the other side.
func (s *Socket) hurry() {
	_ = s.conn.SetReadDeadline(time.Unix(1, 0))
	_ = s.conn.SetWriteDeadline(time.Now().Add(parting))
}
