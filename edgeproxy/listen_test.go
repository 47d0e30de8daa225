package edgeproxy

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/caddyserver/certmagic"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

func TestServesHTTPSWithIssuedCertificate(t *testing.T) {
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %s %s", r.Proto, r.Header.Get(headerForwardedProto), r.Header.Get(headerForwardedFor))
	}), newHops(), withTLS(t, ca))
	stop := run(t, p)
	for _, c := range []struct {
		h2   bool
		url  string
		want string
	}{
		{false, "https://" + testHost + "/", "HTTP/1.1 https 127.0.0.1"},
		{true, "https://" + testHost + "/", "HTTP/2.0 https 127.0.0.1"},
		{false, "http://" + testHost + "/", "HTTP/1.1 http 127.0.0.1"},
	} {
		cl := client(t, p, ca, c.h2)
		for range 3 {
			resp, body := get(t, cl, c.url)
			equal(t, c.url, body, c.want)
			receiptOf(t, resp.Header)
		}
	}
	equal(t, "certificates", ca.signed.Load(), 1)
	addr, _ := p.Addrs()
	for name, conf := range map[string]*tls.Config{
		"TLS 1.1":      {MaxVersion: tls.VersionTLS11, ServerName: testHost, RootCAs: ca.pool()},
		"unknown name": {ServerName: "other.example.com", RootCAs: ca.pool()},
	} {
		c, err := tls.Dial("tcp", addr.String(), conf)
		if err == nil {
			c.Close()
			t.Errorf("%s: connected", name)
		} else if name != "TLS 1.1" && !strings.Contains(err.Error(), "unrecognized name") {
			t.Errorf("%s: %v", name, err)
		}
	}
	stop()
	if _, err := net.Dial("tcp", addr.String()); err == nil {
		t.Error("the port is open after Run")
	}
}

// The client opens a connection for one host and requests another host, which also has a function.
func TestMisdirectedRequestReturns421(t *testing.T) {
	ca, w := newCA(t), newWorld("fra-1")
	w.change(func(m *perigee.Manifest) { m.Routes = append(m.Routes, perigee.Route{Host: "second.example.com"}) })
	p := newProxy(t, w, "fra-1", newLocal(greet), newHops(), withTLS(t, ca))
	run(t, p)
	for _, h2 := range []bool{false, true} {
		r, _ := http.NewRequest("GET", "https://"+testHost+"/", nil)
		r.Host = "second.example.com"
		resp, body := do(t, client(t, p, ca, h2), r)
		if resp.StatusCode != 421 || !strings.Contains(body, testHost) {
			t.Errorf("h2 %v: %d\n%s", h2, resp.StatusCode, body)
		}
		receiptOf(t, resp.Header)
	}
}

// If a certificate covers two hosts, browsers request the second host over the connection of the first.
func TestConnectionIsSharedByHostsOfOneCertificate(t *testing.T) {
	ca, w := newCA(t), newWorld("fra-1")
	w.change(func(m *perigee.Manifest) {
		m.Routes = append(m.Routes, perigee.Route{Host: "second.example.com"}, perigee.Route{Host: "third.example.org"})
	})
	cert := ca.issue(t, "*.example.com")
	p := newProxy(t, w, "fra-1", newLocal(greet), newHops(), withTLS(t, ca), func(c *Config) { c.Shared = func(string) *tls.Certificate { return cert } })
	run(t, p)
	for host, want := range map[string]int{"second.example.com": 200, "third.example.org": 421} {
		r, _ := http.NewRequest("GET", "https://"+testHost+"/", nil)
		r.Host = host
		resp, _ := do(t, client(t, p, ca, true), r)
		equal(t, host, resp.StatusCode, want)
	}
}

