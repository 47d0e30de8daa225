package edgeproxy

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

// withH3 makes a proxy listen for HTTPS, HTTP/3 and plain HTTP on loopback.
func withH3(t testing.TB, ca *testCA) func(*Config) {
	tcp := withTLS(t, ca)
	return func(cfg *Config) {
		tcp(cfg)
		socket, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		cfg.OnHTTP3 = socket
	}
}

// client3 returns an HTTP/3 client that connects to the proxy for every host.
func client3(t testing.TB, p *Proxy, ca *testCA) *http.Client {
	tr := &http3.Transport{
		TLSClientConfig: &tls.Config{RootCAs: ca.pool()}, DisableCompression: true,
		Dial: func(ctx context.Context, _ string, conf *tls.Config, qc *quic.Config) (*quic.Conn, error) {
			conn, err := quic.DialAddrEarly(ctx, p.cfg.OnHTTP3.LocalAddr().String(), conf, qc)
			if err == nil {
				t.Cleanup(func() { _ = conn.CloseWithError(0, "") }) // the transport forgets a connection on which a request failed
			}
			return conn, err
		},
	}
	t.Cleanup(func() { tr.Close() })
	return &http.Client{Transport: tr, Timeout: time.Minute}
}

// dial3 opens a connection without an HTTP client on it.
func dial3(t testing.TB, p *Proxy, ca *testCA) *quic.Conn {
	t.Helper()
	conn, err := quic.DialAddr(t.Context(), p.cfg.OnHTTP3.LocalAddr().String(),
		&tls.Config{RootCAs: ca.pool(), ServerName: testHost, NextProtos: []string{"h3"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.CloseWithError(0, "") })
	return conn
}

func TestHTTP3IsAdvertisedAndServed(t *testing.T) {
	ca, w := newCA(t), newWorld("fra-1")
	w.change(func(m *perigee.Manifest) { m.Routes = append(m.Routes, perigee.Route{Host: "second.example.com"}) })
	p := newProxy(t, w, "fra-1", newLocal(func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		w.Header().Set("Trailer", "X-Sum")
		fmt.Fprintf(w, "%s %s %s %d", r.Proto, r.Header.Get(headerForwardedProto), r.Header.Get(headerForwardedFor), len(b))
		w.Header().Set("X-Sum", "1")
	}), newHops(), withH3(t, ca))
	stop := run(t, p)

	tcp := client(t, p, ca, true)
	resp, _ := get(t, tcp, "https://"+testHost+"/")
	_, port, _ := net.SplitHostPort(p.cfg.OnHTTP3.LocalAddr().String())
	equal(t, "told over h2", resp.Header.Get("Alt-Svc"), fmt.Sprintf(`h3=":%s"; ma=86400`, port))
	resp, _ = get(t, tcp, "https://"+testHost+"/")
	equal(t, "told again", resp.Header.Get("Alt-Svc"), "")
	resp, _ = get(t, client(t, p, ca, false), "http://"+testHost+"/")
	equal(t, "told without TLS", resp.Header.Get("Alt-Svc"), "")

	c := client3(t, p, ca)
	for range 3 {
		r, _ := http.NewRequest("POST", "https://"+testHost+"/", bytes.NewReader(make([]byte, 3<<20)))
		resp, body := do(t, c, r)
		equal(t, "answer", body, fmt.Sprintf("HTTP/3.0 https 127.0.0.1 %d", 3<<20))
		equal(t, "told over h3", resp.Header.Get("Alt-Svc"), "")
		equal(t, "trailer", resp.Trailer.Get("X-Sum"), "1")
		receiptOf(t, resp.Header)
	}
	r, _ := http.NewRequest("GET", "https://"+testHost+"/", nil)
	r.Host = "second.example.com"
	if resp, _ := do(t, c, r); resp.StatusCode != 421 {
		t.Errorf("another host than the connection's: %d", resp.StatusCode)
	}
	r, _ = http.NewRequest("GET", "https://"+testHost+"/", nil)
	r.Header.Set("X-Large", strings.Repeat("x", 2*maxHeaderReadBytes))
	if resp, err := c.Do(r); err == nil {
		resp.Body.Close()
		equal(t, "large head", resp.StatusCode, 431)
		equal(t, "receipt of a head that nobody reads", resp.Header.Get(ReceiptHeader), "")
	}
	stop()
	if _, err := quic.DialAddr(t.Context(), p.cfg.OnHTTP3.LocalAddr().String(), &tls.Config{RootCAs: ca.pool(), ServerName: testHost, NextProtos: []string{"h3"}},
		&quic.Config{HandshakeIdleTimeout: 200 * time.Millisecond}); err == nil {
		t.Error("the port is open after Run")
	}
}

