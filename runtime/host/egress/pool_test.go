package egress

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

func TestRequestThatCrashesItsHandlerIsRepeatedAtMostOnce(t *testing.T) {
	const idleConns = 8
	for name, c := range map[string]struct {
		method, key, body string
		runs              int32
	}{
		"GET":           {method: "GET", runs: 2},
		"POST":          {method: "POST", body: "amount=5", runs: 1},
		"empty POST":    {method: "POST", runs: 1},
		"POST with key": {method: "POST", key: "a", body: "amount=5", runs: 2},
	} {
		t.Run(name, func(t *testing.T) {
			var connected, finished sync.WaitGroup
			var runs atomic.Int32
			connected.Add(idleConns)
			server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if body, _ := io.ReadAll(r.Body); string(body) != c.body {
					t.Errorf("the origin got the body %q", body)
				}
				if r.URL.Path == "/crash" {
					runs.Add(1)
					panic(http.ErrAbortHandler)
				}
				connected.Done()
				connected.Wait()
			}))
			defer server.Close()

			e, _ := loopback(t, server.Listener.Addr().String(), Limits{})
			transport := newTransport(t, e, server.URL)
			send := func(path string) error {
				r, err := http.NewRequestWithContext(t.Context(), c.method, server.URL+path, strings.NewReader(c.body))
				if err != nil {
					return err
				}
				if c.key != "" {
					r.Header.Set("Idempotency-Key", c.key)
				}
				resp, err := transport.RoundTrip(r)
				if err != nil {
					return err
				}
				return resp.Body.Close()
			}

			for range idleConns {
				finished.Go(func() {
					if err := send("/"); err != nil {
						t.Error(err)
					}
				})
			}
			finished.Wait()

			if err := send("/crash"); err == nil || runs.Load() != c.runs {
				t.Errorf("%d runs and the error %v, want %d runs and an error", runs.Load(), err, c.runs)
			}
		})
	}
}
