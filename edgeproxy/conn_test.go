package edgeproxy

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/internal/test/mutant"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

func TestSuiteFailsWhenASafetyCheckIsRemovedFromTheCode(t *testing.T) {
	mutant.Run(t, "testdata/mutants.txt")
}

// A connection whose next request is always ready must not starve other runnable goroutines.
func TestBusyConnectionYieldsToOtherGoroutines(t *testing.T) {
	local := newLocal(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") })
	p := newProxy(t, newWorld("fra-1"), "fra-1", local, newHops(), quiet)
	ctx, _ := conn.WithSession(t.Context(), func() {})
	r := benchRequest().WithContext(ctx)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const most = 10 // so few requests finish long before the Go runtime preempts the goroutine
	var ran atomic.Bool
	go ran.Store(true)
	overtaken := 0
	for ; !ran.Load() && overtaken < most; overtaken++ {
		p.ServeHTTP(&discard{http.Header{}}, r)
	}
	if overtaken == most {
		t.Errorf("%d requests of one connection were served before another goroutine ran", overtaken)
	}
}

// dialFrom opens a TCP connection from the given loopback address, or skips the test if the machine lacks it.
func dialFrom(t *testing.T, from string, to net.Addr) net.Conn {
	t.Helper()
	need.Loopback(t, from)
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	c, err := d.DialContext(t.Context(), "tcp", to.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	return c
}

// ask sends a plain HTTP request over a connection. It returns "" if the connection was closed.
func ask(c net.Conn, extra string) string {
	_, _ = fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: %s\r\n%s\r\n", testHost, extra)
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return ""
	}
	b, _ := io.ReadAll(resp.Body)
	return string(b)
}

// whoAsks is a guest that responds with the client's address.
func whoAsks(w http.ResponseWriter, r *http.Request) {
	fmt.Fprintf(w, "%s %s", r.Header.Get(headerForwardedFor), r.Header.Get(headerForwardedProto))
}

// TestConnectionsAbovePerClientOrTotalLimitAreRefused exceeds both limits over TCP and QUIC.
func TestConnectionsAbovePerClientOrTotalLimitAreRefused(t *testing.T) {
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(whoAsks), newHops(), withH3(t, ca), func(c *Config) { c.MaxConnsPerIP, c.MaxConns = 3, 5 })
	run(t, p)
	_, addr := p.Addrs()
	var conns []net.Conn
	for range 3 {
		c := dialFrom(t, "127.0.0.1", addr)
		conns = append(conns, c)
		equal(t, "within the bound", ask(c, ""), "127.0.0.1 http")
	}
	refused := func() float64 { return counter(t, p, "perigee_edgeproxy_refused_connections_total", "") }
	equal(t, "one too many", ask(dialFrom(t, "127.0.0.1", addr), ""), "")
	equal(t, "counted", refused(), 1)
	if resp, err := client3(t, p, ca).Get("https://" + testHost + "/"); err == nil {
		resp.Body.Close()
		t.Error("one too many over HTTP/3: answered")
	}
	before := refused() // a QUIC client may retransmit before it receives the refusal
	if before < 2 {
		t.Errorf("%v are counted, the one over HTTP/3 is not", before)
	}
	for _, from := range []string{"127.0.0.2", "127.0.0.3"} {
		equal(t, "another client", ask(dialFrom(t, from, addr), ""), from+" http")
	}
	equal(t, "one too many in all", ask(dialFrom(t, "127.0.0.4", addr), ""), "")
	equal(t, "counted", refused(), before+1)
	for _, c := range conns {
		c.Close()
	}
	poll.Until(t, "there is room again", func() bool { return ask(dialFrom(t, "127.0.0.1", addr), "") != "" })
	poll.Until(t, "there is room for another", func() bool { return p.connLimiter.Room(conn.ClientOf(netip.MustParseAddr("127.0.0.1"))) })
	get(t, client3(t, p, ca), "https://"+testHost+"/")
}

func TestTrustedProxyIsExemptFromPerClientLimit(t *testing.T) {
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(whoAsks), newHops(), withTLS(t, newCA(t)), func(c *Config) {
		c.Trusted, c.MaxConnsPerIP, c.MaxConns = []netip.Prefix{netip.MustParsePrefix("127.0.0.9/32")}, 1, 5
	})
	run(t, p)
	_, addr := p.Addrs()
	served := func(from string) bool { return ask(dialFrom(t, from, addr), "") != "" }
	for n := range 3 {
		if !served("127.0.0.9") {
			t.Fatalf("connection %d of the proxy was refused", n)
		}
	}
	if !served("127.0.0.2") || served("127.0.0.2") {
		t.Error("want exactly one connection for another address")
	}
	if full, crowded := p.RefusedConnections(); !full.IsZero() || crowded.IsZero() {
		t.Errorf("after a client's limit: full at %v, crowded at %v", full, crowded)
	}
	poll.Until(t, "the total limit applies to the proxy", func() bool { return !served("127.0.0.9") })
	if full, _ := p.RefusedConnections(); full.IsZero() {
		t.Error("the total limit is not reported")
	}
}

