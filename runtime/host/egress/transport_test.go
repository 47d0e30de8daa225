package egress

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/poll"
)

// loopback returns an Egress whose functions may reach one address, under the name a.test.
func loopback(t *testing.T, addr string, l Limits) (e *Egress, origin string) {
	t.Helper()
	_, port, _ := net.SplitHostPort(addr)
	return newEgress(t, Config{Resolver: one("a.test", "127.0.0.1"), Guard: Guard{Allow: networks(t, addr)}, Limits: l}), "http://a.test:" + port
}

func TestUnlistedOriginsAreDenied(t *testing.T) {
	v := newVictim(t)
	var log bytes.Buffer
	e := newEgress(t, Config{
		Resolver: one("a.test", "127.0.0.1"), Guard: Guard{Allow: networks(t, "127.0.0.0/8")},
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})
	tr := newTransport(t, e, "https://a.test:"+v.port, "http://b.test:"+v.port)
	for _, url := range []string{
		"http://a.test:" + v.port, "http://127.0.0.1:" + v.port, "http://u:p@b.test:" + v.port, "ftp://b.test", "http://b.test", "//b.test", "http://other.internal/",
	} {
		_, err := get(t, tr, url)
		denied(t, url, err)
	}
	_, err := get(t, tr, "http://a.test:"+v.port)
	if want := `list "http://a.test:` + v.port + `" under outbound in perigee.toml`; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
	r, _ := http.NewRequest(http.MethodConnect, "http://b.test:"+v.port, nil)
	_, err = tr.RoundTrip(r)
	denied(t, "CONNECT", err)
	if v.accepted.Load() != 0 {
		t.Error("a connection was made")
	}
	if n := strings.Count(log.String(), "\n"); n != 1 || !strings.Contains(log.String(), "rule=not-listed") || !strings.Contains(log.String(), "function=f") {
		t.Errorf("want one line, with function and rule: %s", log.String())
	}
	if _, err := e.Transport("f", []string{"tcp://*"}); err == nil {
		t.Error("an invalid entry is accepted")
	}
	if _, err := New(Config{Limits: Limits{MaxNodeConns: -1}}); err == nil {
		t.Error("a negative limit is accepted")
	}
}

func TestProxyEnvironmentIsIgnored(t *testing.T) {
	v := newVictim(t)
	for _, name := range []string{"HTTP_PROXY", "http_proxy", "HTTPS_PROXY", "ALL_PROXY"} {
		t.Setenv(name, "http://127.0.0.1:"+v.port)
	}
	e, o := loopback(t, serve(t, http.NotFoundHandler()), Limits{})
	e.cfg.Guard.Allow = networks(t, "127.0.0.0/8")
	if resp, err := get(t, newTransport(t, e, o), o); err != nil || resp.StatusCode != 404 {
		t.Errorf("%v %v", resp, err)
	}
	if v.accepted.Load() != 0 {
		t.Error("the proxy of the environment was asked")
	}
}

func TestHopByHopAndInternalHeadersAreNotSent(t *testing.T) {
	var got *http.Request
	var body string
	addr := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		got, body = r, string(b)
		w.Header().Set("Content-Encoding", "gzip")
		w.Header().Set("Trailer", "X-Sum")
		w.Header().Set("Perigee-Replay", "primary")
		_, _ = io.WriteString(w, "not gzip")
		w.Header().Set("X-Sum", "8")
	}))
	e, o := loopback(t, addr, Limits{})
	r, _ := http.NewRequestWithContext(t.Context(), "POST", o+"/p%2fq?x=1#f", struct{ io.Reader }{strings.NewReader("streamed")})
	r.Host = "tenant.test"
	r.Header = http.Header{
		"X-A": {"1", "2"}, "Connection": {"X-Named, keep-alive"}, "X-Named": {"x"}, "Perigee-Hop-Depth": {"0"}, "perigee-region": {"x"},
		"Te": {"gzip"}, "Upgrade": {"websocket"}, "Proxy-Authorization": {"x"}, "Keep-Alive": {"x"},
	}
	resp, err := newTransport(t, e, o).RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil || string(b) != "not gzip" || resp.Trailer.Get("X-Sum") != "8" || resp.Request != r {
		t.Errorf("response %q, %v, trailer %v", b, err, resp.Trailer)
	}
	if resp.Header.Get("Perigee-Replay") != "" {
		t.Error("the origin can ask for a replay")
	}
	if got.Host != "tenant.test" || got.RequestURI != "/p%2fq?x=1" || body != "streamed" || len(got.Header["X-A"]) != 2 {
		t.Errorf("got %s %s %q %v", got.Host, got.RequestURI, body, got.Header)
	}
	for name := range got.Header {
		switch name {
		case "X-A", "User-Agent":
		default:
			t.Errorf("sent %s: %v", name, got.Header[name])
		}
	}
	if r.Host != "tenant.test" || len(r.Header) != 9 {
		t.Error("the caller's request was changed")
	}
}

