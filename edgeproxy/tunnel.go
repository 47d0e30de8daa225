package edgeproxy

import (
	"context"
	"errors"
	"sync"
	"time"
)

// closeWait is how long a WebSocket has to complete the closing handshake.
const closeWait = 5 * time.Second

// goingAway is a server close frame with status 1001 (Going Away).
var goingAway = []byte{0x88, 2, 1001 >> 8, 1001 & 0xff}

var errWentAway = errors.New("the WebSocket closing handshake timed out")

// tunnel carries WebSocket data unchanged from an origin to a client. goAway can insert a close frame between two
// frames. The client's reply then reaches the origin, which closes the connection.
type tunnel struct {
	send func(p []byte) (int, error) // writes and flushes; called with mu held
	end  context.CancelCauseFunc     // cancels the request

	mu     sync.Mutex // guards the rest
	frames frameTracker
	away   bool // a close frame is to be sent
	closed bool // the close frame was sent or the tunnel has finished; nothing more may be written
}

// Write forwards data from the origin.
func (t *tunnel) Write(p []byte) (n int, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for end := 0; n < len(p); {
		if t.closed {
			return len(p), nil // discard data after the close frame
		}
		for end < len(p) {
			if end += t.frames.advance(p[end:]); t.away && t.frames.atBoundary() {
				break
			}
		}
		k, err := t.send(p[n:end])
		if n += k; err != nil {
			return n, err
		}
		if t.away && t.frames.atBoundary() {
			t.sendCloseLocked()
		}
	}
	return n, nil
}

// goAway sends a close frame at the next frame boundary, and aborts the tunnel if it is still open after closeWait.
func (t *tunnel) goAway() {
	time.AfterFunc(closeWait, func() { t.end(errWentAway) })
	t.mu.Lock()
	defer t.mu.Unlock()
	t.away = true
	if !t.closed && t.frames.atBoundary() {
		t.sendCloseLocked()
	}
}

func (t *tunnel) sendCloseLocked() {
	t.closed = true
	_, _ = t.send(goingAway) // the client may have disconnected
}

// markClosed prevents further writes.
func (t *tunnel) markClosed() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
}

// tunnels tracks the open tunnels so that a drain can close them.
type tunnels struct {
	mu   sync.Mutex // guards the rest
	open map[*tunnel]bool
	away bool
}

// add registers a new tunnel.
func (s *tunnels) add(t *tunnel) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[*tunnel]bool{}
	}
	s.open[t] = true
	if s.away {
		go t.goAway()
	}
}

// remove unregisters a finished tunnel.
func (s *tunnels) remove(t *tunnel) {
	t.markClosed()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, t)
}

// goAway sends a close frame on all current and future tunnels.
func (s *tunnels) goAway() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.away = true
	for t := range s.open {
		go t.goAway() // a stalled client must not block the others
	}
}