// The load balancer is at 127.0.0.9.
func TestProxyProtocolSetsClientAddress(t *testing.T) {
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(whoAsks), newHops(), withTLS(t, newCA(t)), func(c *Config) {
		c.ProxyProtocol, c.MaxConnsPerIP = []netip.Prefix{netip.MustParsePrefix("127.0.0.9/32")}, 2
	})
	run(t, p)
	_, addr := p.Addrs()
	v1 := func(client string) string { return "PROXY TCP4 " + client + " 203.0.113.1 5000 80\r\n" }
	v2 := "\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x0c\xc6\x33\x64\x07\xcb\x00\x71\x01\x13\x88\x00\x50" // 198.51.100.7
	for _, c := range []struct{ from, head, want string }{
		{"127.0.0.9", v1("198.51.100.1"), "198.51.100.1 http"},
		{"127.0.0.9", v2, "198.51.100.7 http"},
		{"127.0.0.9", "", ""},
		{"127.0.0.9", "PROXY TCP4 nobody\r\n", ""},
		{"127.0.0.1", v1("198.51.100.1"), "400 Bad Request"},
		{"127.0.0.1", "", "127.0.0.1 http"},
	} {
		conn := dialFrom(t, c.from, addr)
		_, _ = io.WriteString(conn, c.head)
		if got := ask(conn, ""); got != c.want && !(c.want != "" && strings.HasPrefix(got, c.want)) {
			t.Errorf("from %s with %q: %q, want %q", c.from, c.head, got, c.want)
		}
		conn.Close()
	}
	for i := range 3 { // the connection limit applies to the client behind the load balancer
		conn := dialFrom(t, "127.0.0.9", addr)
		_, _ = io.WriteString(conn, v1("198.51.100.2"))
		equal(t, fmt.Sprint("connection ", i), ask(conn, "") != "", i < 2)
	}
	conn := dialFrom(t, "127.0.0.9", addr)
	_, _ = io.WriteString(conn, v1("198.51.100.3"))
	equal(t, "another client", ask(conn, ""), "198.51.100.3 http")
}

func TestClientAddressIsLastForwardedAddressThatIsNotTrustedProxy(t *testing.T) {
	trusted := []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("2001:db8::/32")}
	for _, c := range []struct{ peer, lines, want string }{
		{"10.0.0.1", "198.51.100.1", "198.51.100.1"},
		{"10.0.0.1", "6.6.6.6, 198.51.100.1", "198.51.100.1"},
		{"10.0.0.1", "6.6.6.6|198.51.100.1, 10.0.0.2|10.0.0.3", "198.51.100.1"},
		{"10.0.0.1", "198.51.100.1:5000", "198.51.100.1"},
		{"2001:db8::1", "[2001:db9::1]:5000,2001:db8::2", "2001:db9::1"},
		{"10.0.0.1", "[2001:db9::1]", "2001:db9::1"},
		{"10.0.0.1", "::ffff:198.51.100.1", "198.51.100.1"},
		{"10.0.0.1", "10.0.0.2, 10.0.0.3", "10.0.0.2"},
		{"10.0.0.1", "6.6.6.6, unknown, 10.0.0.3", "10.0.0.3"},
		{"10.0.0.1", "", "10.0.0.1"},
	} {
		h := http.Header{headerForwardedFor: strings.Split(c.lines, "|")}
		got, _ := clientFromForwardedHeaders(h, netip.MustParseAddr(c.peer), trusted)
		equal(t, c.lines, got.String(), c.want)
	}
	for lines, want := range map[string]string{"": "", "https": "https", "HTTPS": "https", "http, https": "https", "https, gopher": "", "x|http": "http"} {
		_, got := clientFromForwardedHeaders(http.Header{headerForwardedProto: strings.Split(lines, "|")}, netip.MustParseAddr("10.0.0.1"), trusted)
		equal(t, lines, got, want)
	}
}

func TestOnlyTrustedProxiesSetClientAddress(t *testing.T) {
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(whoAsks), newHops(), withTLS(t, newCA(t)), func(c *Config) {
		c.Trusted = []netip.Prefix{netip.MustParsePrefix("127.0.0.9/32")}
	})
	run(t, p)
	_, addr := p.Addrs()
	said := "X-Forwarded-For: 6.6.6.6, 198.51.100.1\r\nX-Forwarded-Proto: https\r\nForwarded: for=6.6.6.6\r\n"
	equal(t, "trusted", ask(dialFrom(t, "127.0.0.9", addr), said), "198.51.100.1 https")
	equal(t, "not trusted", ask(dialFrom(t, "127.0.0.1", addr), said), "127.0.0.1 http")
}

