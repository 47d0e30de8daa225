package edgeproxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/test/need"
)

// A way is the path by which a request reaches its guest.
type way string

const (
	here     way = "here"
	fakeHop  way = "hop"
	quicHop  way = "quic"
	entryID      = "wdc-1"
	workerID     = "fra-1"
)

// serving returns a gateway with real listeners, whose requests reach the guest by the given path. It lets each
// streaming test cover all paths.
func serving(t *testing.T, ca *testCA, how way, local *fakeLocal, edits ...func(*Config)) *Proxy {
	t.Helper()
	entry, _ := servingPair(t, ca, how, local, edits...)
	return entry
}

// servingPair is like serving, but also returns the worker. The worker is nil if the gateway runs the guest itself.
func servingPair(t *testing.T, ca *testCA, how way, local *fakeLocal, edits ...func(*Config)) (entry, worker *Proxy) {
	t.Helper()
	w := newWorld(entryID)
	if how != here {
		w = newWorld(entryID+":absent", workerID)
	}
	return servingIn(t, w, ca, how, local, edits...)
}

// servingIn is like servingPair, but uses the given cluster.
func servingIn(t *testing.T, w *world, ca *testCA, how way, local *fakeLocal, edits ...func(*Config)) (entry, worker *Proxy) {
	t.Helper()
	edits = append([]func(*Config){withH3(t, ca)}, edits...)
	if how == here {
		p := newProxy(t, w, entryID, local, newHops(), edits...)
		run(t, p)
		return p, nil
	}
	var hops Hops
	if how == fakeHop {
		mesh := newMesh()
		t.Cleanup(mesh.wg.Wait)
		worker = newProxy(t, w, workerID, local, mesh)
		mesh.add(workerID, worker)
		hops = mesh
	} else {
		worker = newProxy(t, w, workerID, local, newHops(), func(c *Config) { c.Peer = peerOf })
		hops = newQUIC(t, []perigee.NodeID{entryID, workerID}, worker.HopHandler())
		edits = append(edits, func(c *Config) { c.LoadOf = peerlink.LoadOf })
	}
	p := newProxy(t, w, entryID, failing(&perigee.HopError{Code: perigee.RefusedNotHere}), hops, edits...)
	run(t, p)
	return p, worker
}

// everyWay runs a test over HTTP/1, 2 and 3, for local and forwarded requests.
func everyWay(t *testing.T, test func(t *testing.T, version int, how way)) {
	for version := 1; version <= 3; version++ {
		for _, how := range []way{here, fakeHop, quicHop} {
			t.Run(fmt.Sprintf("h%d,%s", version, how), func(t *testing.T) { test(t, version, how) })
		}
	}
}

// clientSpeaking returns a client for the given HTTP version.
func clientSpeaking(t *testing.T, p *Proxy, ca *testCA, version int) *http.Client {
	if version == 3 {
		return client3(t, p, ca)
	}
	return client(t, p, ca, version == 2)
}

// The client sends each line only after it has read the echo of the previous one, so neither direction may be buffered.
func TestBodiesStreamInBothDirections(t *testing.T) {
	everyWay(t, func(t *testing.T, version int, how way) {
		ca := newCA(t)
		local := newLocal(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Trailer", "X-Count")
			in, n := bufio.NewScanner(r.Body), 0
			for in.Scan() {
				n++
				if _, err := fmt.Fprintln(w, in.Text()); err != nil {
					return
				}
			}
			w.Header().Set("X-Count", fmt.Sprint(n))
		})
		p := serving(t, ca, how, local)
		pr, pw := io.Pipe()
		r, _ := http.NewRequest("POST", "https://"+testHost+"/", pr)
		first := make(chan error, 1)
		go func() { _, err := io.WriteString(pw, "line 0\n"); first <- err }()
		resp, err := clientSpeaking(t, p, ca, version).Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if err := <-first; err != nil {
			t.Fatal(err)
		}
		out := bufio.NewScanner(resp.Body)
		for i := range 20 {
			if !out.Scan() || out.Text() != fmt.Sprintf("line %d", i) {
				t.Fatalf("line %d: %q, %v", i, out.Text(), out.Err())
			}
			if _, err := fmt.Fprintf(pw, "line %d\n", i+1); err != nil {
				t.Fatal(err)
			}
		}
		pw.Close()
		for out.Scan() {
		}
		equal(t, "trailer", resp.Trailer.Get("X-Count"), "21")
		if out.Err() != nil {
			t.Error(out.Err())
		}
	})
}

