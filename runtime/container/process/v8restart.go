package process

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// When a process on V8 is retired, its WebSockets end, so that their clients connect to its successor.

// closeReplyTimeout is how long a client and the program have to complete the closing handshake.
const closeReplyTimeout = 2 * time.Second

// restartFrame is a server's close frame with the code 1012 (Service Restart).
const restartFrame = "\x88\x02\x03\xf4"

// handshakeTransport sends the WebSocket handshakes of an instance's clients.
type handshakeTransport struct{ instance *instance }

// RoundTrip implements http.RoundTripper.
func (t handshakeTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	in := t.instance
	resp, err := in.server.http1.RoundTrip(r)
	if err != nil || in.attribution == nil {
		return resp, err
	}
	if conn, ok := resp.Body.(io.ReadWriteCloser); ok {
		resp.Body = newRestartingSocket(in.inService, conn)
	}
	return resp, nil
}

// restartingSocket is a connection to a WebSocket server. Once its context is done, it yields restartFrame in place of the
// server's next frame. The client's reply reaches the server.
type restartingSocket struct {
	io.ReadWriteCloser
	frames *io.PipeReader

	mu       sync.Mutex // held while a frame is written
	toClient io.Writer  // io.Discard after a close frame
}

func newRestartingSocket(ctx context.Context, conn io.ReadWriteCloser) *restartingSocket {
	r, w := io.Pipe()
	s := &restartingSocket{ReadWriteCloser: conn, frames: r, toClient: w}
	stop := context.AfterFunc(ctx, s.restart)

	go func() { // ends when s is closed
		defer stop()
		defer w.Close()
		for server := bufio.NewReader(conn); s.copyFrame(server) == nil; {
		}
	}()
	return s
}

func (s *restartingSocket) Read(p []byte) (int, error) { return s.frames.Read(p) }

func (s *restartingSocket) Close() error {
	s.frames.Close()
	return s.ReadWriteCloser.Close()
}

// copyFrame passes on one frame (RFC 6455, section 5.2). Those of a server have no mask.
func (s *restartingSocket) copyFrame(server *bufio.Reader) error {
	head, err := server.Peek(2)
	if err != nil {
		return err
	}
	isClose, length, extra := head[0] == restartFrame[0], uint64(head[1]&0x7f), 0
	switch length {
	case 126:
		extra = 2
	case 127:
		extra = 8
	}

	if extra > 0 {
		head, err = server.Peek(2 + extra)
		if err != nil {
			return err
		}
		length = binary.BigEndian.Uint64(append(make([]byte, 8-extra, 8), head[2:]...))
	}
	const maxLength = 1 << 62 // the sum below must not overflow

	s.mu.Lock()
	defer s.mu.Unlock()
	_, err = io.CopyN(s.toClient, server, int64(len(head))+int64(min(length, maxLength)))
	if isClose {
		s.toClient = io.Discard
	}
	return err
}

func (s *restartingSocket) restart() {
	s.mu.Lock()
	defer s.mu.Unlock()

	_, _ = io.WriteString(s.toClient, restartFrame) // the client may have left
	s.toClient = io.Discard
	time.AfterFunc(closeReplyTimeout, func() { s.ReadWriteCloser.Close() })
}

// awaitCloseEvents gives a retired process time to handle the ends of its WebSockets. a may be nil.
func (a *attribution) awaitCloseEvents() {
	if a == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopGrace)
	defer cancel()

	for a.hasClosingSockets() && !a.instance.hasExited() && backoff.Sleep(ctx, noticeDelay) {
	}
}

func (a *attribution) hasClosingSockets() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, q := range a.runs {
		if q.hasSocket || (q.hadSocket && q.workTimer != nil) {
			return true
		}
	}
	return false
}