// The default is the certificate of the configured host, or else of the first host.
func TestHandshakeWithoutSNIGetsDefaultCertificate(t *testing.T) {
	ca, w := newCA(t), newWorld("fra-1")
	w.change(func(m *perigee.Manifest) { m.Routes = append(m.Routes, perigee.Route{Host: "second.example.com"}) })
	for said, want := range map[string]string{"": testHost, "gone.example.com": testHost, "second.example.com": "second.example.com"} {
		p := newProxy(t, w, "fra-1", newLocal(greet), newHops(), withTLS(t, ca), func(c *Config) { c.DefaultHost = said })
		stop := run(t, p)
		addr, _ := p.Addrs()
		conn, err := tls.Dial("tcp", addr.String(), &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			t.Fatalf("%q: %v", said, err)
		}
		if err := conn.ConnectionState().PeerCertificates[0].VerifyHostname(want); err != nil {
			t.Errorf("%q: %v", said, err)
		}
		fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", testHost)
		if resp, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || resp.StatusCode != 200 {
			t.Errorf("%q: %v, %v", said, resp, err)
		}
		conn.Close()
		stop()
	}
}

// The exceptions are requests that a trusted proxy received over TLS, and calls inside the cluster.
func TestPlainHTTPRedirectsToHTTPS(t *testing.T) {
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withTLS(t, ca), func(c *Config) {
		c.RedirectHTTP, c.Trusted = true, []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	})
	run(t, p)
	https, plain := p.Addrs()
	c := client(t, p, ca, false)
	for _, x := range []struct {
		host, proto string
		status      int
		location    string
	}{
		{testHost, "", 308, "https://" + testHost + "/a?b"},
		{testHost + ":1", "", 308, "https://" + testHost + "/a?b"},
		{testHost + ":" + portOf(plain.String()), "", 308, "https://" + testHost + ":" + portOf(https.String()) + "/a?b"},
		{testHost, "https", 200, ""},
		{"other.example.com", "", 404, ""},
	} {
		r, _ := http.NewRequest("GET", "http://"+testHost+"/a?b", nil)
		r.Host = x.host
		if x.proto != "" {
			r.Header.Set("X-Forwarded-For", "192.0.2.1")
			r.Header.Set("X-Forwarded-Proto", x.proto)
		}
		resp, _ := do(t, c, r)
		if resp.StatusCode != x.status || resp.Header.Get("Location") != x.location {
			t.Errorf("%+v: %s, %s", x, resp.Status, resp.Header.Get("Location"))
		}
	}
	rec, _ := send(p, request("GET", "/", nil))
	equal(t, "a call inside", rec.Code, 200)
}

func TestGatewayIssuesNoCertificateForUnknownHost(t *testing.T) {
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withTLS(t, ca))
	run(t, p)
	addr, _ := p.Addrs()
	var wg sync.WaitGroup
	for i := range 10 {
		rnd := rand.New(rand.NewPCG(1, uint64(i)))
		wg.Go(func() {
			for range 100 {
				name := fmt.Sprintf("%x.%s", rnd.Uint64(), []string{"example.com", testHost, "fn.test", "com"}[rnd.IntN(4)])
				conn, err := tls.Dial("tcp", addr.String(), &tls.Config{ServerName: name, InsecureSkipVerify: true})
				if err == nil {
					conn.Close()
					t.Errorf("%s got a certificate", name)
				}
			}
		})
	}
	wg.Wait()
	equal(t, "issued", ca.signed.Load(), 0)
	equal(t, "counted", counter(t, p, "perigee_edgeproxy_certificates_total", "unknown-host"), 1000)
	entries, err := os.ReadDir(filepath.Join(p.cfg.CertDir, "certificates"))
	if len(entries) > 0 || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("on disk: %v, %v", entries, err)
	}
}