func TestProxyDoesNotPassOnTheGatewaysConnectingIP(t *testing.T) {
	addr := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Got", r.Header.Get(connectingIPHeader))
	}))
	e, o := loopback(t, addr, Limits{})
	for want, header := range map[string]http.Header{
		"":          {connectingIPHeader: {"192.0.2.7"}, "X-Forwarded-For": {"192.0.2.7, 192.0.2.7"}, "Perigee-Request-Id": {"1"}},
		"192.0.2.7": {connectingIPHeader: {"192.0.2.7"}, "X-Forwarded-For": {"192.0.2.7"}},
		"192.0.2.8": {connectingIPHeader: {"192.0.2.8"}, "X-Forwarded-For": {"192.0.2.7"}, "Perigee-Request-Id": {"1"}},
	} {
		r, _ := http.NewRequestWithContext(t.Context(), "GET", o, nil)
		r.Header = header
		resp, err := newTransport(t, e, o).RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if got := resp.Header.Get("X-Got"); got != want {
			t.Errorf("%v: the origin got %q, want %q", header, got, want)
		}
	}
}

// gRPC needs HTTP/2 with any origin scheme, and its servers require "TE: trailers".
func TestGRPCUsesHTTP2WithTrailers(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %s", r.Proto, r.Header["Te"])
	}))
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	defer s.Close()
	e, o := loopback(t, s.Listener.Addr().String(), Limits{})
	tr := newTransport(t, e, o)
	h2c := strings.Replace(o, "http:", "h2c:", 1)
	r, _ := http.NewRequestWithContext(t.Context(), "GET", h2c+"/", nil)
	if _, err := tr.RoundTrip(r); err == nil || !strings.Contains(err.Error(), h2c) {
		t.Errorf("an origin that is listed with another scheme: %v", err)
	}
	resp, err := newTransport(t, e, h2c).RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.Proto != "HTTP/2.0" {
		t.Errorf("an h2c origin was asked by %s", resp.Proto)
	}
	for kind, want := range map[string]string{
		"application/grpc": "HTTP/2.0 [trailers]", "application/grpc+proto": "HTTP/2.0 [trailers]", "application/grpc-web": "HTTP/1.1 [trailers]", "text/plain": "HTTP/1.1 [trailers]",
	} {
		r, _ := http.NewRequestWithContext(t.Context(), "POST", o+"/", strings.NewReader("x"))
		r.Header = http.Header{"Content-Type": {kind}, "Te": {"trailers"}}
		resp, err := tr.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		if b, err := io.ReadAll(resp.Body); string(b) != want || err != nil {
			t.Errorf("%s: %q, %v; want %q", kind, b, err, want)
		}
		resp.Body.Close()
	}
}

func TestRedirectsAreNotFollowed(t *testing.T) {
	asked := 0
	addr := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked++
		http.Redirect(w, r, "/again", http.StatusFound)
	}))
	e, o := loopback(t, addr, Limits{})
	if resp, err := get(t, newTransport(t, e, o), o); err != nil || resp.StatusCode != http.StatusFound || asked != 1 {
		t.Errorf("%v %v, asked %d times", resp, err, asked)
	}
}

func TestTLSVerifiesOriginAndNegotiatesHTTP2(t *testing.T) {
	start := func(set func(*tls.Config)) (*Transport, string) {
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Proto) }))
		s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, 0)
		s.TLS = &tls.Config{}
		set(s.TLS)
		s.EnableHTTP2 = s.TLS.MaxVersion == 0
		s.StartTLS()
		t.Cleanup(s.Close)
		addr := s.Listener.Addr().String()
		_, port, _ := net.SplitHostPort(addr)
		e := newEgress(t, Config{Resolver: one("example.com", "127.0.0.1"), Guard: Guard{Allow: networks(t, addr)}})
		tr := newTransport(t, e, "https://example.com:"+port)
		var unknown x509.UnknownAuthorityError
		if _, err := get(t, tr, "https://example.com:"+port); s.TLS.MaxVersion == 0 && !errors.As(err, &unknown) {
			t.Errorf("an unknown authority: %v", err)
		}
		tr.http.TLSClientConfig.RootCAs = x509.NewCertPool()
		tr.http.TLSClientConfig.RootCAs.AddCert(s.Certificate())
		return tr, "https://example.com:" + port
	}
	tr, url := start(func(*tls.Config) {})
	resp, err := get(t, tr, url)
	if err != nil {
		t.Fatal(err)
	}
	if b, _ := io.ReadAll(resp.Body); string(b) != "HTTP/2.0" {
		t.Errorf("spoke %s", b)
	}
	tr, url = start(func(c *tls.Config) { c.MinVersion, c.MaxVersion = tls.VersionTLS10, tls.VersionTLS11 })
	if _, err := get(t, tr, url); err == nil {
		t.Error("TLS 1.1 is spoken")
	}
}

