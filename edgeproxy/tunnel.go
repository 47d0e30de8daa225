package edgeproxy

import (
	"context"
	"errors"
	"sync"
	"time"
)

// webSocketCloseTimeout is how long a WebSocket has to complete the closing handshake.
const webSocketCloseTimeout = 5 * time.Second

// These are a server's close frames with the codes 1001 (Going Away) and 1012 (Service Restart).
var (
	goingAwayFrame = []byte{0x88, 2, 1001 >> 8, 1001 & 0xff}
	restartFrame   = []byte{0x88, 2, 1012 >> 8, 1012 & 0xff}
)

var errCloseHandshakeTimeout = errors.New("the WebSocket closing handshake timed out")

// webSocketTunnel carries WebSocket data unchanged from an origin to a client. closeAllGracefully can insert a
// close frame between two frames. The client's reply then reaches the origin, which closes the connection.
type webSocketTunnel struct {
	send   func(p []byte) (int, error) // writes and flushes; called with mu held
	cancel context.CancelCauseFunc     // cancels the request

	mu             sync.Mutex // guards the rest
	frames         frameTracker
	closeRequested bool // a close frame is to be sent
	closed         bool // the close frame was sent or the tunnel has finished; nothing more may be written
}

// Write forwards data from the origin.
func (t *webSocketTunnel) Write(p []byte) (n int, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for end := 0; n < len(p); {
		if t.closed {
			return len(p), nil // discard data after the close frame
		}
		for end < len(p) {
			end += t.frames.advance(p[end:])
			if t.closeRequested && t.frames.atBoundary() {
				break
			}
		}
		k, err := t.send(p[n:end])
		n += k
		if err != nil {
			return n, err
		}
		if t.closeRequested && t.frames.atBoundary() {
			t.sendCloseLocked()
		}
	}
	return n, nil
}

// startGracefulClose sends a close frame at the next frame boundary, and aborts the tunnel if it is still open
// after webSocketCloseTimeout.
func (t *webSocketTunnel) startGracefulClose() {
	time.AfterFunc(webSocketCloseTimeout, func() { t.cancel(errCloseHandshakeTimeout) })
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closeRequested = true
	if !t.closed && t.frames.atBoundary() {
		t.sendCloseLocked()
	}
}

func (t *webSocketTunnel) sendCloseLocked() {
	t.closed = true
	_, _ = t.send(goingAwayFrame) // the client may have disconnected
}

// closeForRestart sends a close frame for an origin that is gone, and reports whether it did. It cannot complete a partial frame.
func (t *webSocketTunnel) closeForRestart() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.send == nil || t.closed || !t.frames.atBoundary() {
		return false
	}
	t.closed = true
	_, err := t.send(restartFrame)
	return err == nil
}

// markClosed prevents further writes.
func (t *webSocketTunnel) markClosed() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
}

// tunnelRegistry tracks the open tunnels so that a drain can close them.
type tunnelRegistry struct {
	mu       sync.Mutex // guards the rest
	open     map[*webSocketTunnel]bool
	draining bool
}

// add registers a new tunnel.
func (s *tunnelRegistry) add(t *webSocketTunnel) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[*webSocketTunnel]bool{}
	}
	s.open[t] = true
	if s.draining {
		go t.startGracefulClose()
	}
}

// remove unregisters a finished tunnel.
func (s *tunnelRegistry) remove(t *webSocketTunnel) {
	t.markClosed()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, t)
}

// closeAllGracefully sends a close frame on all current and future tunnels.
func (s *tunnelRegistry) closeAllGracefully() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.draining = true
	for t := range s.open {
		go t.startGracefulClose() // a stalled client must not block the others
	}
}