func TestCertificatePersistsUntilHostIsRemoved(t *testing.T) {
	ca, w, dir := newCA(t), newWorld("fra-1"), t.TempDir()
	edit := func(cfg *Config) { withTLS(t, ca)(cfg); cfg.CertDir = dir }
	for range 2 { // the second start finds the certificate of the first
		p := newProxy(t, w, "fra-1", newLocal(greet), newHops(), edit)
		stop := run(t, p)
		get(t, client(t, p, ca, true), "https://"+testHost+"/")
		stop()
	}
	equal(t, "issued", ca.signed.Load(), 1)
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err == nil && path != dir && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s is readable by others: %v", path, info.Mode())
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}

	p := newProxy(t, w, "fra-1", newLocal(greet), newHops(), edit)
	run(t, p)
	get(t, client(t, p, ca, true), "https://"+testHost+"/")
	w.change(func(m *perigee.Manifest) { m.Routes = []perigee.Route{{Host: "second.example.com"}} })
	addr, _ := p.Addrs()
	if conn, err := tls.Dial("tcp", addr.String(), &tls.Config{ServerName: testHost, RootCAs: ca.pool()}); err == nil {
		conn.Close()
		t.Error("a host that no function has any more keeps its certificate")
	}
	get(t, client(t, p, ca, true), "https://second.example.com/")
	equal(t, "issued", ca.signed.Load(), 2)

	other := newCA(t) // the cluster was created again, with a new CA
	p2 := newProxy(t, w, "fra-1", newLocal(greet), newHops(), func(cfg *Config) { withTLS(t, other)(cfg); cfg.CertDir = dir })
	run(t, p2)
	get(t, client(t, p2, other, true), "https://second.example.com/")
	equal(t, "issued by the new CA", other.signed.Load(), 1)
}

// The test flips a bit in the signature of a stored certificate, which the server could still load and use.
func TestCertificateWithCorruptSignatureIsReissued(t *testing.T) {
	ca, w, dir := newCA(t), newWorld("fra-1"), t.TempDir()
	edit := func(cfg *Config) { withTLS(t, ca)(cfg); cfg.CertDir = dir }
	for range 2 {
		p := newProxy(t, w, "fra-1", newLocal(greet), newHops(), edit)
		stop := run(t, p)
		get(t, client(t, p, ca, true), "https://"+testHost+"/")
		stop()
		file := certmagic.StorageKeys.CertsSitePrefix(p.certs.IssuerKey(), testHost) + "/" + testHost + ".crt"
		path := filepath.Join(dir, filepath.FromSlash(file))
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		end := bytes.Index(b, []byte("\n-----END"))
		for b[end-9] < 'c' || b[end-9] > 'x' { // find a character whose flipped form is valid base64
			end--
		}
		b[end-9] ^= 1
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	equal(t, "issued", ca.signed.Load(), 2)
}

// The files are damaged between two starts.
func TestTruncatedCertificateFilesAreReplaced(t *testing.T) {
	for _, ext := range []string{"crt", "key", "json"} {
		ca, dir := newCA(t), t.TempDir()
		edit := func(cfg *Config) { withTLS(t, ca)(cfg); cfg.CertDir = dir }
		start := func() *Proxy {
			p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), edit)
			stop := run(t, p)
			get(t, client(t, p, ca, false), "https://"+testHost+"/")
			stop()
			return p
		}
		p := start()
		file := certmagic.StorageKeys.CertsSitePrefix(p.certs.IssuerKey(), testHost) + "/" + testHost + "." + ext
		path := filepath.Join(dir, filepath.FromSlash(file))
		if err := os.Truncate(path, 10); err != nil {
			t.Fatal(err)
		}
		start()
		equal(t, ext+": issued", ca.signed.Load(), 2)
	}
}

// Two nodes of different clusters serve the same host concurrently.
func TestClustersInOneProcessKeepOwnCertificates(t *testing.T) {
	var wg sync.WaitGroup
	for range 20 {
		ca := newCA(t)
		p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withTLS(t, ca))
		run(t, p)
		addr, _ := p.Addrs()
		for range 3 {
			wg.Go(func() {
				conn, err := tls.Dial("tcp", addr.String(), &tls.Config{ServerName: testHost, RootCAs: ca.pool()})
				if err != nil {
					t.Error(err)
					return
				}
				conn.Close()
			})
		}
	}
	wg.Wait()
}

