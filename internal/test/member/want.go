package member

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// Wait looks until f is true.
func Wait(t testing.TB, limit time.Duration, what string, f func() bool) {
	t.Helper()
	deadline := time.Now().Add(limit)
	for !f() {
		if time.Now().After(deadline) {
			t.Fatalf("%s: not within %v", what, limit)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// WantErr fails the test unless the error message contains all the words.
func WantErr(t testing.TB, what string, err error, words ...string) {
	t.Helper()
	for _, w := range words {
		if err == nil || !strings.Contains(err.Error(), w) {
			t.Errorf("%s: error %v, want %q in it", what, err, w)
		}
	}
}

// Peer is a stub that handles control calls to a node.
type Peer func(*http.Request) (*http.Response, error)

func (p Peer) RoundTrip(r *http.Request) (*http.Response, error) { return p(r) }

// Says returns a Peer with a fixed response.
func Says(status int, body []byte) Peer {
	return func(r *http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: status, Status: http.StatusText(status), Body: io.NopCloser(bytes.NewReader(body)), Request: r}, nil
	}
}