// mortal is a socket that can simulate a crash, after which it sends nothing.
type mortal struct {
	net.PacketConn
	dead atomic.Bool
}

func (m *mortal) WriteTo(b []byte, to net.Addr) (int, error) {
	if m.dead.Load() {
		return len(b), nil
	}
	return m.PacketConn.WriteTo(b, to)
}

// A client that uses its connection after the node crashed and restarted immediately gets a stateless reset.
func TestHTTP3ResetsOldConnectionsAfterRestart(t *testing.T) {
	ca, key := newCA(t), [32]byte{1}
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	start := func(socket net.PacketConn) (*Proxy, func()) {
		p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withTLS(t, ca), func(cfg *Config) {
			cfg.OnHTTP3, cfg.ResetKey = socket, &key
		})
		return p, run(t, p)
	}
	first := &mortal{PacketConn: socket}
	p, stop := start(first)
	conn := dial3(t, p, ca)
	// Wait for the server's control stream, because Dial returns before the client has sent its last Initial packet. If
	// that packet reached the restarted server, it would open a connection with the same ID and prevent the reset.
	if _, err := conn.AcceptUniStream(t.Context()); err != nil {
		t.Fatal(err)
	}
	first.dead.Store(true)
	stop()
	again, err := net.ListenPacket("udp", socket.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	start(again)
	s, err := conn.OpenUniStream()
	if err != nil {
		t.Fatal(err)
	}
	_, _ = s.Write(make([]byte, 100))
	<-conn.Context().Done()
	var reset *quic.StatelessResetError
	if err := context.Cause(conn.Context()); !errors.As(err, &reset) {
		t.Errorf("the connection ended with %v", err)
	}
}

func TestHTTP3RejectsUnknownHostsAndProtocols(t *testing.T) {
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withH3(t, ca))
	run(t, p)
	for what, conf := range map[string]*tls.Config{
		"unknown name": {InsecureSkipVerify: true, ServerName: "other.example.com", NextProtos: []string{"h3"}},
		"no protocol":  {RootCAs: ca.pool(), ServerName: testHost, NextProtos: []string{"h9"}},
	} {
		if c, err := quic.DialAddr(t.Context(), p.cfg.OnHTTP3.LocalAddr().String(), conf, nil); err == nil {
			_ = c.CloseWithError(0, "")
			t.Errorf("%s: connected", what)
		}
	}
	equal(t, "issued", ca.signed.Load() <= 1, true)
}

// The client resumes a session and tries to send data in its first flight.
func TestHTTP3Rejects0RTT(t *testing.T) {
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withH3(t, ca))
	run(t, p)
	conf := &tls.Config{RootCAs: ca.pool(), ServerName: testHost, NextProtos: []string{"h3"}, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
	for range 2 {
		c, err := quic.DialAddrEarly(t.Context(), p.cfg.OnHTTP3.LocalAddr().String(), conf, nil)
		if err != nil {
			t.Fatal(err)
		}
		<-c.HandshakeComplete()
		s, err := c.AcceptUniStream(t.Context()) // the session ticket has arrived by now
		if err != nil {
			t.Fatal(err)
		}
		_, _ = s.Read(make([]byte, 1))
		equal(t, "0-RTT", c.ConnectionState().Used0RTT, false)
		_ = c.CloseWithError(0, "")
	}
}