func TestCertificateIsRenewedBeforeExpiry(t *testing.T) {
	ca := newCA(t)
	ca.life = time.Hour
	ca.edit = func(c *x509.Certificate) {
		if ca.signed.Load() == 1 { // the first certificate is in the last third of its lifetime
			c.NotBefore, c.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(10*time.Minute)
		}
	}
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withTLS(t, ca))
	run(t, p)
	serial := func() int64 {
		cl := client(t, p, ca, false)
		resp, _ := get(t, cl, "https://"+testHost+"/")
		cl.CloseIdleConnections()
		return resp.TLS.PeerCertificates[0].SerialNumber.Int64()
	}
	equal(t, "first", serial(), 2)
	poll.Until(t, "renewed", func() bool { return serial() == 3 })
	equal(t, "signed", ca.signed.Load(), 2)
}

func TestFailedCertificateSigningBacksOff(t *testing.T) {
	ca, otherCA, otherName := newCA(t), newCA(t), newCA(t)
	otherName.cert, otherName.key = ca.cert, ca.key
	otherName.edit = func(c *x509.Certificate) { c.DNSNames = []string{"other.example.com"} }
	var signer atomic.Pointer[testCA]
	signer.Store(ca)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withTLS(t, ca), func(cfg *Config) {
		cfg.SignWeb = func(ctx context.Context, csr []byte) ([]byte, error) { return signer.Load().sign(ctx, csr) }
	})
	run(t, p)
	addr, _ := p.Addrs()
	fails := func(what string) {
		t.Helper()
		poll.Until(t, "the host rests no more", func() bool { return !p.certs.inIssueBackoff(testHost, time.Now()) })
		began := time.Now()
		conn, err := tls.Dial("tcp", addr.String(), &tls.Config{ServerName: testHost, RootCAs: ca.pool()})
		if err == nil {
			conn.Close()
			t.Errorf("%s: got a certificate", what)
		}
		if d := time.Since(began); d > 20*time.Second {
			t.Errorf("%s: the client waited for %v", what, d)
		}
	}
	down := errors.New("no signer in reach")
	ca.err.Store(&down)
	fails("signer down")
	ca.err.Store(nil)
	signer.Store(otherName)
	fails("other name")
	signer.Store(otherCA)
	fails("other CA")
	signer.Store(ca)
	if _, err := tls.Dial("tcp", addr.String(), &tls.Config{ServerName: testHost, RootCAs: ca.pool()}); err == nil || ca.signed.Load() != 0 {
		t.Errorf("the signer is asked again at once: %d, %v", ca.signed.Load(), err)
	}
	poll.Until(t, "the host rests no more", func() bool { return !p.certs.inIssueBackoff(testHost, time.Now()) })
	get(t, client(t, p, ca, true), "https://"+testHost+"/") // the signer works again
	equal(t, "counted", counter(t, p, "perigee_edgeproxy_certificates_total", "failed"), 3)
}

func TestGatewayRemembersLimitedNumberOfHostsWhoseCertificateIssuanceFailed(t *testing.T) {
	c, now := newCertManager(&Config{}, func(string) bool { return true }), time.Unix(1000, 0)
	for i := range 3 * maxHostsInIssueBackoff {
		c.startIssueBackoff(fmt.Sprint(i), now)
	}
	equal(t, "hosts", len(c.backoffUntil), maxHostsInIssueBackoff)
	c.startIssueBackoff("late", now.Add(2*certIssueRetryDelay))
	equal(t, "hosts, later", len(c.backoffUntil), 1)
}

