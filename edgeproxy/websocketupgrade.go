package edgeproxy

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
)

// protocolWebSocket is the only supported upgrade protocol.
const protocolWebSocket = "websocket"

// pseudoHeaderProtocol is the pseudo-header in which net/http exposes the protocol of an HTTP/2 extended CONNECT.
const pseudoHeaderProtocol = ":protocol"

// webSocketUpgrade is a client's WebSocket request, made with Upgrade over HTTP/1 (RFC 6455) or with extended
// CONNECT over HTTP/2 and HTTP/3 (RFC 8441, RFC 9220). All three are normalized to a GET with an Upgrade header,
// followed by a 101 response and a bidirectional stream. The function has exited by then, because an instance per
// connection would cost megabytes. httputil.ReverseProxy is not used because it supports upgrades only over
// HTTP/1.
type webSocketUpgrade struct {
	key               string // Sec-WebSocket-Key; "" = extended CONNECT, which has none
	src               io.Reader
	frameBudget       *conn.FrameBudget // the connection's HTTP/2 frame budget, or nil
	conn              net.Conn          // the hijacked HTTP/1 connection, once open
	opened            chan struct{}     // closed when src may be read
	done              chan struct{}     // closed when the request finishes
	tunnel            webSocketTunnel
	idleTimeout       time.Duration // idle timeout: the longer of limits.timeout and the connection idle timeout
	handshakeDeadline time.Time     // deadline for the response header
	idleTimer         *time.Timer   // nil until the WebSocket is open

	stopHandshakeTimer func() bool                            // stops the handshake timeout
	currentReader      atomic.Pointer[webSocketAttemptReader] // reader of the latest attempt
	bytesReceived      atomic.Int64
	openedAt           time.Time // when the WebSocket opened
}

// defaultUpgradeTimeout is the WebSocket handshake timeout for functions that have no timeout.
const defaultUpgradeTimeout = time.Minute

// effectivelyNoTimeout is longer than any process runs.
const effectivelyNoTimeout = 1000 * 24 * time.Hour

// parseWebSocketUpgrade detects a WebSocket handshake and returns the normalized request. The upgrade is nil if
// none was requested or it is unsupported, since servers may ignore Upgrade.
func parseWebSocketUpgrade(w http.ResponseWriter, r *http.Request) (*http.Request, *webSocketUpgrade) {
	asksForUpgrade := r.Method == http.MethodGet && r.ProtoMajor == 1 && len(r.Header["Upgrade"]) > 0
	if r.Method != http.MethodConnect && !asksForUpgrade {
		return r, nil
	}

	u := &webSocketUpgrade{opened: make(chan struct{}), done: make(chan struct{})}
	protocol := r.Header.Get("Upgrade")
	isHTTP11 := r.ProtoMajor == 1 && r.ProtoMinor > 0
	switch {
	case r.Method == http.MethodConnect && r.ProtoMajor == 2 && len(r.Header[pseudoHeaderProtocol]) == 1:
		protocol = r.Header[pseudoHeaderProtocol][0]
	case r.Method == http.MethodConnect && r.ProtoMajor == 3:
		protocol = r.Proto // quic-go stores :protocol in Proto
	case isHTTP11 && headerListContains(r.Header["Connection"], "upgrade") && r.ContentLength == 0:
		_, canHijack := w.(http.Hijacker)
		u.key = r.Header.Get("Sec-Websocket-Key")
		if raw, err := base64.StdEncoding.DecodeString(u.key); !canHijack || err != nil || len(raw) != 16 {
			return r, nil
		}
	default:
		return r, nil
	}
	if !strings.EqualFold(protocol, protocolWebSocket) {
		return r, nil
	}

	// The rest of the gateway sees a GET without a body, whatever the HTTP version.
	c := *r
	c.Method, c.Header = http.MethodGet, maps.Clone(r.Header)
	delete(c.Header, pseudoHeaderProtocol)
	if r.ProtoMajor == 3 {
		c.Proto = "HTTP/3.0"
	}
	u.src, c.Body, c.ContentLength = r.Body, http.NoBody, 0
	return &c, u
}

// addUpgradeHeaders turns an outgoing request into a WebSocket upgrade request.
func (u *webSocketUpgrade) addUpgradeHeaders(out *http.Request) {
	for _, name := range []string{"Sec-Websocket-Key", "Content-Length"} {
		delete(out.Header, name) // these headers apply only to the client's own connection
	}
	out.Header["Upgrade"] = []string{protocolWebSocket}
	out.ContentLength = -1
}

