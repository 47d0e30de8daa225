package flow

import (
	"io"
	"net/http"
	"testing"
)

func TestRecorderKeepsFinalStatusAndBeginningOfBody(t *testing.T) {
	headers := 0
	r := &Recorder{MaxBody: 5, OnHeader: func() { headers++ }}
	r.WriteHeader(http.StatusEarlyHints)
	r.WriteHeader(http.StatusTeapot)
	for _, part := range []string{"abc", "def", "ghi"} {
		if n, err := io.WriteString(r, part); n != len(part) || err != nil {
			t.Fatalf("wrote %d bytes of %q: %v", n, part, err)
		}
	}
	if r.Status != http.StatusTeapot || string(r.Body) != "abcde" || headers != 1 {
		t.Errorf("got status %d, body %q and %d calls of OnHeader", r.Status, r.Body, headers)
	}
}