// A proxy forwards a request with two conflicting lengths and uses the one that the gateway ignores. The rest of the
// body then looks like a second request, which must not be served.
func TestSmuggledRequestIsNotServed(t *testing.T) {
	local := newLocal(whoAsks)
	p := newProxy(t, newWorld("fra-1"), "fra-1", local, newHops(), withTLS(t, newCA(t)), func(c *Config) {
		c.Trusted = []netip.Prefix{netip.MustParsePrefix("127.0.0.9/32")}
	})
	run(t, p)
	_, addr := p.Addrs()
	hidden := "GET /hidden HTTP/1.1\r\nHost: " + testHost + "\r\n\r\n"
	both := fmt.Sprintf("Content-Length: %d\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", len("0\r\n\r\n")+len(hidden))
	for _, c := range []struct {
		from, rest string
		answers    int64
	}{{"127.0.0.9", both, 1}, {"127.0.0.9", "Content-Length: 1\r\n\r\nx", 2}, {"127.0.0.1", both, 2}} {
		before := local.runs.Load()
		conn := dialFrom(t, c.from, addr)
		_, _ = fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: %s\r\n%s%s", testHost, c.rest, hidden)
		in, n := bufio.NewReader(conn), int64(0)
		for n < c.answers {
			resp, err := http.ReadResponse(in, nil)
			if err != nil {
				t.Fatalf("from %s, answer %d: %v", c.from, n+1, err)
			}
			_, _ = io.Copy(io.Discard, resp.Body)
			n++
			equal(t, "closed", resp.Close, c.answers == 1)
		}
		if c.answers == 1 {
			if _, err := in.ReadByte(); err != io.EOF {
				t.Errorf("after the answer: %v", err)
			}
		}
		equal(t, "requests from "+c.from, local.runs.Load()-before, c.answers)
	}
}

// The client sends single bytes, just often enough to avoid the stall timeout.
func TestBodyBelowMinimumRateIsCutOff(t *testing.T) {
	t.Parallel()     // the test mostly waits
	const size = 100 // 5 s
	for _, begun := range []bool{false, true} {
		began := make(chan struct{})
		p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(func(w http.ResponseWriter, r *http.Request) {
			if begun {
				w.(http.Flusher).Flush()
			}
			close(began)
			_, err := io.Copy(io.Discard, r.Body)
			fmt.Fprint(w, err)
		}), newHops(), withTLS(t, newCA(t)), func(c *Config) { c.StallTimeout, c.MinBodyRate = longestPause, 1000 })
		run(t, p)
		_, addr := p.Addrs()
		conn := dialFrom(t, "127.0.0.1", addr)
		_, _ = fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n", testHost, size)
		<-began
		go func() {
			for range size {
				time.Sleep(50 * time.Millisecond)
				if _, err := conn.Write([]byte{'x'}); err != nil {
					return
				}
			}
		}()
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		b, _ := io.ReadAll(resp.Body)
		want := errBodyStalled.Error()
		if begun {
			want = "<nil>" // the response has begun, so the minimum rate does not apply
		}
		equal(t, "what the guest reads", string(b), want)
	}
}

// h2 is an HTTP/2 client that can send arbitrary frames.
type h2 struct {
	*http2.Framer
	conn  net.Conn
	head  []byte // the encoded headers of a GET
	ended chan struct{}
}

