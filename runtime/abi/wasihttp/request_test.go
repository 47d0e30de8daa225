package wasihttp

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestOutgoingRequestSendsItsTrailers(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		for _, streamed := range []bool{false, true} {
			t.Run(fmt.Sprintf("http2=%t,streamed=%t", http2, streamed), func(t *testing.T) {
				pipe := &requestBodyPipe{body: &outgoingBody{}, buf: []byte("data"), changed: make(chan struct{})}
				finish := func() {
					pipe.body.trailer = http.Header{"X-Sum": {"4"}, "X-Kind": {"text"}}
					pipe.finish(nil)
				}
				origin := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if streamed {
						finish()
					}
					body, err := io.ReadAll(r.Body)
					fmt.Fprintf(w, "%s %v %v", body, r.Trailer, err)
				}))
				origin.EnableHTTP2 = http2
				origin.StartTLS()
				defer origin.Close()

				r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, origin.URL, nil)
				if err != nil {
					t.Fatal(err)
				}
				if streamed {
					r.Header.Set("Trailer", "x-sum, x-kind")
				} else {
					finish()
				}
				pipe.attachToRequest(r)
				resp, err := origin.Client().Do(r)
				if err != nil {
					t.Fatal(err)
				}
				defer resp.Body.Close()
				got, err := io.ReadAll(resp.Body)
				if want := "data map[X-Kind:[text] X-Sum:[4]] <nil>"; string(got) != want || err != nil {
					t.Errorf("the origin received %q (%v), want %q", got, err, want)
				}
			})
		}
	}
}

// A guest can finish a body with a view of a request's headers, and keep reading another view.
func TestOutgoingRequestDoesNotShareTrailersWithGuest(t *testing.T) {
	fields := http.Header{"Cookie": {"a=b"}}
	pipe := &requestBodyPipe{body: &outgoingBody{trailer: fields}, changed: make(chan struct{})}
	pipe.finish(nil)
	r := &http.Request{Header: http.Header{}}
	pipe.attachToRequest(r)
	r.Trailer.Del("Cookie") // as the gateway does for a call to another function
	if len(fields) != 1 {
		t.Error("changing the request's trailers changed the guest's fields")
	}
}