// The guest sends its headers, waits, and then sends an event.
func TestServerSentEventsAreNotBuffered(t *testing.T) {
	everyWay(t, func(t *testing.T, version int, how way) {
		ca, step := newCA(t), make(chan struct{})
		local := newLocal(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			w.(http.Flusher).Flush()
			for i := range 3 {
				<-step
				fmt.Fprintf(w, "data: %d\n\n", i)
			}
		})
		p := serving(t, ca, how, local)
		resp, err := clientSpeaking(t, p, ca, version).Get("https://" + testHost + "/")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		receiptOf(t, resp.Header)
		in := bufio.NewReader(resp.Body)
		for i := range 3 {
			step <- struct{}{}
			line, err := in.ReadString('\n')
			if err != nil || line != fmt.Sprintf("data: %d\n", i) {
				t.Fatalf("event %d: %q, %v", i, line, err)
			}
			_, _ = in.ReadString('\n')
		}
	})
}

// TestLargeBodiesPassInBothDirections sends 3 MB in each direction, with known and unknown length.
func TestLargeBodiesPassInBothDirections(t *testing.T) {
	need.LongOrRace(t)
	const size = 3 << 20
	everyWay(t, func(t *testing.T, version int, how way) {
		ca := newCA(t)
		local := newLocal(func(w http.ResponseWriter, r *http.Request) {
			if r.ContentLength >= 0 {
				w.Header().Set("Content-Length", fmt.Sprint(r.ContentLength))
			}
			_, _ = io.Copy(w, r.Body)
		})
		cl := clientSpeaking(t, serving(t, ca, how, local), ca, version)
		for _, known := range []bool{true, false} {
			var body io.Reader = strings.NewReader(strings.Repeat("0123456789abcdef", size/16))
			if !known {
				body = struct{ io.Reader }{body}
			}
			r, _ := http.NewRequest("POST", "https://"+testHost+"/", body)
			resp, got := do(t, cl, r)
			if len(got) != size || (resp.ContentLength == size) != known {
				t.Errorf("known %v: %d bytes, Content-Length %d", known, len(got), resp.ContentLength)
			}
		}
	})
}

// The guest crashes in the middle of a response. The client must not mistake that for the end of the body.
func TestClientDetectsTruncatedResponse(t *testing.T) {
	everyWay(t, func(t *testing.T, version int, how way) {
		ca := newCA(t)
		for _, known := range []bool{true, false} {
			local := newLocal(nil)
			local.handler = func(_ context.Context, w http.ResponseWriter, _ *http.Request) (Result, error) {
				if known {
					w.Header().Set("Content-Length", "100000")
				}
				_, _ = io.WriteString(w, strings.Repeat("x", 10_000))
				_ = http.NewResponseController(w).Flush()
				return Result{}, &GuestError{Kind: FaultTrap}
			}
			cl := clientSpeaking(t, serving(t, ca, how, local), ca, version)
			resp, err := cl.Get("https://" + testHost + "/")
			if err != nil {
				continue // aborted before the headers arrived, which the client notices
			}
			_, err = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
			if err == nil && resp.StatusCode != http.StatusBadGateway { // a reset may overtake the headers on the way to the gateway
				t.Errorf("known length %v: %d with a clean end", known, resp.StatusCode)
			}
		}
	})
}

