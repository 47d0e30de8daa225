package egress

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// droppingOrigin is an HTTPS origin that can lose its latest connection. It counts only the connections that carry a
// request, because package http may dial one that it then does not need.
type droppingOrigin struct {
	transport       *Transport
	url             string
	latest          atomic.Pointer[net.TCPConn]
	conns, requests atomic.Int32
}

// newDroppingOrigin returns an origin to which the transport has one idle connection. The path /reset closes the
// connection instead of responding, if it is the first. The path /slow responds after two seconds.
func newDroppingOrigin(t *testing.T, http2 bool) *droppingOrigin {
	type connKey struct{}
	o := &droppingOrigin{}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn := r.Context().Value(connKey{}).(*net.TCPConn)
		if o.latest.Swap(conn) != conn {
			o.conns.Add(1)
		}
		o.requests.Add(1)

		switch {
		case r.URL.Path == "/reset" && o.conns.Load() == 1:
			conn.Close()
		case r.URL.Path == "/slow":
			time.Sleep(2 * repeatableAckTimeout)
		}
	}))
	server.EnableHTTP2 = http2
	server.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, c.(*tls.Conn).NetConn())
	}
	server.StartTLS()
	t.Cleanup(server.Close)
	e, _ := loopback(t, server.Listener.Addr().String(), Limits{})
	o.transport, o.url = newTransport(t, e, server.URL), server.URL
	o.transport.http.TLSClientConfig.RootCAs = server.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	if err := o.send(t, "GET", "/", nil); err != nil {
		t.Fatal(err)
	}
	return o
}

func (o *droppingOrigin) send(t *testing.T, method, path string, body io.Reader) error {
	r, err := http.NewRequestWithContext(t.Context(), method, o.url+path, body)
	if err != nil {
		return err
	}
	resp, err := o.transport.RoundTrip(r)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// dropSilently discards all packets that arrive on the latest connection, as a NAT does that has forgotten it.
func (o *droppingOrigin) dropSilently(t *testing.T) {
	raw, err := o.latest.Load().SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	_ = raw.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll)
	})
	if err != nil {
		t.Skipf("this machine cannot filter a socket: %v", err)
	}
}

func TestOnlySafeRequestsAreRepeatedAfterIdleConnectionFails(t *testing.T) {
	t.Parallel()
	for protocol, http2 := range map[string]bool{"HTTP1": false, "HTTP2": true} {
		for _, c := range []struct {
			name, method, path string
			silent, fails      bool
			conns, requests    int32
		}{
			{name: "dropped silently", method: "GET", path: "/", silent: true, conns: 2, requests: 2},
			{name: "closed during GET", method: "GET", path: "/reset", conns: 2, requests: 3},
			{name: "closed during POST", method: "POST", path: "/reset", fails: true, conns: 1, requests: 2},
			{name: "slow response", method: "GET", path: "/slow", conns: 1, requests: 2},
		} {
			t.Run(protocol+" "+c.name, func(t *testing.T) {
				t.Parallel()
				o := newDroppingOrigin(t, http2)
				if c.path != "/reset" {
					time.Sleep(minWatchedIdleTime + 200*time.Millisecond)
				}
				if c.silent {
					o.dropSilently(t)
				}
				var body io.Reader
				if c.method == "POST" {
					body = strings.NewReader("order")
				}
				err := o.send(t, c.method, c.path, body)
				if (err != nil) != c.fails || o.conns.Load() != c.conns || o.requests.Load() != c.requests {
					t.Errorf("error %v after %d connections and %d requests, want %+v", err, o.conns.Load(), o.requests.Load(), c)
				}
			})
		}
	}
}
