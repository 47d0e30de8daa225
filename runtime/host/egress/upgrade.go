package egress

import (
	"context"
	"crypto/rand"
	"crypto/sha1"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
)

// webSocketProtocol is the only supported Upgrade protocol.
const webSocketProtocol = "websocket"

// Upgrade holds a WebSocket connection to an origin until the caller takes it. The caller relays the traffic after the
// proxying function has returned.
type Upgrade struct {
	requested atomic.Bool // the handshake of OpenWebSocket has been sent

	mu   sync.Mutex // guards conn
	conn io.ReadWriteCloser
}

type upgradeContextKey struct{}

// WithUpgrade returns a context that lets Next forward a WebSocket upgrade request. If the origin accepts, the response
// has status 101 and the returned Upgrade holds the connection.
func WithUpgrade(ctx context.Context) (context.Context, *Upgrade) {
	u := &Upgrade{}
	return context.WithValue(ctx, upgradeContextKey{}, u), u
}

type clientUpgradeKey struct{}

// OpenWebSocket sends a function's own WebSocket handshake through rt, which must lead to a Transport. The connection is
// nil unless the origin has accepted.
func OpenWebSocket(rt http.RoundTripper, r *http.Request) (*http.Response, io.ReadWriteCloser, error) {
	u := &Upgrade{}
	resp, err := rt.RoundTrip(r.WithContext(context.WithValue(r.Context(), clientUpgradeKey{}, u)))
	return resp, u.TakeConn(), err
}

// IsHandshake reports whether r is a client's WebSocket handshake with a context from WithUpgrade.
func IsHandshake(r *http.Request) bool {
	return r.Header["Upgrade"] != nil && webSocketUpgradeOf(r) != nil
}

// ForwardHandshake sends such a handshake to a server on this node. If the response has status 101, the request's Upgrade
// holds the connection. closed is called when there is no connection any more.
func ForwardHandshake(rt http.RoundTripper, r *http.Request, closed func()) (*http.Response, error) {
	u := webSocketUpgradeOf(r)
	r = r.Clone(r.Context())
	key := u.addHandshake(r.Header)
	resp, err := rt.RoundTrip(r)
	if err == nil && resp.StatusCode == http.StatusSwitchingProtocols {
		err = u.acceptHandshake(resp, key, closed, nil)
		resp.StatusCode = http.StatusSwitchingProtocols
	}
	if !u.hasConn() {
		closed()
	}
	return resp, err
}

// TakeConn returns the connection, or nil if there is none. The caller must close it.
func (u *Upgrade) TakeConn() io.ReadWriteCloser {
	u.mu.Lock()
	defer u.mu.Unlock()
	c := u.conn
	u.conn = nil
	return c
}

func (u *Upgrade) hasConn() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.conn != nil
}

// webSocketUpgradeOf returns the context's Upgrade if r requests a WebSocket, and nil otherwise.
func webSocketUpgradeOf(r *http.Request) *Upgrade {
	u, _ := r.Context().Value(upgradeContextKey{}).(*Upgrade)
	if u == nil || !strings.EqualFold(r.Header.Get("Upgrade"), webSocketProtocol) {
		return nil
	}
	return u
}

// addHandshake sets the WebSocket handshake headers (RFC 6455, section 4.1) and returns the key.
func (u *Upgrade) addHandshake(h http.Header) (key string) {
	var raw [16]byte
	_, _ = rand.Read(raw[:]) // never fails
	key = base64.StdEncoding.EncodeToString(raw[:])
	h["Connection"], h["Upgrade"], h["Sec-Websocket-Key"] = []string{"Upgrade"}, []string{webSocketProtocol}, []string{key}
	return key
}

// WebSocketAccept returns the Sec-WebSocket-Accept header that answers a handshake's key.
func WebSocketAccept(key string) string {
	sum := sha1.Sum([]byte(key + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"))
	return base64.StdEncoding.EncodeToString(sum[:])
}

// acceptHandshake verifies a 101 response against the handshake key and stores its connection.
func (u *Upgrade) acceptHandshake(resp *http.Response, key string, release func(), m *Metrics) error {
	conn, ok := resp.Body.(io.ReadWriteCloser)
	if !ok || !strings.EqualFold(resp.Header.Get("Upgrade"), webSocketProtocol) || resp.Header.Get("Sec-Websocket-Accept") != WebSocketAccept(key) {
		resp.Body.Close()
		return errors.New("the origin sent an invalid WebSocket handshake")
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.conn = &upgradedConn{conn, release, m}
	resp.Body = http.NoBody
	for _, name := range []string{"Connection", "Upgrade", "Sec-Websocket-Accept"} {
		delete(resp.Header, name)
	}
	resp.StatusCode = http.StatusOK // ReverseProxy would hijack the connection on 101
	return nil
}

// upgradedConn is a metered WebSocket connection to an origin. Closing it releases the request's slot.
type upgradedConn struct {
	io.ReadWriteCloser
	release func()
	metrics *Metrics // this is nil for a server on this node
}

// Read implements io.Reader.
func (c *upgradedConn) Read(p []byte) (int, error) {
	n, err := c.ReadWriteCloser.Read(p)
	if c.metrics != nil {
		c.metrics.receivedBytes.Add(float64(n))
	}
	return n, err
}

// Close implements io.Closer.
func (c *upgradedConn) Close() error {
	c.release()
	return c.ReadWriteCloser.Close()
}

// upgradeWriter restores the 101 status that Upgrade.acceptHandshake hid from ReverseProxy.
type upgradeWriter struct {
	http.ResponseWriter
	upgrade *Upgrade
}

// Unwrap is for http.ResponseController.
func (w *upgradeWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w *upgradeWriter) WriteHeader(status int) {
	if status == http.StatusOK && w.upgrade.hasConn() {
		status = http.StatusSwitchingProtocols
	}
	w.ResponseWriter.WriteHeader(status)
}

// upgradeTransport is the WebSocket-aware transport used by Next.
type upgradeTransport struct{ *Transport }

// RoundTrip sends a request, with a WebSocket handshake if its context has an Upgrade.
func (t upgradeTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	u, _ := r.Context().Value(upgradeContextKey{}).(*Upgrade)
	return t.send(r, u)
}