func TestClientDisconnectCancelsStreamingGuest(t *testing.T) {
	everyWay(t, func(t *testing.T, version int, how way) {
		ca, ended := newCA(t), make(chan struct{})
		local := newLocal(nil)
		local.handler = func(ctx context.Context, w http.ResponseWriter, _ *http.Request) (Result, error) {
			_, _ = io.WriteString(w, "first")
			<-ctx.Done()
			close(ended)
			return Result{}, ctx.Err()
		}
		p := serving(t, ca, how, local)
		ctx, leave := context.WithCancel(t.Context())
		r, _ := http.NewRequestWithContext(ctx, "GET", "https://"+testHost+"/", nil)
		resp, err := clientSpeaking(t, p, ca, version).Do(r)
		if err != nil {
			t.Fatal(err)
		}
		leave()
		resp.Body.Close()
		select {
		case <-ended:
		case <-time.After(time.Minute):
			t.Error("the guest runs on")
		}
	})
}

func TestStalledRequestBodyReturns408(t *testing.T) {
	t.Parallel() // the test mostly waits
	everyWay(t, func(t *testing.T, version int, how way) {
		ca := newCA(t)
		local := newLocal(nil)
		local.handler = func(ctx context.Context, w http.ResponseWriter, r *http.Request) (Result, error) {
			if _, err := io.Copy(io.Discard, r.Body); err != nil {
				return Result{}, &GuestError{Kind: FaultNoResponse}
			}
			return Result{}, nil
		}
		p := serving(t, ca, how, local, func(c *Config) { c.StallTimeout = 200 * time.Millisecond })
		pr, pw := io.Pipe()
		defer pw.Close()
		go func() { _, _ = io.WriteString(pw, "part") }()
		r, _ := http.NewRequest("POST", "https://"+testHost+"/", pr)
		began := time.Now()
		resp, err := clientSpeaking(t, p, ca, version).Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if d := time.Since(began); resp.StatusCode != 408 || d > 20*time.Second {
			t.Errorf("%d after %v", resp.StatusCode, d)
		}
		receiptOf(t, resp.Header)
	})
}

// longestPause is the timeout in tests whose transfers must not time out. A busy machine can stall for 3 s.
const longestPause = 4 * time.Second

// The upload takes longer than the stall timeout, but never pauses.
func TestSlowSteadyUploadIsNotAStall(t *testing.T) {
	t.Parallel()      // the test mostly waits
	const parts = 100 // 5 s
	for version := 1; version <= 3; version++ {
		t.Run(fmt.Sprint("h", version), func(t *testing.T) {
			t.Parallel()
			ca := newCA(t)
			local := newLocal(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) })
			p := serving(t, ca, here, local, func(c *Config) { c.StallTimeout = longestPause })
			pr, pw := io.Pipe()
			go func() {
				tick := time.NewTicker(50 * time.Millisecond)
				defer tick.Stop()
				for range parts {
					<-tick.C
					if _, err := io.WriteString(pw, "x"); err != nil {
						return
					}
				}
				pw.Close()
			}()
			r, _ := http.NewRequest("POST", "https://"+testHost+"/", pr)
			resp, body := do(t, clientSpeaking(t, p, ca, version), r)
			if resp.StatusCode != 200 || body != strings.Repeat("x", parts) {
				t.Errorf("%d %q", resp.StatusCode, body)
			}
		})
	}
}

// After reading the body, the guest takes longer than the stall timeout to respond. That time does not count against
// the client.
func TestClientIsNotTimedOutWhileWaitingForSlowGuest(t *testing.T) {
	t.Parallel() // the test mostly waits
	everyWay(t, func(t *testing.T, version int, how way) {
		ca := newCA(t)
		local := newLocal(nil)
		local.handler = func(ctx context.Context, w http.ResponseWriter, r *http.Request) (Result, error) {
			_, _ = io.Copy(io.Discard, r.Body)
			_, _ = io.WriteString(w, "first ")
			select {
			case <-time.After(400 * time.Millisecond):
			case <-ctx.Done():
				return Result{}, ctx.Err()
			}
			_, _ = io.WriteString(w, "second")
			return Result{}, nil
		}
		p := serving(t, ca, how, local, func(c *Config) { c.StallTimeout = 200 * time.Millisecond })
		r, _ := http.NewRequest("POST", "https://"+testHost+"/", strings.NewReader("body"))
		_, body := do(t, clientSpeaking(t, p, ca, version), r)
		equal(t, "body", body, "first second")
	})
}

