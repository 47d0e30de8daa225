package worker

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
	"github.com/perigee-edge/perigee/runtime"
)

func TestBufferRefusalReplacesOnlyBare500(t *testing.T) {
	refusal := "Error: " + buffers.ErrExhausted.Error()
	for name, c := range map[string]struct {
		status                  int
		exception, cookie, body string
		replaced                bool
	}{
		"uncaught":        {status: 500, exception: refusal, replaced: true},
		"other exception": {status: 500, exception: "Error: no such table"},
		"own status":      {status: 429, exception: refusal},
		"own header":      {status: 500, exception: refusal, cookie: "a=b"},
		"own body":        {status: 500, exception: refusal, body: "sorry"},
	} {
		w := httptest.NewRecorder()
		m := &meteredWriter{ResponseWriter: w, explainsRefusal: true}
		m.Meter(func() runtime.Usage { return runtime.Usage{Exception: c.exception} })
		if c.cookie != "" {
			m.Header().Set("Set-Cookie", c.cookie)
		}
		m.WriteHeader(c.status)
		_ = m.FlushError()
		if c.body != "" {
			_, _ = io.WriteString(m, c.body)
		}

		untouched := w.Code == http.StatusOK && !w.Flushed
		delivered := w.Code == c.status && w.Body.String() == c.body
		if m.endedByRefusal(nil) != c.replaced || untouched != c.replaced || delivered == c.replaced {
			t.Errorf("%s: sent %d %q, replaced: %v", name, w.Code, w.Body, m.endedByRefusal(nil))
		}
	}
}

func TestBufferRefusalIsRecognizedInPanic(t *testing.T) {
	m := &meteredWriter{explainsRefusal: true}
	for message, want := range map[string]bool{buffers.ErrExhausted.Error(): true, "index out of range": false} {
		crash := &runtime.GuestError{Kind: runtime.GuestTrap, Detail: "exited with code 2 (panic: " + message + ")"}
		if got := m.endedByRefusal(crash); got != want {
			t.Errorf("%v: got %v", crash, got)
		}
	}
}
