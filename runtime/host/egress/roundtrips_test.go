package egress

import (
	"bufio"
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
)

func fetchWith(t *testing.T, ctx context.Context, tr http.RoundTripper, url string) {
	t.Helper()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := tr.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		t.Fatal(err)
	}
}

func TestRoundTripsIncludeConnectionSetup(t *testing.T) {
	addr := serve(t, http.NotFoundHandler())
	e, _ := loopback(t, addr, Limits{})
	_, port, _ := net.SplitHostPort(addr)
	tr := newTransport(t, e, "tcp://a.test:"+port, "http://a.test:"+port)
	expect := func(what string, want, handshakes int, run func(context.Context)) {
		t.Helper()
		trace, to := &roundtrip.Trace{}, "host:a.test:"+port
		run(roundtrip.With(t.Context(), trace))
		if steps, connects := trace.Finish(); !maps.Equal(steps, map[string]int{to: want}) || len(connects) != handshakes || (handshakes > 0 && connects[to] == 0) {
			t.Errorf("%s: %v with the handshakes %v, want %d and %d", what, steps, connects, want, handshakes)
		}
		if failed := trace.Unconnected(); failed != nil {
			t.Errorf("%s: no connection to %v", what, failed)
		}
	}
	twice := func(ctx context.Context) {
		fetchWith(t, ctx, tr, "http://a.test:"+port)
		fetchWith(t, ctx, tr, "http://a.test:"+port)
	}
	expect("a new connection", 3, 1, twice)
	expect("an open connection", 2, 0, twice)
	expect("TCP", 4, 1, func(ctx context.Context) {
		c, err := tr.Dial(ctx, "A.test:"+port)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		for in, i := bufio.NewReader(c), 0; i < 3; i++ {
			for _, part := range []string{"HEAD / HTTP/1.1\r\n", "Host: a\r\n\r\n"} {
				if _, err := io.WriteString(c, part); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := http.ReadResponse(in, &http.Request{Method: http.MethodHead}); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// busyCallee is a function that makes round trips of its own.
type busyCallee struct{}

func (busyCallee) ServeFunction(_ string, _ http.ResponseWriter, r *http.Request) {
	roundtrip.From(r.Context()).Begin("state").End(5)
}

func TestCallOfFunctionIsOneRoundTrip(t *testing.T) {
	tr, trace := newTransport(t, newEgress(t, Config{Functions: busyCallee{}}), "fn:users"), &roundtrip.Trace{}
	fetchWith(t, roundtrip.With(t.Context(), trace), tr, "http://users.internal/")
	if steps, _ := trace.Finish(); !maps.Equal(steps, map[string]int{"fn:users": 1}) {
		t.Error(steps)
	}
}

func TestTraceLearnsOfHandshakesThatDoNotComplete(t *testing.T) {
	const address = "a.test:8000"
	for name, call := range map[string]func(context.Context, *Transport){
		"TCP": func(ctx context.Context, tr *Transport) { _, _ = tr.Dial(ctx, address) },
		"HTTP": func(ctx context.Context, tr *Transport) {
			r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address, nil)
			_, _ = tr.RoundTrip(r)
		},
	} {
		// Each trace is read after two seconds at most, long before the dial times out.
		for how, tt := range map[string]struct {
			hangs            bool
			patience, readAt time.Duration
		}{
			"failed":    {false, time.Minute, 0},
			"abandoned": {true, 100 * time.Millisecond, 200 * time.Millisecond},
			"stalled":   {true, time.Minute, 2 * time.Second},
		} {
			synctest.Test(t, func(t *testing.T) {
				tr := newTransport(t, newEgress(t, Config{Resolver: &names{block: tt.hangs}}), "tcp://"+address, "http://"+address)
				trace := &roundtrip.Trace{}
				ctx, cancel := context.WithTimeout(roundtrip.With(t.Context(), trace), tt.patience)
				defer cancel()
				go call(ctx, tr)

				time.Sleep(tt.readAt)
				synctest.Wait()
				if got := trace.Unconnected(); !slices.Equal(got, []string{"host:" + address}) {
					t.Errorf("%s, %s: %v", name, how, got)
				}
				time.Sleep(time.Minute)
			})
		}
	}
}
