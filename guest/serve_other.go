//go:build !wasip1

package guest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"testing"
	"time"
)

// Serve registers h as the function's handler; nil means http.DefaultServeMux. Call it once, from an init function. In
// a wasip1 build, it returns immediately and the gateway calls h for each request.
//
// Native builds are for development. Under `go test`, Serve returns immediately so that tests can call the handler with
// net/http/httptest. Under `go run .`, it serves h on PERIGEE_LISTEN (default 127.0.0.1:8080) until the program is
// stopped.
func Serve(h http.Handler) {
	if testing.Testing() {
		return
	}
	runWarmUpHooks()
	addr := os.Getenv("PERIGEE_LISTEN")
	if addr == "" {
		addr = "127.0.0.1:8080"
	}
	l, err := net.Listen("tcp", addr)
	if err == nil {
		fmt.Fprintf(os.Stderr, "guest: serving on http://%s, without the gateway; stop with ctrl-c\n", l.Addr())
		err = (&http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second}).Serve(l)
	}
	fmt.Fprintf(os.Stderr, "guest: serve on %s: %v; set PERIGEE_LISTEN to another address\n", addr, err)
	os.Exit(1)
}

// Middleware registers a handler that runs in front of the manifest's next target. In a native build, next proxies to
// the origin in PERIGEE_NEXT, such as "http://127.0.0.1:3000", or responds with 404 if that is unset. See Serve.
func Middleware(m func(next http.Handler) http.Handler) {
	next := http.NotFoundHandler()
	if s := os.Getenv("PERIGEE_NEXT"); s != "" {
		u, err := url.Parse(s)
		if err != nil {
			fmt.Fprintf(os.Stderr, "guest: PERIGEE_NEXT: %v\n", err)
			os.Exit(1)
		}
		next = httputil.NewSingleHostReverseProxy(u)
	}
	Serve(m(next))
}

// WaitUntil keeps a function's request alive until f returns. In a native build, it starts f immediately in a
// goroutine.
func WaitUntil(f func()) { go f() }

// Rand returns a freshly seeded random generator. In a function, each request has its own. The generator is not safe
// for concurrent use.
func Rand() *rand.Rand { return newRand() }