func TestCertStorageLocksAreExclusive(t *testing.T) {
	s := newCertStorage(t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	if err := s.Lock(ctx, "a"); err != nil {
		t.Fatal(err)
	}
	if ok, err := s.TryLock(ctx, "a"); ok || err != nil {
		t.Errorf("a held lock is taken: %v", err)
	}
	if ok, err := s.TryLock(ctx, "b"); !ok || err != nil {
		t.Errorf("a free lock is not taken: %v", err)
	}
	got := make(chan error)
	go func() { got <- s.Lock(ctx, "a") }()
	if err := s.Unlock(ctx, "a"); err != nil {
		t.Error(err)
	}
	if err := <-got; err != nil {
		t.Error(err)
	}
	go func() { got <- s.Lock(ctx, "a") }()
	cancel()
	if err := <-got; !errors.Is(err, context.Canceled) {
		t.Errorf("waiting ended with %v", err)
	}
	if entries, _ := os.ReadDir(s.Path); len(entries) > 0 {
		t.Errorf("lock files: %v", entries)
	}
}

func TestMalformedCertificateChainIsRejected(t *testing.T) {
	c := newCertManager(&Config{}, func(string) bool { return true })
	for name, chain := range map[string]string{
		"empty": "", "no PEM": "hello", "too long": strings.Repeat("x", maxCertChainBytes+1),
		"no certificate": "-----BEGIN CERTIFICATE-----\naGVsbG8=\n-----END CERTIFICATE-----\n",
	} {
		if err := c.checkChain([]byte(chain), &x509.CertificateRequest{}); err == nil {
			t.Errorf("%s: taken", name)
		}
	}
}

// Some of the cases are rejected by net/http before this package sees them.
func TestOversizedOrInvalidHeadersAreRejected(t *testing.T) {
	ca := newCA(t)
	local := newLocal(greet)
	p := newProxy(t, newWorld("fra-1"), "fra-1", local, newHops(), withTLS(t, ca))
	run(t, p)
	for _, h2 := range []bool{false, true} {
		c := client(t, p, ca, h2)
		for size, want := range map[int]int{maxHeaderBytes - 1<<10: 200, 2 * maxHeaderBytes: 431} {
			r, _ := http.NewRequest("GET", "https://"+testHost+"/", nil)
			r.Header.Set("X-Large", strings.Repeat("x", size))
			resp, _ := do(t, c, r)
			equal(t, fmt.Sprintf("status of %d bytes, HTTP/2 %v", size, h2), resp.StatusCode, want)
		}
	}
	equal(t, "runs", local.runs.Swap(0), 2)
	_, addr := p.Addrs()
	for _, head := range []string{
		"GET / HTTP/1.1\r\nHost: " + testHost + "\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nx",
		"POST / HTTP/1.1\r\nHost: " + testHost + "\r\nContent-Length: 1\r\nTransfer-Encoding: x\r\n\r\nx",
		"GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
		"GET / HTTP/1.1\r\n\r\n",
		"GET / HTTP/1.1\r\nHost : x\r\n\r\n",
		"GET http://[::1 HTTP/1.1\r\nHost: x\r\n\r\n",
	} {
		conn, err := net.Dial("tcp", addr.String())
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		_, _ = io.WriteString(conn, head)
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil || resp.StatusCode < 400 || resp.StatusCode > 501 {
			t.Errorf("%q: %v %v", head, resp, err)
		}
		conn.Close()
	}
	equal(t, "runs", local.runs.Load(), 0)
}

// Load balancers use HTTP/2 without TLS with prior knowledge, so there is no upgrade.
func TestServesCleartextHTTP2(t *testing.T) {
	ca := newCA(t)
	p := serving(t, ca, here, newLocal(func(w http.ResponseWriter, r *http.Request) {
		w.Header()["Content-Type"] = nil
		fmt.Fprintf(w, "%s %s te=%q", r.Proto, r.Header.Get(headerForwardedProto), r.Header["Te"])
	}))
	for proto, set := range map[string]func(*http.Protocols, bool){
		"HTTP/1.1": (*http.Protocols).SetHTTP1, "HTTP/2.0": (*http.Protocols).SetUnencryptedHTTP2,
	} {
		protocols := new(http.Protocols)
		set(protocols, true)
		c := client(t, p, ca, false)
		c.Transport.(*http.Transport).Protocols = protocols
		for range 3 {
			r, _ := http.NewRequest("POST", "http://"+testHost+"/", strings.NewReader("body"))
			r.Header["Te"] = []string{"trailers"}
			resp, body := do(t, c, r)
			equal(t, "answer", body, proto+` http te=["trailers"]`)
			if got, ok := resp.Header["Content-Type"]; ok {
				t.Errorf("%s: Content-Type is %q, and the function has none", proto, got)
			}
		}
	}
}

func TestServerLimitsHeadersStreamsAndIdleTimeButNotTransferTime(t *testing.T) {
	s := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(nil), newHops()).newServer(false)
	if s.MaxHeaderBytes != maxHeaderReadBytes || s.ReadHeaderTimeout != 10*time.Second || s.IdleTimeout == 0 || s.HTTP2.MaxConcurrentStreams != 100 {
		t.Errorf("%+v", s)
	}
	if s.ReadTimeout != 0 || s.WriteTimeout != 0 {
		t.Error("absolute timeouts would cut off streams")
	}
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	w := newWorld("fra-1")
	good := func() Config {
		return Config{Self: "fra-1", Region: "fra", View: w.view.Load, Local: newLocal(nil), Hops: newHops()}
	}
	for name, edit := range map[string]func(*Config){
		"no name":         func(c *Config) { c.Self = "" },
		"no region":       func(c *Config) { c.Region = "" },
		"no view":         func(c *Config) { c.View = nil },
		"no local":        func(c *Config) { c.Local = nil },
		"no hops":         func(c *Config) { c.Hops = nil },
		"receipt":         func(c *Config) { c.Receipt = "some" },
		"HTTPS unsigned":  func(c *Config) { c.OnHTTPS = loopbackListener(t) },
		"negative":        func(c *Config) { c.StallTimeout = -1 },
		"HTTPS, no place": func(c *Config) { c.OnHTTPS = loopbackListener(t); c.SignWeb = newCA(t).sign },
	} {
		cfg := good()
		edit(&cfg)
		if p, err := New(cfg); err == nil {
			p.Close()
			t.Errorf("%s: no error", name)
		}
	}
	cfg := good()
	p, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if a, b := p.Addrs(); a != nil || b != nil {
		t.Errorf("listens on %v, %v", a, b)
	}
	equal(t, "default", p.cfg.Receipt, ReceiptRegion)
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}

