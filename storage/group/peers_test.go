package group

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

type deadlineRecorder struct {
	*httptest.ResponseRecorder
	deadline time.Time
}

func (w *deadlineRecorder) SetWriteDeadline(t time.Time) error {
	w.deadline = t
	return nil
}

// The feed of a resting copy can be quiet for its last quarter of an hour.
func TestQuietStreamHasTimeToSendItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		feed, in := io.Pipe()
		go func() {
			_, _ = in.Write([]byte("an entry"))
			time.Sleep(restingFeedLifetime)
			in.Close()
		}()

		w := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
		writeResponseOf(w, httptest.NewRequest("POST", "/", nil), func() (*http.Response, error) {
			return &http.Response{StatusCode: http.StatusOK, ContentLength: -1, Body: feed}, nil
		})
		if w.Body.String() != "an entry" || !w.deadline.After(time.Now()) {
			t.Errorf("sent %q, and the deadline is in %v", w.Body, time.Until(w.deadline))
		}
	})
}