// completeHandshake sends the handshake response with the headers of w, and returns the writer for WebSocket data.
func (u *webSocketUpgrade) completeHandshake(w http.ResponseWriter) (http.ResponseWriter, error) {
	u.openedAt = time.Now()
	h := w.Header()
	for _, name := range []string{"Sec-Websocket-Accept", "Content-Length", "Content-Type", "Trailer"} {
		delete(h, name)
	}
	if u.key == "" {
		w.WriteHeader(http.StatusOK)
		close(u.opened)
		return w, nil
	}
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return w, fmt.Errorf("hijack the connection for a WebSocket: %w", err)
	}
	u.conn, u.src = conn, releaseBuffers(conn, buffered)
	_ = conn.SetDeadline(time.Time{}) // on failure, Write fails too
	var head bytes.Buffer
	sum := sha1.Sum([]byte(u.key + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11")) // RFC 6455, section 1.3
	fmt.Fprintf(&head, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: %s\r\nDate: %s\r\n",
		base64.StdEncoding.EncodeToString(sum[:]), time.Now().UTC().Format(http.TimeFormat))
	if err := h.Write(&head); err != nil {
		return w, err
	}
	head.WriteString("\r\n")
	_, err = conn.Write(head.Bytes())
	close(u.opened)
	return &hijackedResponseWriter{conn, h}, err
}

// releaseBuffers frees the 8 KiB of buffers of a hijacked connection, which net/http keeps reachable until the handler
// returns. It returns the client's stream.
func releaseBuffers(c net.Conn, buffered *bufio.ReadWriter) io.Reader {
	early, _ := buffered.Peek(buffered.Reader.Buffered()) // never fails
	*buffered.Reader, *buffered.Writer = bufio.Reader{}, bufio.Writer{}
	if len(early) == 0 {
		return c
	}
	return io.MultiReader(bytes.NewReader(early), c)
}

// hijackedResponseWriter is a response writer for a hijacked connection.
type hijackedResponseWriter struct {
	net.Conn
	header http.Header
}

// Header returns the headers of the handshake response.
func (h *hijackedResponseWriter) Header() http.Header { return h.header }

// WriteHeader does nothing, because the header has already been sent.
func (h *hijackedResponseWriter) WriteHeader(int) {}

// handshakeDuration returns how long the handshake took.
func (u *webSocketUpgrade) handshakeDuration(since time.Time) time.Duration {
	return u.openedAt.Sub(since)
}

// markActive resets the idle timeout.
func (u *webSocketUpgrade) markActive() { u.idleTimer.Reset(u.idleTimeout) }

// close stops the idle timer and closes a hijacked HTTP/1 connection. Streams close when their handler returns.
func (u *webSocketUpgrade) close() {
	close(u.done)
	if u.idleTimer != nil {
		u.idleTimer.Stop()
	}
	if u.conn != nil {
		_ = u.conn.Close() // the client may have closed it already
	}
}

// newReader returns the client's data stream for one attempt. Reads block until the upgrade succeeds, so a failed
// attempt consumes nothing.
func (u *webSocketUpgrade) newReader() io.ReadCloser {
	v := &webSocketAttemptReader{u: u, closed: make(chan struct{})}
	u.currentReader.Store(v)
	return v
}

// newEarlyReader is like newReader, for the copy of an attempt's stream that is sent before the peer has accepted. If that
// connection fails, the mesh may use the original on a new one, which then takes over again.
func (u *webSocketUpgrade) newEarlyReader(original io.Reader) io.ReadCloser {
	v := &webSocketAttemptReader{u: u, original: original, closed: make(chan struct{})}
	u.currentReader.Store(v)
	return v
}

// closeWebSocket cleans up after a WebSocket request.
func (p *Proxy) closeWebSocket(u *webSocketUpgrade) {
	p.tunnels.remove(&u.tunnel)
	if u.idleTimer != nil {
		p.metrics.openWebSockets.Dec()
	}
	u.close()
}

// webSocketAttemptReader reads the client's WebSocket data for a single attempt.
type webSocketAttemptReader struct {
	u        *webSocketUpgrade
	original io.Reader // see newEarlyReader; otherwise nil
	once     sync.Once
	closed   chan struct{}
}

// Read waits for the upgrade to complete, then reads from the client.
func (v *webSocketAttemptReader) Read(p []byte) (int, error) {
	if current := v.u.currentReader.Load(); current.original == io.Reader(v) {
		v.u.currentReader.CompareAndSwap(current, v)
	}
	select {
	case <-v.u.opened:
	case <-v.closed:
	case <-v.u.done:
	}
	select {
	case <-v.closed:
		return 0, http.ErrBodyReadAfterClose
	case <-v.u.done:
		return 0, io.EOF
	default:
	}
	if v.u.currentReader.Load() != v { // a later attempt has replaced this one
		return 0, http.ErrBodyReadAfterClose
	}
	n, err := v.u.src.Read(p)
	v.u.frameBudget.Refund(n)
	v.u.bytesReceived.Add(int64(n))
	v.u.markActive()
	return n, err
}

// SetReadDeadline lets the function's side interrupt a Read without a goroutine of its own. Only HTTP/1 supports it, once
// the WebSocket is open.
func (v *webSocketAttemptReader) SetReadDeadline(t time.Time) error {
	if v.u.conn == nil {
		return http.ErrNotSupported
	}
	return v.u.conn.SetReadDeadline(t)
}

// Close unblocks a Read that is waiting for the upgrade, but not one that is reading from the client.
func (v *webSocketAttemptReader) Close() error {
	v.once.Do(func() { close(v.closed) })
	return nil
}

// withHandshakeTimeout returns a context that is canceled with context.DeadlineExceeded after limit. Call
// stopTimer after a successful upgrade, because the request timeout does not apply to the open connection.
func withHandshakeTimeout(ctx context.Context, limit time.Duration) (_ context.Context, stopTimer func() bool, cancel context.CancelCauseFunc) {
	ctx, cancel = context.WithCancelCause(ctx)
	timer := time.AfterFunc(limit, func() { cancel(context.DeadlineExceeded) })
	return ctx, timer.Stop, cancel
}
