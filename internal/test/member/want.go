package member

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/poll"
)

// Wait polls f until it returns true, and fails the test after limit.
func Wait(t testing.TB, limit time.Duration, what string, f func() bool) {
	t.Helper()
	poll.Within(t, limit, what, f)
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

// FixedResponsePeer returns a Peer with a fixed response.
func FixedResponsePeer(status int, body []byte) Peer {
	return func(r *http.Request) (*http.Response, error) {
		return &http.Response{
			StatusCode: status,
			Status:     http.StatusText(status),
			Body:       io.NopCloser(bytes.NewReader(body)),
			Request:    r,
		}, nil
	}
}
