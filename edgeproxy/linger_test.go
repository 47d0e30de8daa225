package edgeproxy

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// dialPlain opens a connection without TLS.
func dialPlain(t *testing.T, p *Proxy) *net.TCPConn {
	t.Helper()
	_, addr := p.Addrs()
	conn, err := net.Dial("tcp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(wsWatch))
	return conn.(*net.TCPConn)
}

// The client sends a large body before it reads. The guest responds without reading the body, and that response must
// not be lost.
func TestClientGetsResponseWhenGuestIgnoresLargeUpload(t *testing.T) {
	t.Parallel() // the test mostly waits
	ca := newCA(t)
	p := serving(t, ca, here, newLocal(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "log in first", http.StatusUnauthorized) }))
	const size = 20 << 20 // more than the buffers of both ends
	for name, dial := range map[string]func() net.Conn{
		"TLS":   func() net.Conn { c, _ := dial1(t, p, ca); return c },
		"plain": func() net.Conn { return dialPlain(t, p) },
	} {
		conn := dial()
		fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n", testHost, size)
		if _, err := conn.Write(make([]byte, size)); err != nil {
			t.Fatalf("%s: send: %v", name, err)
		}
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if b, err := io.ReadAll(resp.Body); resp.StatusCode != 401 || string(b) != "log in first\n" || err != nil {
			t.Errorf("%s: %s, %q, %v", name, resp.Status, b, err)
		}
	}
}

// Clients close their half of the connection after the request. A client that keeps reading gets the response, however
// long it takes. A client that is gone stops the guest.
func TestHalfClosedClientStillGetsResponse(t *testing.T) {
	started, ended := make(chan struct{}), make(chan struct{})
	local := newLocal(nil)
	local.handler = func(ctx context.Context, w http.ResponseWriter, r *http.Request) (Result, error) {
		if r.URL.Path == "/ever" {
			close(started)
			<-ctx.Done()
			close(ended)
			return Result{}, ctx.Err()
		}
		select {
		case <-ctx.Done():
			return Result{}, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
		_, err := fmt.Fprintf(w, "%s after a while", r.URL.Path)
		return Result{}, err
	}
	p := serving(t, newCA(t), here, local)

	conn := dialPlain(t, p)
	fmt.Fprintf(conn, "GET /one HTTP/1.1\r\nHost: %s\r\n\r\nGET /two HTTP/1.1\r\nHost: %s\r\n\r\n", testHost, testHost)
	_ = conn.CloseWrite()
	in := bufio.NewReader(conn)
	for _, want := range []string{"/one", "/two"} {
		resp, err := http.ReadResponse(in, nil)
		if err != nil {
			t.Fatal(err)
		}
		if b, err := io.ReadAll(resp.Body); string(b) != want+" after a while" || err != nil {
			t.Errorf("%q, %v", b, err)
		}
	}
	if rest, err := io.ReadAll(in); len(rest) > 0 || err != nil {
		t.Errorf("after the answers: %q, %v", rest, err)
	}

	balanced := serving(t, newCA(t), here, local, func(c *Config) { c.ProxyProtocol = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")} })
	_, addr := balanced.Addrs()
	behind := dialFrom(t, "127.0.0.1", addr)
	fmt.Fprintf(behind, "PROXY TCP4 198.51.100.1 203.0.113.1 5000 80\r\nGET /balanced HTTP/1.0\r\nHost: %s\r\n\r\n", testHost)
	_ = behind.(*net.TCPConn).CloseWrite()
	if b, err := io.ReadAll(behind); !strings.HasSuffix(string(b), "/balanced after a while") || err != nil {
		t.Errorf("behind a load balancer: %q, %v", b, err)
	}

	old := dialPlain(t, p)
	fmt.Fprintf(old, "GET /old HTTP/1.0\r\nHost: %s\r\n\r\n", testHost)
	_ = old.CloseWrite()
	if b, err := io.ReadAll(old); !strings.HasPrefix(string(b), "HTTP/1.0 200 OK\r\n") || !strings.HasSuffix(string(b), "/old after a while") || err != nil {
		t.Errorf("HTTP/1.0: %q, %v", b, err)
	}

	gone := dialPlain(t, p)
	fmt.Fprintf(gone, "GET /ever HTTP/1.1\r\nHost: %s\r\n\r\n", testHost)
	<-started
	gone.Close()
	select {
	case <-ended:
	case <-time.After(wsWatch):
		t.Error("the guest runs on for nobody")
	}
}