func TestRunReturnsListenerError(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), func(c *Config) { c.OnHTTP = &failingListener{l} })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := p.Run(ctx); err == nil || !strings.Contains(err.Error(), "out of files") {
		t.Errorf("Run: %v", err)
	}
}

type failingListener struct{ net.Listener }

func (l *failingListener) Accept() (net.Conn, error) { return nil, errors.New("out of files") }

func TestDrainRefusesClientsButServesCallsOfRunningFunctions(t *testing.T) {
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops())
	if err := p.Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	rec, _ := send(p, request("GET", "/", nil))
	equal(t, "a client", rec.Code, http.StatusServiceUnavailable)
	rec, _ = send(p, request("GET", "/", nil).WithContext(perigee.WithCall(t.Context(), 1, "shop")))
	equal(t, "a call", rec.Code, http.StatusOK)
}

func TestDrainFinishesInFlightRequests(t *testing.T) {
	ca := newCA(t)
	running, release := make(chan struct{}, 10), make(chan struct{})
	local := newLocal(func(w http.ResponseWriter, r *http.Request) {
		running <- struct{}{}
		<-release
		_, _ = io.WriteString(w, "done")
	})
	p := newProxy(t, newWorld("fra-1", "wdc-1"), "fra-1", local, newHops(), withTLS(t, ca))
	run(t, p)
	type result struct {
		body  string
		close bool
		err   error
	}
	results := make(chan result, 10)
	for _, c := range []*http.Client{client(t, p, ca, false), client(t, p, ca, true)} {
		go func() {
			resp, err := c.Get("https://" + testHost + "/")
			if err != nil {
				results <- result{err: err}
				return
			}
			defer resp.Body.Close()
			b, err := io.ReadAll(resp.Body)
			results <- result{string(b), resp.Close || resp.ProtoMajor == 2, err}
		}()
		<-running
	}
	hopDone := make(chan *hopRecorder)
	go func() { rec, _ := sendHop(p, hopRequest()); hopDone <- rec }()
	<-running

	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := p.Drain(ctx); err == nil {
		t.Fatal("drained with requests under way")
	}
	drained := make(chan error)
	go func() { drained <- p.Drain(t.Context()) }()
	rec, _ := sendHop(p, hopRequest())
	equal(t, "a new hop", rec.refused, perigee.RefusedDraining)
	addr, _ := p.Addrs()
	if conn, err := net.Dial("tcp", addr.String()); err == nil {
		conn.Close()
		t.Error("a new connection is taken")
	}
	select {
	case err := <-drained:
		t.Fatalf("drained with requests under way: %v", err)
	default:
	}
	close(release)
	for range 2 {
		if r := <-results; r.err != nil || r.body != "done" || !r.close {
			t.Errorf("got %+v", r)
		}
	}
	equal(t, "the hop under way", (<-hopDone).Body.String(), "done")
	if err := <-drained; err != nil {
		t.Error(err)
	}
	answer, _ := send(p, request("GET", "/", nil))
	equal(t, "afterwards, in process", answer.Code, 503)
	equal(t, "afterwards, its receipt", receiptOf(t, answer.Header()).Reason, ReasonRefused)
}