// The guest exits long after its last write, which is still buffered at that point.
func TestResponseIsDeliveredIfGuestExitsLongAfterItsLastWrite(t *testing.T) {
	t.Parallel() // the test mostly waits
	for version := 1; version <= 3; version++ {
		ca := newCA(t)
		local := newLocal(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "4")
			_, _ = io.WriteString(w, "held")
			<-time.After(400 * time.Millisecond)
		})
		p := serving(t, ca, here, local, func(c *Config) { c.StallTimeout = 100 * time.Millisecond })
		_, body := get(t, clientSpeaking(t, p, ca, version), "https://"+testHost+"/")
		equal(t, "body", body, "held")
	}
}

func TestGuestWritesFailWhenClientStopsReading(t *testing.T) {
	t.Parallel() // the test mostly waits
	for version := 1; version <= 3; version++ {
		ca, ended := newCA(t), make(chan error, 1)
		local := newLocal(nil)
		local.handler = func(_ context.Context, w http.ResponseWriter, _ *http.Request) (Result, error) {
			chunk := make([]byte, 64<<10)
			for {
				if _, err := w.Write(chunk); err != nil {
					ended <- err
					return Result{}, err
				}
			}
		}
		p := serving(t, ca, here, local, func(c *Config) { c.StallTimeout = 200 * time.Millisecond })
		resp, err := clientSpeaking(t, p, ca, version).Get("https://" + testHost + "/")
		if err != nil {
			t.Fatal(err)
		}
		select {
		case <-ended:
		case <-time.After(time.Minute): // crypto/tls waits up to 5 s to send its last alert
			t.Errorf("h%d: the guest still writes", version)
		}
		resp.Body.Close()
	}
}

// The pause between two requests on one connection exceeds the stall timeout. The first request's deadlines must not
// affect the second.
func TestIdleKeepAliveConnectionIsReusableAfterStallTimeout(t *testing.T) {
	t.Parallel() // the test mostly waits
	ca := newCA(t)
	local := newLocal(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) })
	p := serving(t, ca, here, local, func(c *Config) { c.StallTimeout = time.Second })
	addr, _ := p.Addrs()
	conn, err := tls.Dial("tcp", addr.String(), &tls.Config{ServerName: testHost, RootCAs: ca.pool(), NextProtos: []string{"http/1.1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	in := bufio.NewReader(conn)
	for range 2 {
		fmt.Fprintf(conn, "POST / HTTP/1.1\r\nHost: %s\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n", testHost)
		resp, err := http.ReadResponse(in, nil)
		if err != nil || resp.StatusCode != 100 {
			t.Fatalf("want 100: %v, %v", resp, err)
		}
		_, _ = io.WriteString(conn, "hello")
		resp, err = http.ReadResponse(in, nil)
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(resp.Body)
		if err != nil || string(b) != "hello" {
			t.Fatalf("%q, %v", b, err)
		}
		<-time.After(1200 * time.Millisecond)
	}
}

func TestGuestMayRespondWithoutReadingBody(t *testing.T) {
	everyWay(t, func(t *testing.T, version int, how way) {
		ca := newCA(t)
		p := serving(t, ca, how, newLocal(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "6")
			_, _ = io.WriteString(w, "enough")
		}))
		pr, pw := io.Pipe() // never ends
		defer pw.Close()
		go func() { _, _ = io.WriteString(pw, "part") }()
		r, _ := http.NewRequest("POST", "https://"+testHost+"/", pr)
		began := time.Now()
		_, body := do(t, clientSpeaking(t, p, ca, version), r)
		if d := time.Since(began); body != "enough" || d > 20*time.Second {
			t.Errorf("%q after %v", body, d)
		}
	})
}

