package edgeproxy

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx"
)

// writeInBatches sends body as the server of static files does, and reports whether it could use batches.
func writeInBatches(w http.ResponseWriter, body []byte) (batched bool, err error) {
	a := w.(*responseWriter)
	a.WriteHeader(http.StatusOK)
	for len(body) > 0 && err == nil {
		n := min(a.BeginBatch(), len(body))
		if n == 0 {
			_, err = a.Write(body)
			return false, err
		}
		_, _ = a.Write(body[:n]) // EndBatch fails too
		err = a.EndBatch()
		body = body[n:]
	}
	return true, err
}

func TestOnlyUncompressedHTTP1OverTLSIsBatched(t *testing.T) {
	body := strings.Repeat("0123456789", 20_000)
	batched := make(chan bool, 1)
	local := newLocal(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain")
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		used, err := writeInBatches(w, []byte(body))
		if err != nil {
			t.Error(err)
		}
		batched <- used
	})
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", local, newHops(), withTLS(t, ca))
	run(t, p)
	h1, h2 := client(t, p, ca, false), client(t, p, ca, true)

	for name, c := range map[string]struct {
		client         *http.Client
		scheme, coding string
		want           bool
	}{
		"HTTP/1":     {h1, "https", "identity", true},
		"HTTP/2":     {h2, "https", "identity", false},
		"plain HTTP": {h1, "http", "identity", false},
		"compressed": {h1, "https", "gzip", false},
	} {
		r, _ := http.NewRequest("GET", c.scheme+"://"+testHost+"/", nil)
		r.Header.Set("Accept-Encoding", c.coding)
		_, got := do(t, c.client, r)
		equal(t, name+" is batched", <-batched, c.want)
		equal(t, name+" arrives as written", got == body, c.coding == "identity")
	}
}

func TestFailedBatchCountsAgainstClient(t *testing.T) {
	body := make([]byte, 32<<20) // more than the kernel buffers
	for _, leaves := range []bool{true, false} {
		t.Run(fmt.Sprint("leaves=", leaves), func(t *testing.T) {
			local := newLocal(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Length", strconv.Itoa(len(body)))
				_, _ = writeInBatches(w, body) // as in http.ServeContent
			})
			ended := make(chan RequestSummary, 1)
			ca := newCA(t)
			p := newProxy(t, newWorld("fra-1"), "fra-1", local, newHops(), withTLS(t, ca), func(c *Config) {
				c.StallTimeout = time.Second
				c.Observe = func(s RequestSummary) { ended <- s }
			})
			run(t, p)

			resp, err := client(t, p, ca, false).Get("https://" + testHost + "/")
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if leaves {
				resp.Body.Close()
			}

			got := <-ended
			if got.Outcome != reqctx.Canceled || got.Failure != nil || got.Bytes >= int64(len(body)) {
				t.Errorf("got %v after %d bytes, %+v", got.Outcome, got.Bytes, got.Failure)
			}
			if _, err := io.Copy(io.Discard, resp.Body); err == nil {
				t.Error("the client takes the response for complete")
			}
		})
	}
}
