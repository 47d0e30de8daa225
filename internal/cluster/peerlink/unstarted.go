package peerlink

import (
	"errors"
	"strconv"
	"strings"
	"sync"

	"github.com/quic-go/quic-go"
)

// unstartedMarker precedes a stream ID at the end of the reason with which a worker closes a connection. Like GOAWAY in
// HTTP/2, it promises that no request from that stream on has reached a handler, or ever will. A request that crosses the
// close on the network is thus refused explicitly, and may be sent again.
const unstartedMarker = "; unstarted from stream "

// startGate records which requests of an inbound connection have reached a handler. It is safe for concurrent use.
type startGate struct {
	mu             sync.Mutex // guards the rest
	firstUnstarted quic.StreamID
	closed         bool
}

// enter reports whether the request on a stream may reach its handler.
func (g *startGate) enter(id quic.StreamID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		g.firstUnstarted = max(g.firstUnstarted, id+1)
	}
	return !g.closed
}

// close admits no further requests, and returns the suffix for the connection's close reason.
func (g *startGate) close() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
	return unstartedMarker + strconv.FormatInt(int64(g.firstUnstarted), 10)
}

// closedBeforeStart reports whether err means that the worker closed the connection without starting the request on a
// stream. If so, it also returns the code of the close.
func closedBeforeStart(err error, id quic.StreamID) (quic.ApplicationErrorCode, bool) {
	var closed *quic.ApplicationError
	if !errors.As(err, &closed) || !closed.Remote {
		return 0, false
	}
	_, number, _ := strings.Cut(closed.ErrorMessage, unstartedMarker)
	first, err := strconv.ParseInt(number, 10, 64)
	return closed.ErrorCode, err == nil && int64(id) >= first
}

// closeReason returns the part of a close reason that is meant for people.
func closeReason(closed *quic.ApplicationError) string {
	reason, _, _ := strings.Cut(closed.ErrorMessage, unstartedMarker)
	return reason
}
