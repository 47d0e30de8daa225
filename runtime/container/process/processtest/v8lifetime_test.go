package processtest

import (
	"context"
	_ "embed"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/v8test"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

//go:embed testdata/lifetimes.js
var lifetimesScript string

func withShortTimeout(m *perigee.Manifest) { m.Limits.Timeout = perigee.Duration(2 * time.Second) }

func echoPath(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.URL.Path) }

func awaitV8(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(100 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func TestAbandonedRequestOnV8ReleasesItsLock(t *testing.T) {
	t.Parallel()
	leaves := make(chan context.CancelFunc, 1)
	program := v8test.Start(t, lifetimesScript, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/leave" {
			(<-leaves)()
		}
		if scope.From(r.Context()).OneCall {
			t.Error("the call has lost its request, and thus its transaction")
		}
	})

	for _, path := range []string{"/handler", "/body"} {
		ctx, leave := context.WithCancel(t.Context())
		leaves <- leave
		program.Get(ctx, path)
		if got := program.Get(t.Context(), "/lock"); got != "free" {
			t.Errorf("after %s: %s", path, got)
		}
	}
}

func TestPromiseOnV8OutlivesItsRequest(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, lifetimesScript, echoPath)
	program.Get(t.Context(), "/preload")
	if got := program.Get(t.Context(), "/loaded"); got != "/loaded" {
		t.Errorf("got %q", got)
	}
}

func TestEndlessWorkOnV8Stops(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, lifetimesScript, echoPath, withShortTimeout)
	for _, path := range []string{"/loop", "/endlessWork"} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		program.Get(ctx, path)
		cancel()
		awaitV8(t, "the end of "+path, func() bool { return program.Get(t.Context(), "/stopped") == "true" })
	}
}

func TestV8ProcessIsReplacedIfOnlyThatHelps(t *testing.T) {
	t.Parallel()
	for _, route := range []string{"hang", "spin", "immediates"} {
		t.Run(route, func(t *testing.T) {
			t.Parallel()
			program := v8test.Start(t, lifetimesScript, echoPath, withShortTimeout)
			before := program.Get(t.Context(), "/id")

			var clients sync.WaitGroup
			for range 3 {
				clients.Go(func() {
					if got := program.Get(t.Context(), "/"+route); route == "hang" && !strings.Contains(got, "did not settle") {
						t.Errorf("got %q", got)
					}
				})
			}
			clients.Wait()

			awaitV8(t, "another process", func() bool {
				id := program.Get(t.Context(), "/id")
				return len(id) == len(before) && id != before
			})
		})
	}
}

// startEchoServer returns its address and the number of its open connections.
func startEchoServer(t *testing.T) (string, *atomic.Int32) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })

	var open atomic.Int32
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			open.Add(1)
			go func() {
				defer open.Add(-1)
				defer conn.Close()
				_, _ = io.Copy(conn, conn)
			}()
		}
	}()
	return listener.Addr().String(), &open
}

func TestOnlyForgottenSocketsOnV8AreClosed(t *testing.T) {
	t.Parallel()
	address, open := startEchoServer(t)
	holding, resume := make(chan struct{}), make(chan struct{})
	program := v8test.Start(t, lifetimesScript, func(http.ResponseWriter, *http.Request) {
		close(holding)
		select {
		case <-resume:
		case <-t.Context().Done():
		}
	}, func(m *perigee.Manifest) { m.Outbound = []string{"tcp://" + address} })
	get := func(path string) string { return program.Get(t.Context(), path+"?"+address) }

	held := make(chan string, 1)
	go func() { held <- get("/hold") }()
	select {
	case <-holding:
	case got := <-held:
		t.Fatal(got)
	}

	for range 2 {
		get("/pool")
	}
	for range 15 {
		get("/leak")
	}
	// The sockets look like those of a pool until another opens after the process has heard that their requests have ended.
	for extra := 0; extra < 8 && !strings.Contains(program.Log(), "closed an idle socket"); extra++ {
		time.Sleep(noticeTime << extra)
		get("/leak")
	}
	awaitV8(t, "the surplus sockets to close", func() bool { return open.Load() == 2 }) // the pool's and the running request's

	close(resume)
	if got := <-held; got != "7" {
		t.Errorf("the running request got %q", got)
	}
	if got := get("/pool"); !strings.HasSuffix(got, "7") {
		t.Errorf("the pool got %q", got)
	}
}

