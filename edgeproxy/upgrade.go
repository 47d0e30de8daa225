package edgeproxy

import (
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

// webSocket is the only supported upgrade protocol.
const webSocket = "websocket"

// headerProtocol is the pseudo-header in which net/http exposes the protocol of an HTTP/2 extended CONNECT.
const headerProtocol = ":protocol"

// upgrade is a client's WebSocket request, made with Upgrade over HTTP/1 (RFC 6455) or with extended CONNECT over
// HTTP/2 and HTTP/3 (RFC 8441, RFC 9220). All three are normalized to a GET with an Upgrade header, followed by a 101
// response and a bidirectional stream. The function has exited by then, because an instance per connection would cost
// megabytes. httputil.ReverseProxy is not used because it supports upgrades only over HTTP/1.
type upgrade struct {
	key    string // Sec-WebSocket-Key; "" = extended CONNECT, which has none
	src    io.Reader
	budget *conn.FrameBudget // the connection's HTTP/2 frame budget, or nil
	conn   net.Conn          // the hijacked HTTP/1 connection, once open
	opened chan struct{}     // closed when src may be read
	over   chan struct{}     // closed when the request finishes
	tunnel tunnel
	limit  time.Duration // idle timeout: the longer of limits.timeout and the connection idle timeout
	until  time.Time     // deadline for the response header
	idle   *time.Timer   // nil until the WebSocket is open

	lift     func() bool                 // stops the handshake timeout
	view     atomic.Pointer[upgradeView] // reader of the latest attempt
	received atomic.Int64
	began    time.Time // when the WebSocket opened
}

// headWait is the WebSocket handshake timeout for functions that have no timeout.
const headWait = time.Minute

// noLimit is longer than any process runs.
const noLimit = 1000 * 24 * time.Hour

// upgradeOf detects a WebSocket handshake and returns the normalized request. The upgrade is nil if none was requested
// or it is unsupported, since servers may ignore Upgrade.
func upgradeOf(w http.ResponseWriter, r *http.Request) (*http.Request, *upgrade) {
	if r.Method != http.MethodConnect && (r.Method != http.MethodGet || r.ProtoMajor != 1 || len(r.Header["Upgrade"]) == 0) {
		return r, nil
	}
	u := &upgrade{opened: make(chan struct{}), over: make(chan struct{})}
	protocol := r.Header.Get("Upgrade")
	switch {
	case r.Method == http.MethodConnect && r.ProtoMajor == 2 && len(r.Header[headerProtocol]) == 1:
		protocol = r.Header[headerProtocol][0]
	case r.Method == http.MethodConnect && r.ProtoMajor == 3:
		protocol = r.Proto // quic-go stores :protocol in Proto
	case r.ProtoMajor == 1 && r.ProtoMinor > 0 && hasElement(r.Header["Connection"], "upgrade") && r.ContentLength == 0:
		_, ok := w.(http.Hijacker)
		u.key = r.Header.Get("Sec-Websocket-Key")
		if raw, err := base64.StdEncoding.DecodeString(u.key); !ok || err != nil || len(raw) != 16 {
			return r, nil
		}
	default:
		return r, nil
	}
	if !strings.EqualFold(protocol, webSocket) {
		return r, nil
	}
	c := *r
	c.Method, c.Header = http.MethodGet, maps.Clone(r.Header)
	delete(c.Header, headerProtocol)
	if r.ProtoMajor == 3 {
		c.Proto = "HTTP/3.0"
	}
	u.src, c.Body, c.ContentLength = r.Body, http.NoBody, 0
	return &c, u
}

// addUpgradeHeaders turns an outgoing request into a WebSocket upgrade request.
func (u *upgrade) addUpgradeHeaders(out *http.Request) {
	for _, name := range []string{"Sec-Websocket-Key", "Content-Length"} {
		delete(out.Header, name) // specific to the client's connection
	}
	out.Header["Upgrade"] = []string{webSocket}
	out.ContentLength = -1
}

// open sends the handshake response with the headers of w, and returns the writer for WebSocket data.
func (u *upgrade) open(w http.ResponseWriter) (http.ResponseWriter, error) {
	u.began = time.Now()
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
		return w, fmt.Errorf("take over the connection: %w", err)
	}
	u.conn, u.src = conn, buffered.Reader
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
	return &hijacked{conn, h}, err
}

// hijacked is a response writer for a hijacked connection.
type hijacked struct {
	net.Conn
	header http.Header
}

// Header returns the fields that were sent.
func (h *hijacked) Header() http.Header { return h.header }

// WriteHeader does nothing, because the header has already been sent.
func (h *hijacked) WriteHeader(int) {}

// took returns how long the handshake took.
func (u *upgrade) took(since time.Time) time.Duration { return u.began.Sub(since) }

// markActive resets the idle timeout.
func (u *upgrade) markActive() { u.idle.Reset(u.limit) }

// close stops the idle timer and closes a hijacked HTTP/1 connection. Streams close when their handler returns.
func (u *upgrade) close() {
	close(u.over)
	if u.idle != nil {
		u.idle.Stop()
	}
	if u.conn != nil {
		_ = u.conn.Close() // the client may have closed it already
	}
}

// reader returns the client's data stream for one attempt. Reads block until the upgrade succeeds, so a failed attempt
// consumes nothing.
func (u *upgrade) reader() io.ReadCloser {
	v := &upgradeView{u: u, closed: make(chan struct{})}
	u.view.Store(v)
	return v
}

// endTunnel cleans up after a WebSocket request.
func (p *Proxy) endTunnel(u *upgrade) {
	p.tunnels.remove(&u.tunnel)
	if u.idle != nil {
		p.metrics.webSockets.Dec()
	}
	u.close()
}

// upgradeView reads the client's WebSocket data for a single attempt.
type upgradeView struct {
	u      *upgrade
	once   sync.Once
	closed chan struct{}
}

// Read waits for the upgrade to complete, then reads from the client.
func (v *upgradeView) Read(p []byte) (int, error) {
	select {
	case <-v.u.opened:
	case <-v.closed:
	case <-v.u.over:
	}
	select {
	case <-v.closed:
		return 0, http.ErrBodyReadAfterClose
	case <-v.u.over:
		return 0, io.EOF
	default:
	}
	if v.u.view.Load() != v { // a later attempt has replaced this one
		return 0, http.ErrBodyReadAfterClose
	}
	n, err := v.u.src.Read(p)
	v.u.budget.Refund(n)
	v.u.received.Add(int64(n))
	v.u.markActive()
	return n, err
}

// Close unblocks a Read that is waiting for the upgrade, but not one that is reading from the client.
func (v *upgradeView) Close() error {
	v.once.Do(func() { close(v.closed) })
	return nil
}

// withHandshakeTimeout returns a context that is canceled with context.DeadlineExceeded after limit. Call lift after a
// successful upgrade, because the request timeout does not apply to the open connection.
func withHandshakeTimeout(ctx context.Context, limit time.Duration) (_ context.Context, lift func() bool, cancel context.CancelCauseFunc) {
	ctx, cancel = context.WithCancelCause(ctx)
	timer := time.AfterFunc(limit, func() { cancel(context.DeadlineExceeded) })
	return ctx, timer.Stop, cancel
}
