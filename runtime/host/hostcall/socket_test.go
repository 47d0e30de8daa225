package hostcall

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"io"
	"net"
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee/runtime/abi/tcp"
)

// connectTo returns a guest and its connection to a server on loopback.
func connectTo(t *testing.T, serve func(net.Conn)) (*guest, any) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		if conn, err := l.Accept(); err == nil {
			defer conn.Close()
			serve(conn)
		}
	}()
	set := tcp.NewSet(func(ctx context.Context, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}, func(int64) bool { return true })
	t.Cleanup(set.Close)
	g := newGuest(t)
	g.host.Connect = func(address string) *tcp.Socket { return set.Open(context.Background(), address) }
	return g, g.must("socket.connect", "127.0.0.1", l.Addr().(*net.TCPAddr).Port)
}

func (g *guest) wait(handle any, condition string) {
	g.must("socket.wait", handle, condition)
	event := g.TakeEvent()
	for wake := event(); wake != nil; wake = event() {
		<-wake
	}
}

func TestSocketTLSVerifiesServer(t *testing.T) {
	server := httptest.NewTLSServer(nil) // only for its certificate
	server.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for _, tt := range []struct {
		name, plaintext, code string
		options               object
	}{
		{"from the start", "", "", object{"serverName": "127.0.0.1", "ca": ca}},
		{"after plaintext", "STARTTLS", "", object{"serverName": "127.0.0.1", "ca": ca}},
		{"without verification", "", "", object{"serverName": "wrong.test", "insecure": true}},
		{"unknown CA", "", "DEPTH_ZERO_SELF_SIGNED_CERT", object{"serverName": "127.0.0.1", "anyName": true}},
		{"wrong name", "", "ERR_TLS_CERT_ALTNAME_INVALID", object{"serverName": "wrong.test", "ca": ca}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			g, h := connectTo(t, func(conn net.Conn) {
				_, _ = io.CopyN(io.Discard, conn, int64(len(tt.plaintext)))
				secured := tls.Server(conn, server.TLS)
				request, _ := io.ReadAll(secured)
				_, _ = secured.Write(request)
			})
			if tt.plaintext != "" {
				g.wait(h, "write")
				g.must("socket.write", h, tt.plaintext)
			}
			g.must("socket.startTLS", h, tt.options)
			g.wait(h, "open")
			for _, result := range []any{g.try("socket.info", h), g.try("socket.write", h, "secret")} {
				if codeOf(result) != tt.code {
					t.Fatalf("got %v, want the error code %q", result, tt.code)
				}
			}
			if tt.code == "" {
				g.must("socket.end", h)
				g.wait(h, "read")
				wantBytes(t, "the echo", g.bytes("socket.read", h), []byte("secret"))
			}
		})
	}
}

func TestStartTLSRejectsUnreadPlaintext(t *testing.T) {
	g, h := connectTo(t, func(conn net.Conn) {
		_, _ = io.WriteString(conn, "injected")
		_, _ = io.Copy(io.Discard, conn)
	})
	g.wait(h, "read")
	if g.try("socket.startTLS", h, object{"serverName": "127.0.0.1"}) == nil {
		t.Error("TLS started although unread plaintext was waiting")
	}
}

// An unresponsive server must not keep a closed connection open.
func TestCloseAbortsPendingHandshake(t *testing.T) {
	progress := make(chan error)
	g, h := connectTo(t, func(conn net.Conn) {
		_, err := conn.Read(make([]byte, 1))
		progress <- err
		_, _ = io.Copy(io.Discard, conn)
		close(progress)
	})
	g.must("socket.startTLS", h, object{"serverName": "127.0.0.1"})
	if err := <-progress; err != nil {
		t.Fatal(err)
	}
	g.Close()
	<-progress
}
