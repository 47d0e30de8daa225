package edgeproxy

import (
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// The first accepts fail for lack of file descriptors. Later connections are served, and one log line names the limit.
func TestGatewayAcceptsConnectionsAgainAfterRunningOutOfFileDescriptors(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var log logged
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), func(c *Config) {
		c.OnHTTP = &fullListener{Listener: l, left: 2}
		c.Logger = slog.New(slog.NewTextHandler(&log, nil))
	})
	run(t, p)
	r, _ := http.NewRequest("GET", "http://"+l.Addr().String()+"/", nil)
	r.Host = testHost
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	http.DefaultClient.CloseIdleConnections()
	equal(t, "status", resp.StatusCode, 200)
	equal(t, "lines that name the limit", strings.Count(log.String(), "LimitNOFILE"), 1)
}

// fullListener fails like a process that has run out of file descriptors.
type fullListener struct {
	net.Listener
	left int
}

func (l *fullListener) Accept() (net.Conn, error) {
	if l.left--; l.left >= 0 {
		return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", syscall.EMFILE)}
	}
	return l.Listener.Accept()
}

// logged is a log that a test reads while it is written.
type logged struct {
	mu sync.Mutex // guards b
	b  strings.Builder
}

func (l *logged) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logged) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// TestRefusedConnectionsAreLoggedWithCause covers each cause that an operator can fix.
func TestRefusedConnectionsAreLoggedWithCause(t *testing.T) {
	ca := newCA(t)
	named := &tls.Config{ServerName: testHost, InsecureSkipVerify: true}
	for name, c := range map[string]struct {
		change func(*Config)
		conf   *tls.Config
		before int // connections opened beforehand
		want   string
	}{
		"no PROXY header": {func(c *Config) { c.ProxyProtocol = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")} }, named, 0, "proxy_protocol"},
		"too many of one": {func(c *Config) { c.MaxConnsPerIP = 1 }, named, 1, "max_connections_per_ip"},
		"too many":        {func(c *Config) { c.MaxConns = 1 }, named, 1, "max_connections or"},
	} {
		t.Run(name, func(t *testing.T) {
			var log logged
			p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withTLS(t, ca), c.change, func(cfg *Config) {
				cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			})
			run(t, p)
			addr, _ := p.Addrs()
			for range c.before {
				conn, err := net.Dial("tcp", addr.String())
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
			}
			if conn, err := tls.Dial("tcp", addr.String(), c.conf); err == nil {
				conn.Close()
				t.Error("the connection was served")
			}
			if got := log.String(); strings.Count(got, c.want) != 1 {
				t.Errorf("want one line with %q, got %s", c.want, got)
			}
		})
	}
}