func TestUpgradeHeaderIsHiddenFromGuest(t *testing.T) {
	ca := newCA(t)
	var seen http.Header
	p := serving(t, ca, here, newLocal(func(_ http.ResponseWriter, r *http.Request) { seen = r.Header }))
	_, addr := p.Addrs()
	conn, err := net.Dial("tcp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n", testHost)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil || resp.StatusCode != 200 {
		t.Fatalf("%v, %v", resp, err)
	}
	if seen.Get("Upgrade") != "" || seen.Get("Connection") != "" {
		t.Errorf("the guest sees %v", seen)
	}
}

// The client sends a request but never opens its flow-control window for the body.
func TestHTTP2StreamWithZeroWindowTimesOut(t *testing.T) {
	t.Parallel() // the test mostly waits
	ca := newCA(t)
	p := serving(t, ca, here, newLocal(greet), func(c *Config) { c.StallTimeout = 200 * time.Millisecond })
	addr, _ := p.Addrs()
	conn, err := tls.Dial("tcp", addr.String(), &tls.Config{ServerName: testHost, RootCAs: ca.pool(), NextProtos: []string{"h2"}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	var head []byte // HPACK: literals without indexing
	for _, f := range [][2]string{{":method", "GET"}, {":scheme", "https"}, {":authority", testHost}, {":path", "/"}} {
		head = append(head, 0, byte(len(f[0])))
		head = append(append(head, f[0]...), byte(len(f[1])))
		head = append(head, f[1]...)
	}
	const settings, headers, reset = 4, 1, 3
	out := []byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
	out = append(out, 0, 0, 6, settings, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0) // INITIAL_WINDOW_SIZE = 0
	out = append(out, 0, 0, byte(len(head)), headers, 5, 0, 0, 0, 1)      // END_HEADERS, END_STREAM
	if _, err := conn.Write(append(out, head...)); err != nil {
		t.Fatal(err)
	}
	answered := false
	for {
		var frame [9]byte
		if _, err := io.ReadFull(conn, frame[:]); err != nil {
			t.Fatalf("no end of the stream (answered %v): %v", answered, err)
		}
		if _, err := io.CopyN(io.Discard, conn, int64(frame[0])<<16|int64(frame[1])<<8|int64(frame[2])); err != nil {
			t.Fatal(err)
		}
		answered = answered || frame[3] == headers
		if frame[3] == reset {
			break
		}
	}
	equal(t, "answered", answered, true)
}

// Early Hints reach the client without internal or hop-by-hop headers. A client that waits before sending its body gets
// 100 Continue.
func TestInformationalResponsesReachClient(t *testing.T) {
	ca := newCA(t)
	everyWay(t, func(t *testing.T, version int, how way) {
		if how != fakeHop { // the fake mesh has no informational responses
			testInformational(t, ca, version, how)
		}
	})
}

func testInformational(t *testing.T, ca *testCA, version int, how way) {
	p := serving(t, ca, how, newLocal(func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		w.Header().Set("Link", "</style.css>; rel=preload")
		w.Header().Set("Perigee-Region", "forged")
		for range maxEarlyHints + 3 {
			w.WriteHeader(http.StatusEarlyHints)
		}
		_, _ = w.Write(b)
	}))
	var hints []string
	var mu sync.Mutex
	continued := 0
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{Got1xxResponse: func(code int, h textproto.MIMEHeader) error {
		mu.Lock()
		defer mu.Unlock()
		if code == http.StatusContinue {
			continued++
		} else {
			hints = append(hints, fmt.Sprint(code, h["Link"], h["Perigee-Region"], h[ReceiptHeader]))
		}
		return nil
	}})
	r, _ := http.NewRequestWithContext(ctx, "POST", "https://"+testHost+"/", strings.NewReader("body"))
	r.Header.Set("Expect", "100-continue")
	resp, body := do(t, clientSpeaking(t, p, ca, version), r)
	mu.Lock()
	if len(hints) != maxEarlyHints || hints[0] != "103 [</style.css>; rel=preload] [] []" || body != "body" || resp.StatusCode != 200 || continued == 0 {
		t.Errorf("h%d: hints %q, %d times to go on, %d %q", version, hints, continued, resp.StatusCode, body)
	}
	mu.Unlock()
}

