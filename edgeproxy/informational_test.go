package edgeproxy

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"strings"
	"sync/atomic"
	"testing"
	"time"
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