func TestSocketOnV8StaysOpenWhileARequestMayHoldIt(t *testing.T) {
	t.Parallel()
	for _, opener := range []string{"/fill", "/pool"} { // a large pool, and one client among forgotten ones
		address, open := startEchoServer(t)
		other, otherOpen := startEchoServer(t)
		paused := make(chan chan struct{})
		program := v8test.Start(t, lifetimesScript, func(_ http.ResponseWriter, r *http.Request) {
			resume := make(chan struct{})
			paused <- resume
			select {
			case <-resume:
			case <-r.Context().Done():
			}
		}, func(m *perigee.Manifest) { m.Outbound = []string{"tcp://" + address, "tcp://" + other} })

		// begin runs a request until its call or its end.
		begin := func(path string) (finish func() string) {
			result := make(chan string, 1)
			go func() { result <- program.Get(t.Context(), path+"?"+address) }()
			select {
			case got := <-result:
				return func() string { return got }
			case resume := <-paused:
				return func() string {
					close(resume)
					return <-result
				}
			}
		}
		finishOpener, finishBorrower := begin(opener), begin("/borrow")
		finishOpener()

		if opener == "/pool" {
			other, otherOpen = address, open
		}
		var forgotten int32
		awaitV8(t, "forgotten sockets to close", func() bool {
			for range 5 {
				program.Get(t.Context(), "/leak?"+other)
				forgotten++
			}
			return otherOpen.Load() < forgotten
		})

		if got := finishBorrower(); got != "7" {
			t.Errorf("after %s, the borrower got %q", opener, got)
		}
	}
}

func TestRequestOnV8WaitsOnlyForItsOwnReads(t *testing.T) {
	t.Parallel()
	program := v8test.Start(t, callingScript, func(w http.ResponseWriter, r *http.Request) {
		reads := scope.From(r.Context()).Leases
		if r.URL.Path == "/read" {
			reads.Add("primary")
		}
		if reads.Unproved() {
			_, _ = io.WriteString(w, "waits")
		}
	})

	if got := program.Get(t.Context(), "/read/write"); got != "1 waits waits" {
		t.Errorf("the reader got %q", got)
	}
	if got := program.Get(t.Context(), "/write"); got != "2" {
		t.Errorf("another request got %q", got)
	}
}

// startFeed returns the address of a WebSocket server, a transport that reaches it, and its messages until the socket ends.
func startFeed(t *testing.T) (string, http.RoundTripper, <-chan string) {
	messages := make(chan string, 2)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer close(messages)
		conn, err := websocket.Accept(w, r, nil)
		if err != nil {
			return
		}
		defer conn.CloseNow()

		for {
			_, message, err := conn.Read(t.Context())
			if err != nil {
				return
			}
			messages <- string(message)
		}
	}))
	t.Cleanup(server.Close)

	loopback, err := origin.ParseNetwork("127.0.0.1/32")
	if err != nil {
		t.Fatal(err)
	}
	outbound, err := egress.New(egress.Config{Guard: egress.Guard{Allow: []origin.Network{loopback}}})
	if err != nil {
		t.Fatal(err)
	}
	transport, err := outbound.Transport("app", []string{server.URL})
	if err != nil {
		t.Fatal(err)
	}
	return server.Listener.Addr().String(), transport, messages
}

func TestWebSocketMessageOnV8WaitsOnlyForItsSendersReads(t *testing.T) {
	t.Parallel()
	address, transport, messages := startFeed(t)
	proofs := make(chan func(error), 1)
	program := v8test.Start(t, lifetimesScript, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/":
			if _, err := transport.RoundTrip(r); err != nil {
				t.Error(err)
			}
		case "/read":
			proofs <- scope.From(r.Context()).Leases.Add("primary")
		case "/received":
			select {
			case message := <-messages:
				_, _ = io.WriteString(w, message)
			case <-time.After(time.Minute):
			}
		}
	})
	program.Get(t.Context(), "/dial?"+address)

	program.Get(t.Context(), "/read")
	if got := program.Get(t.Context(), "/deliver?other"); got != "other" {
		t.Fatalf("during another request's proof, the server got %q", got)
	}
	(<-proofs)(nil)

	program.Get(t.Context(), "/send?read")
	(<-proofs)(errors.New("deposed"))
	if got, ok := <-messages; ok {
		t.Errorf("the server got %q, although the sender's proof has failed", got)
	}
}
