package process

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// respondWith returns a dialer for a server that answers one request with a status.
func respondWith(status int) func(context.Context, string, string) (net.Conn, error) {
	return func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			if _, err := http.ReadRequest(bufio.NewReader(server)); err == nil {
				fmt.Fprintf(server, "HTTP/1.1 %d Status\r\nContent-Length: 0\r\n\r\n", status)
			}
		}()
		return client, nil
	}
}

func TestOnlyAProvenRevisionStartsWithAHealthPathThatIsNotFound(t *testing.T) {
	for _, c := range []struct {
		status         int
		proven, starts bool
	}{
		{http.StatusOK, false, true},
		{http.StatusNotFound, false, false},
		{http.StatusNotFound, true, true},
		{http.StatusServiceUnavailable, true, false},
	} {
		onSmallNode(t, func(t *testing.T, n *smallNode) {
			in := n.busyContainer("web", 100)
			in.pool.manifest.Health = "/up"
			in.pool.spec.Probe = httptest.NewRequest(http.MethodGet, "http://web.test/up", nil)
			in.pool.spec.Proven = c.proven
			s := newServer(in)
			s.transport.DialContext = respondWith(c.status)

			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			if err := s.awaitApp(ctx, time.Now()); (err == nil) != c.starts {
				t.Errorf("%+v: got %v", c, err)
			}
		})
	}
}
