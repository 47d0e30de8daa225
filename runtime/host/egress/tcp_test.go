package egress

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

// The manifest entry must match the exact host and port.
func TestDialNeedsManifestEntryAndAllowedAddress(t *testing.T) {
	addr := serve(t, http.NotFoundHandler())
	e, _ := loopback(t, addr, Limits{})
	_, port, _ := net.SplitHostPort(addr)
	v := newVictim(t) // an address that the operator does not allow
	tr := newTransport(t, e, "tcp://a.test:"+port, "tcp://a.test:"+v.port, "http://b.test:"+port)
	c, err := tr.Dial(t.Context(), "A.test:"+port)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := io.WriteString(c, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if b, err := io.ReadAll(c); err != nil || !strings.Contains(string(b), "404") {
		t.Errorf("%q, %v", b, err)
	}
	for address, want := range map[string]string{
		"a.test:" + v.port: "loopback", "b.test:" + port: "not-listed", "127.0.0.1:" + port: "not-listed", "a.test": "missing port", "a.test:x": "port", "": "missing port",
	} {
		_, err := tr.Dial(t.Context(), address)
		if denied(t, address, err); err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", address, err, want)
		}
	}
	if v.accepted.Load() != 0 {
		t.Error("a connection was made")
	}
	_, err = get(t, tr, "tcp://a.test:"+port)
	denied(t, "HTTP to it", err)
}