// The drain starts after the connection was accepted, but before the client has begun the TLS handshake.
func TestDrainServesConnectionAwaitingClientHello(t *testing.T) {
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withTLS(t, ca))
	run(t, p)
	addr, _ := p.Addrs()
	conn, err := net.Dial("tcp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	poll.Until(t, "the connection is taken", func() bool { return !p.connLimiter.Empty() })
	drained := make(chan error)
	go func() { drained <- p.Drain(t.Context()) }()
	poll.Until(t, "nobody else is", p.sniRouter.closed.Load)
	c := tls.Client(conn, &tls.Config{RootCAs: ca.pool(), ServerName: testHost})
	fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", testHost)
	if answer, err := io.ReadAll(c); err != nil || !strings.Contains(string(answer), "hello from ") {
		t.Errorf("%v, %q", err, answer)
	}
	if err := <-drained; err != nil {
		t.Error(err)
	}
}

// slowListener notices a Close only when it is closed again, as can happen on a busy machine.
type slowListener struct {
	net.Listener
	accepting atomic.Bool
	again     chan struct{}
	once      sync.Once
}

func (l *slowListener) Accept() (net.Conn, error) {
	l.accepting.Store(true)
	conn, err := l.Listener.Accept()
	if err != nil {
		<-l.again
	}
	return conn, err
}

func (l *slowListener) Close() error {
	err := l.Listener.Close()
	if err != nil {
		l.once.Do(func() { close(l.again) })
	}
	return err
}

// The node has no client requests, only one that it runs for a peer.
func TestDrainWaitsForRequestsForwardedByPeers(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	running, release := make(chan struct{}), make(chan struct{})
	local := newLocal(func(w http.ResponseWriter, r *http.Request) {
		close(running)
		<-release
		_, _ = io.WriteString(w, "done")
	})
	slow := &slowListener{Listener: l, again: make(chan struct{})}
	p := newProxy(t, newWorld("fra-1", "wdc-1"), "fra-1", local, newHops(), func(c *Config) { c.OnHTTP = slow })
	run(t, p)
	poll.Until(t, "the server uses the listener", slow.accepting.Load) // otherwise Shutdown would not close it again
	hop := make(chan *hopRecorder)
	go func() { rec, _ := sendHop(p, hopRequest()); hop <- rec }()
	<-running
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := p.Drain(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a drain that can't wait returns %v", err)
	}
	close(release)
	equal(t, "the hop", (<-hop).Body.String(), "done")
	if err := p.Drain(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestStopAbortsInFlightRequests(t *testing.T) {
	ca, running := newCA(t), make(chan struct{})
	local := newLocal(nil)
	local.handler = func(ctx context.Context, w http.ResponseWriter, _ *http.Request) (Result, error) {
		close(running)
		<-ctx.Done()
		return Result{}, ctx.Err()
	}
	p := newProxy(t, newWorld("fra-1"), "fra-1", local, newHops(), withTLS(t, ca))
	stop := run(t, p)
	failed := make(chan error)
	cl := client(t, p, ca, true)
	go func() {
		resp, err := cl.Get("https://" + testHost + "/")
		if err == nil {
			resp.Body.Close()
		}
		failed <- err
	}()
	<-running
	stop()
	if err := <-failed; err == nil {
		t.Error("the request has an answer")
	}
}