// The client sends half of the headers and waits, while keeping the connection alive.
func TestHTTP3HeaderTimeoutEndsOnlyTheStream(t *testing.T) {
	ca := newCA(t)
	local := newLocal(greet)
	p := newProxy(t, newWorld("fra-1"), "fra-1", local, newHops(), withH3(t, ca))
	equal(t, "default", p.h3.headerTimeout, headerTimeout)
	p.h3.headerTimeout = 100 * time.Millisecond
	run(t, p)
	conn := dial3(t, p, ca)
	s, err := conn.OpenStreamSync(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Write([]byte{1, 50, 0}); err != nil { // a HEADERS frame of 50 bytes, of which only the first is sent
		t.Fatal(err)
	}
	_ = s.SetReadDeadline(time.Now().Add(time.Minute))
	var reset *quic.StreamError
	if _, err := s.Read(make([]byte, 1)); !errors.As(err, &reset) || !reset.Remote || reset.ErrorCode != quic.StreamErrorCode(http3.ErrCodeRequestIncomplete) {
		t.Errorf("half a head: %v", err)
	}
	if conn.Context().Err() != nil {
		t.Error("the connection ended for one stream")
	}
	equal(t, "runs", local.runs.Load(), 0)
}

// The running request completes, new ones are refused as safe to retry, and the connection then closes.
func TestHTTP3DrainFinishesInFlightRequests(t *testing.T) {
	ca := newCA(t)
	running, release := make(chan struct{}, 1), make(chan struct{})
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(func(w http.ResponseWriter, r *http.Request) {
		running <- struct{}{}
		<-release
		_, _ = io.WriteString(w, "done")
	}), newHops(), withH3(t, ca))
	run(t, p)
	conn := dial3(t, p, ca)
	cc := (&http3.Transport{}).NewClientConn(conn)
	got := make(chan string, 1)
	go func() {
		r, _ := http.NewRequest("GET", "https://"+testHost+"/", nil)
		resp, err := cc.RoundTrip(r)
		if err != nil {
			got <- err.Error()
			return
		}
		b, _ := io.ReadAll(resp.Body)
		got <- string(b)
	}()
	<-running
	drained := make(chan error, 1)
	go func() { drained <- p.Drain(t.Context()) }()
	poll.Until(t, "draining", p.h3.isDraining)
	r, _ := http.NewRequest("GET", "https://"+testHost+"/", nil)
	_, err := cc.RoundTrip(r)
	var refused *http3.Error
	if !errors.As(err, &refused) || refused.ErrorCode != http3.ErrCodeRequestRejected {
		t.Errorf("a request to a draining node: %v", err)
	}
	select {
	case err := <-drained:
		t.Fatalf("drained with a request under way: %v", err)
	default:
	}
	backoff.Sleep(t.Context(), 100*time.Millisecond)
	released := time.Now()
	close(release)
	equal(t, "the one under way", <-got, "done")
	if err := <-drained; err != nil {
		t.Error(err)
	}
	<-conn.Context().Done()
	if took := time.Since(released); took < drainGracePeriod {
		t.Errorf("the connection ended %v after the last answer, which may not have arrived", took)
	}
	var end *quic.ApplicationError
	if !errors.As(context.Cause(conn.Context()), &end) || end.ErrorCode != quic.ApplicationErrorCode(http3.ErrCodeRequestRejected) {
		t.Errorf("the connection ended with %v", context.Cause(conn.Context()))
	}
}

// The client tries to exceed the connection's request limit by resetting earlier streams.
func TestHTTP3ResetStreamsCountTowardRequestLimit(t *testing.T) {
	ca := newCA(t)
	var most, now atomic.Int64
	release := make(chan struct{})
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(func(w http.ResponseWriter, r *http.Request) {
		for n := now.Add(1); ; {
			if m := most.Load(); n <= m || most.CompareAndSwap(m, n) {
				break
			}
		}
		defer now.Add(-1)
		for err := error(nil); err == nil; _, err = io.WriteString(w, "more") {
			time.Sleep(time.Millisecond)
		}
		<-release // QUIC has freed the stream for another request, but the guest is still running
	}), newHops(), withH3(t, ca))
	run(t, p)
	defer close(release)
	conn := dial3(t, p, ca)
	cc := (&http3.Transport{}).NewClientConn(conn)
	rejected := 0
	for range 3 * maxStreamsPerConn {
		ctx, cancel := context.WithCancel(t.Context())
		r, _ := http.NewRequestWithContext(ctx, "GET", "https://"+testHost+"/", nil)
		before := now.Load()
		done := make(chan error, 1)
		go func() { _, err := cc.RoundTrip(r); done <- err }()
		deadline := time.Now().Add(time.Minute)
	wait:
		for now.Load() == before {
			select {
			case err := <-done:
				done <- err
				if err == nil { // the handler started and responded after the loop condition was checked
					break wait
				}
				var e *http3.Error
				if !errors.As(err, &e) || e.ErrorCode != http3.ErrCodeRequestRejected {
					t.Fatalf("a request beyond the slots: %v", err)
				}
				rejected++
				break wait
			default:
			}
			if time.Now().After(deadline) {
				t.Fatal("a request neither runs nor is refused")
			}
			time.Sleep(time.Millisecond)
		}
		cancel()
		<-done
	}
	if most.Load() != maxStreamsPerConn || rejected != 2*maxStreamsPerConn {
		t.Errorf("%d requests ran at once, want %d; %d were refused", most.Load(), maxStreamsPerConn, rejected)
	}
}

func TestQUICValidatesAddressesAboveHandshakeRate(t *testing.T) {
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withH3(t, ca))
	asked := 0
	for range 2 * quicHandshakesPerSecond {
		if p.h3.transport.VerifySourceAddress(nil) {
			asked++
		}
	}
	if asked < quicHandshakesPerSecond*8/10 || asked > quicHandshakesPerSecond {
		t.Errorf("%d of %d handshakes must prove their address", asked, 2*quicHandshakesPerSecond)
	}
	run(t, p)
	dial3(t, p, ca) // validates its address
}
