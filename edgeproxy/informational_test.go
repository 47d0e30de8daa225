package edgeproxy

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// The client waits for 100 Continue, and the function reads the body late or never. The body must not be requested
// earlier, whichever node runs the function.
func TestExpect100ContinueWaitsForGuestRead(t *testing.T) {
	ca := newCA(t)
	everyWay(t, func(t *testing.T, version int, how way) {
		if how == fakeHop || (how == quicHop && version == 2) { // the fake mesh reads bodies immediately; net/http hides the Expect header in HTTP/2
			return
		}
		var told atomic.Int64
		ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{Got1xxResponse: func(code int, _ textproto.MIMEHeader) error {
			if code == http.StatusContinue {
				told.Add(1)
			}
			return nil
		}})
		p := serving(t, ca, how, newLocal(func(w http.ResponseWriter, r *http.Request) {
			if a, ok := w.(Accepter); ok {
				a.Accept()
			}
			time.Sleep(50 * time.Millisecond) // long enough for a premature 100 Continue to arrive
			before := told.Load()
			if r.URL.Path == "/never" {
				http.Error(w, fmt.Sprintf("told %d times", before), http.StatusExpectationFailed)
				return
			}
			b, err := io.ReadAll(r.Body)
			fmt.Fprintf(w, "%s %v %v, told %d times before", r.Header.Get("Expect"), string(b), err, before)
		}))
		c := clientSpeaking(t, p, ca, version)
		if tr, ok := c.Transport.(*http.Transport); ok {
			tr.ExpectContinueTimeout = time.Minute
		}
		expect := expectContinue
		if version == 2 {
			expect = ""
		}
		for path, want := range map[string]string{"/": expect + " body <nil>, told 0 times before", "/never": "told 0 times\n"} {
			told.Store(0)
			r, _ := http.NewRequestWithContext(ctx, "POST", "https://"+testHost+path, strings.NewReader("body"))
			r.Header.Set("Expect", "100-continue")
			resp, got := do(t, c, r)
			if got != want || (told.Load() > 0) != (path == "/") {
				t.Errorf("%s: %d %q, told to go on %d times", path, resp.StatusCode, got, told.Load())
			}
		}
	})
}

// hinted is a client that records informational responses.
type hinted struct {
	header http.Header
	early  []string
	body   strings.Builder
}

func (h *hinted) Header() http.Header         { return h.header }
func (h *hinted) Write(p []byte) (int, error) { return h.body.Write(p) }
func (h *hinted) WriteHeader(status int) {
	if status < 200 {
		h.early = append(h.early, h.header.Get("Link"))
	}
}

// Both nodes of a hedged request send Early Hints.
func TestHedgedRequestRelaysEarlyHintsOfOnePeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, h, gaveUp := hedged(t, near())
		hinting := func(name string, then func(*http.Request) (*http.Response, perigee.Load, error)) func(*http.Request) (*http.Response, perigee.Load, error) {
			return func(r *http.Request) (*http.Response, perigee.Load, error) {
				header := http.Header{"Link": {name}}
				if err := httptrace.ContextClientTrace(r.Context()).Got1xxResponse(http.StatusEarlyHints, textproto.MIMEHeader(maps.Clone(header))); err != nil {
					return nil, perigee.Load{}, err
				}
				return then(r)
			}
		}
		h.on("lhr-1", hinting("lhr", after(5*time.Second, gaveUp, "lhr")))
		h.on("fra-1", hinting("fra", answers("fra")))
		w := &hinted{header: http.Header{}}
		p.ServeHTTP(w, request("GET", "/", nil))
		if w.body.String() != "fra" || len(w.early) != 1 || w.early[0] != "lhr" || w.header.Get("Link") != "" {
			t.Errorf("%q, hints %q, then %q", w.body.String(), w.early, w.header.Get("Link"))
		}
	})
}