func TestFunctionsDoNotShareConnections(t *testing.T) {
	remotes := map[string]bool{}
	addr := serve(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { remotes[r.RemoteAddr] = true }))
	e, o := loopback(t, addr, Limits{})
	for range 2 { // two functions
		tr := newTransport(t, e, o)
		for range 3 {
			resp, err := get(t, tr, o)
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
	}
	if len(remotes) != 2 {
		t.Errorf("%d connections for two functions, want one each", len(remotes))
	}
}

func limited(t *testing.T, what string, err error) {
	t.Helper()
	var l *LimitError
	if !errors.As(err, &l) || !l.Limited() {
		t.Errorf("%s: got %v, want a limit", what, err)
	}
}

func TestRequestConnectionAndSizeLimitsAreEnforced(t *testing.T) {
	hold := make(chan struct{})
	defer close(hold)
	addr := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/large":
			_, _ = w.Write(make([]byte, 2000))
		case "/head":
			w.Header().Set("X", strings.Repeat("x", 9000))
		case "/late":
			select {
			case <-r.Context().Done():
			case <-hold:
			}
		}
	}))
	t.Run("requests of a function", func(t *testing.T) {
		e, o := loopback(t, addr, Limits{MaxNodeRequests: 3})
		tr := newTransport(t, e, o)
		first, err := get(t, tr, o)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := get(t, tr, o); err != nil {
			t.Fatal(err)
		}
		_, err = get(t, tr, o)
		limited(t, "a third", err)
		neighbour := newTransport(t, e, o)
		neighbour.function = "neighbour"
		other, err := get(t, neighbour, o)
		if err != nil {
			t.Fatalf("another function: %v", err)
		}
		other.Body.Close()
		first.Body.Close()
		first.Body.Close() // a second Close must not release another slot
		if _, err := get(t, tr, o); err != nil {
			t.Errorf("after one ended: %v", err)
		}
		_, err = get(t, tr, o)
		limited(t, "a third again", err)
	})
	t.Run("requests of the node", func(t *testing.T) {
		e, o := loopback(t, addr, Limits{MaxNodeRequests: 1})
		held, err := get(t, newTransport(t, e, o), o)
		if err != nil {
			t.Fatal(err)
		}
		tr := newTransport(t, e, o)
		_, err = get(t, tr, o)
		limited(t, "a second", err)
		if e.requestSlots.heldBy(tr) != 0 {
			t.Error("the function's place is lost")
		}
		held.Body.Close()
	})
	t.Run("connections", func(t *testing.T) {
		e, o := loopback(t, addr, Limits{MaxNodeConns: 1, DialTimeout: 500 * time.Millisecond})
		e.cfg.Resolver.(*names).sets["b.test"] = e.cfg.Resolver.(*names).sets["a.test"]
		other := strings.Replace(o, "a.test", "b.test", 1)
		tr := newTransport(t, e, o, other)
		resp, err := get(t, tr, o+"/large")
		if err != nil {
			t.Fatal(err)
		}
		_, err = get(t, tr, other)
		limited(t, "a second connection", err)
		_, _ = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		poll.Until(t, "an idle connection gives up its place", func() bool {
			_, err := get(t, tr, other)
			return err == nil
		})
	})
	t.Run("response", func(t *testing.T) {
		e, o := loopback(t, addr, Limits{MaxResponseBytes: 1999, MaxHeaderBytes: 4000})
		tr := newTransport(t, e, o)
		resp, err := get(t, tr, o+"/large")
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.ReadAll(resp.Body)
		limited(t, "a large response", err)
		if _, err := get(t, tr, o+"/head"); err == nil {
			t.Error("a large head is accepted")
		}
	})
	t.Run("time", func(t *testing.T) {
		e, o := loopback(t, addr, Limits{HeaderTimeout: 20 * time.Millisecond, DialTimeout: 20 * time.Millisecond})
		tr := newTransport(t, e, o)
		slow, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		late, _ := http.NewRequestWithContext(slow, "GET", o+"/late", nil)
		if _, err := tr.RoundTrip(late); !isTimeout(err) || slow.Err() != nil {
			t.Errorf("no head: %v", err)
		}
		tr.Close()
		e.cfg.Resolver.(*names).block = true
		if _, err := get(t, tr, o); !isTimeout(err) {
			t.Errorf("no address: %v", err)
		}
		e, o = loopback(t, addr, Limits{})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(20*time.Millisecond, cancel)
		r, _ := http.NewRequestWithContext(ctx, "GET", o+"/late", nil)
		if _, err := newTransport(t, e, o).RoundTrip(r); !errors.Is(err, context.Canceled) {
			t.Errorf("the request's end: %v", err)
		}
	})
}