// Old proxies use HTTP/1.0, where a body without a length ends when the connection closes.
func TestHTTP10ClientDetectsTruncatedResponse(t *testing.T) {
	ca, local := newCA(t), newLocal(nil)
	local.handler = func(_ context.Context, w http.ResponseWriter, _ *http.Request) (Result, error) {
		_, _ = io.WriteString(w, strings.Repeat("x", 10_000))
		return Result{}, &GuestError{Kind: FaultTrap}
	}
	p := newProxy(t, newWorld("fra-1"), "fra-1", local, newHops(), withTLS(t, ca))
	run(t, p)
	secure, plain := p.Addrs()
	for name, dial := range map[string]func() (net.Conn, error){
		"http": func() (net.Conn, error) { return net.Dial("tcp", plain.String()) },
		"https": func() (net.Conn, error) {
			return tls.Dial("tcp", secure.String(), &tls.Config{ServerName: testHost, RootCAs: ca.pool()})
		},
	} {
		c, err := dial()
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(c, "GET / HTTP/1.0\r\nHost: %s\r\n\r\n", testHost)
		if b, err := io.ReadAll(c); err == nil {
			t.Errorf("%s: a response that broke off looks whole after %d bytes", name, len(b))
		}
		c.Close()
	}
}

// The guest is cancelled while it waits for its client, as package runtime does at the deadline. If the guest has not
// responded yet, the client gets the gateway's error.
func TestCancelledGuestIsUnblockedFromClientIO(t *testing.T) {
	t.Parallel() // the test mostly waits
	for version := 1; version <= 3; version++ {
		t.Run(fmt.Sprint("h", version), func(t *testing.T) {
			ca, local := newCA(t), newLocal(nil)
			ended := make(chan error, 1)
			local.handler = func(_ context.Context, w http.ResponseWriter, r *http.Request) (Result, error) {
				c := http.NewResponseController(w)
				over := make(chan struct{})
				time.AfterFunc(50*time.Millisecond, func() {
					defer close(over)
					_, _ = c.SetReadDeadline(time.Unix(1, 0)), c.SetWriteDeadline(time.Unix(1, 0))
				})
				if r.URL.Path == "/read" {
					_, err := io.ReadAll(r.Body)
					ended <- err
					<-over
					_ = c.SetWriteDeadline(time.Time{})
				} else {
					_, err := io.CopyN(w, zeros{}, 64<<20)
					ended <- err
				}
				return Result{}, &GuestError{Kind: FaultDeadline}
			}
			p := serving(t, ca, here, local)
			body, hold := io.Pipe()
			go func() { _, _ = hold.Write([]byte("part")) }()
			time.AfterFunc(20*time.Second, func() { hold.Close() }) // net/http's client waits for the body to end, even after an error
			r, _ := http.NewRequest("POST", "https://"+testHost+"/read", body)
			cl := clientSpeaking(t, p, ca, version)
			resp, err := cl.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			hold.Close()
			resp.Body.Close()
			if resp.StatusCode != http.StatusRequestTimeout {
				t.Fatalf("read: %d", resp.StatusCode)
			}
			if err := <-ended; err == nil {
				t.Error("read: it came to an end")
			}
			if resp, err = cl.Get("https://" + testHost + "/write"); err == nil {
				defer resp.Body.Close()
			}
			if err := <-ended; err == nil {
				t.Error("write: it wrote on")
			}
		})
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }
