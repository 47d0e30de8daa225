package websocket

import (
	"context"
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/coder/websocket"

	"github.com/perigee-edge/perigee/runtime/host/egress"
)

const dialTimeout = 30 * time.Second

// maxRefusalBytes limits the body that Handshake.Responded gets.
const maxRefusalBytes = 64 << 10

// Handshake is the request that opens a WebSocket.
type Handshake struct {
	URL       string
	Protocols []string
	Header    http.Header

	// Responded, if it is not nil, gets the server's response, with the start of its body if the server has refused.
	Responded func(status int, header http.Header, body []byte)
}

// Dial connects to a ws: or wss: URL through a function's outbound transport, which applies its rules. It calls opened
// with the subprotocol or the error, and then runs the client's side of the connection until it is closed or ctx is done.
func (c *Conn) Dial(ctx context.Context, outbound http.RoundTripper, h Handshake, opened func(protocol string, err error)) {
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	go func() {
		select {
		case <-c.closing:
			cancel()
		case <-dialCtx.Done():
		}
	}()
	t := &clientTransport{outbound: outbound, responded: h.Responded}
	client := &http.Client{Transport: t, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	ws, resp, err := websocket.Dial(dialCtx, h.URL, &websocket.DialOptions{
		HTTPClient:   client,
		HTTPHeader:   h.Header,
		Subprotocols: h.Protocols,
	})
	cancel()
	if err != nil {
		if t.err != nil {
			err = t.err // without the library's prefixes
		} else if resp != nil && resp.StatusCode != http.StatusSwitchingProtocols {
			err = fmt.Errorf("the server refused the handshake with status %d", resp.StatusCode) // deployed programs parse this
		}
		opened("", err)
		c.Abort()
		return
	}
	opened(ws.Subprotocol(), nil)
	c.run(ctx, ws, t)
}

// clientTransport makes one handshake for the library, and then is the connection.
type clientTransport struct {
	outbound  http.RoundTripper
	responded func(int, http.Header, []byte)
	conn      io.ReadWriteCloser
	check     closeCheck
	err       error
}

// RoundTrip translates between the library's handshake and that of package egress, which verifies a key of its own.
func (t *clientTransport) RoundTrip(r *http.Request) (resp *http.Response, err error) {
	sum := sha1.Sum([]byte(r.Header.Get("Sec-Websocket-Key") + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11")) // RFC 6455, section 1.3
	resp, t.conn, t.err = egress.OpenWebSocket(t.outbound, r)
	if t.conn != nil {
		resp.StatusCode = http.StatusSwitchingProtocols
	}
	if t.err == nil && t.responded != nil {
		body, _ := io.ReadAll(io.LimitReader(resp.Body, maxRefusalBytes)) // the status counts even without the whole body
		t.responded(resp.StatusCode, resp.Header, body)
	}
	if t.conn == nil {
		return resp, t.err
	}
	resp.Body = t
	resp.Header.Set("Connection", "Upgrade")
	resp.Header.Set("Upgrade", "websocket")
	resp.Header.Set("Sec-Websocket-Accept", base64.StdEncoding.EncodeToString(sum[:]))
	return resp, nil
}

func (t *clientTransport) Read(p []byte) (int, error) { return t.check.read(t.conn, p) }

func (t *clientTransport) Write(p []byte) (int, error) {
	n, err := t.conn.Write(p)
	return n, disconnected(err)
}

func (t *clientTransport) Close() error { return t.conn.Close() }