// dialH2 opens a connection. If read is set, it discards all incoming frames. Otherwise it never reads.
func dialH2(t *testing.T, p *Proxy, ca *testCA, read bool) *h2 {
	t.Helper()
	addr, _ := p.Addrs()
	conn, err := tls.Dial("tcp", addr.String(), &tls.Config{RootCAs: ca.pool(), ServerName: testHost, NextProtos: []string{"h2"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	return startH2(conn, read)
}

// startH2 sends the preface on an open connection.
func startH2(conn net.Conn, read bool) *h2 {
	c := &h2{Framer: http2.NewFramer(conn, conn), conn: conn, ended: make(chan struct{})}
	var b bytes.Buffer
	enc := hpack.NewEncoder(&b)
	for _, f := range [][2]string{{":method", "GET"}, {":scheme", "https"}, {":authority", testHost}, {":path", "/"}} {
		_ = enc.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
	}
	c.head = b.Bytes()
	_, _ = io.WriteString(conn, http2.ClientPreface)
	_ = c.WriteSettings()
	if read {
		go func() {
			defer close(c.ended)
			_, _ = io.Copy(io.Discard, conn)
		}()
	}
	return c
}

// Each flood consists of frames that RFC 9113 allows but that no legitimate client sends in such numbers.
func TestHTTP2FrameFloodsCloseConnection(t *testing.T) {
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }), newHops(), withTLS(t, ca), quiet, func(c *Config) {
		c.IdleTimeout = time.Hour
	})
	for _, l := range p.listeners {
		l.server.HTTP2.SendPingTimeout = time.Hour // the client answers no pings, which would also close the connection
	}
	run(t, p)
	for _, flood := range []struct {
		name string
		read bool
		most int // frames
		send func(c *h2, i int) error
	}{
		{"rapid reset", true, 5000, func(c *h2, i int) error {
			id := uint32(2*i + 1)
			if err := c.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: c.head, EndStream: true, EndHeaders: true}); err != nil {
				return err
			}
			time.Sleep(100 * time.Microsecond)
			return c.WriteRSTStream(id, http2.ErrCodeCancel)
		}},
		{"continuation", true, 100, func(c *h2, i int) error {
			if i == 0 {
				return c.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: c.head})
			}
			return c.WriteContinuation(1, false, bytes.Repeat([]byte("\x00\x01a\x01b"), 2000))
		}},
		{"pings unread", false, 2_000_000, func(c *h2, i int) error { return c.WritePing(false, [8]byte{}) }},
		{"pings", true, 5000, func(c *h2, i int) error { return c.WritePing(false, [8]byte{}) }},
		{"settings", true, 5000, func(c *h2, i int) error { return c.WriteSettings() }},
		{"windows", true, 5000, func(c *h2, i int) error { return c.WriteWindowUpdate(0, 1) }},
		{"unknown frames", true, 5000, func(c *h2, i int) error { return c.WriteRawFrame(0xfa, 0, 0, nil) }},
		{"empty data", true, 40_000, func(c *h2, i int) error {
			if i == 0 {
				return c.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: c.head, EndHeaders: true})
			}
			return c.WriteData(1, false, nil)
		}},
		{"too many fields", true, 5000, func(c *h2, i int) error {
			fields := append(c.head[:len(c.head):len(c.head)], bytes.Repeat([]byte("\x00\x01a\x01b"), maxHeaderCount+1)...)
			time.Sleep(100 * time.Microsecond)
			return c.WriteHeaders(http2.HeadersFrameParam{StreamID: uint32(2*i + 1), BlockFragment: fields, EndStream: true, EndHeaders: true})
		}},
		{"made you reset", true, 5000, func(c *h2, i int) error {
			id := uint32(2*i + 1)
			if err := c.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: c.head, EndStream: true, EndHeaders: true}); err != nil {
				return err
			}
			time.Sleep(100 * time.Microsecond)
			return c.WriteRawFrame(http2.FrameWindowUpdate, 0, id, make([]byte, 4))
		}},
	} {
		t.Run(flood.name, func(t *testing.T) {
			c := dialH2(t, p, ca, flood.read)
			_ = c.conn.SetReadDeadline(time.Time{}) // only the server may end the connection
			sent, ended := 0, func() bool {
				select {
				case <-c.ended:
					return true
				default:
					return false
				}
			}
			for sent < flood.most && !ended() && flood.send(c, sent) == nil {
				sent++
			}
			if flood.read {
				select {
				case <-c.ended:
				case <-time.After(time.Minute):
					t.Errorf("the connection stands after %d frames", sent)
				}
			} else if sent == flood.most {
				t.Errorf("the connection stands after %d frames", sent)
			}
			t.Logf("ended after %d frames", sent)
		})
	}
}

// The client waits for each response, so its requests stay within the frame budget and the stream limit.
func TestRepeatedMalformedRequestsCloseHTTP2Connection(t *testing.T) {
	const requests = 500 // about 20 are allowed, and two more per second
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withTLS(t, ca), quiet)
	run(t, p)
	c := dialH2(t, p, ca, false)
	if err := c.WriteWindowUpdate(0, 1<<30); err != nil { // room for all responses
		t.Fatal(err)
	}
	fields := append(c.head, bytes.Repeat([]byte("\x00\x01a\x01b"), maxHeaderCount+1)...)
	for i := range requests {
		if err := c.roundTrip(uint32(2*i+1), fields); err != nil {
			if i == 0 || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("request %d: %v", i, err)
			}
			return
		}
	}
	t.Errorf("the connection is still open after %d malformed requests", requests)
}

// roundTrip sends a request without a body, and discards frames until the response body ends.
func (c *h2) roundTrip(stream uint32, fields []byte) error {
	if err := c.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: fields, EndStream: true, EndHeaders: true}); err != nil {
		return err
	}
	for {
		f, err := c.ReadFrame()
		if err != nil {
			return err
		}
		if data, ok := f.(*http2.DataFrame); ok && data.StreamEnded() {
			return nil
		}
	}
}
