package worker

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
)

func TestFileOfOtherRevisionReplacesOnlyNotFound(t *testing.T) {
	other := packedSite(t, perigee.Manifest{}, map[string]string{"app.js": "script"})
	for _, c := range []struct {
		path               string
		status, wantStatus int
		wantBody           string
	}{
		{"/app.js", http.StatusNotFound, http.StatusOK, "script"},
		{"/app.js", http.StatusOK, http.StatusOK, "guest"},
		{"/app.js", http.StatusForbidden, http.StatusForbidden, "guest"},
		{"/missing.js", http.StatusNotFound, http.StatusNotFound, "guest"},
	} {
		w := httptest.NewRecorder()
		m := &meteredWriter{ResponseWriter: w, requestUsage: requestUsage{requestCounted: true}, readUsage: func() runtime.Usage { return runtime.Usage{} }}
		m.replaceNotFound = other.replacementFor(m, httptest.NewRequest(http.MethodGet, c.path, nil))
		m.Header().Set("Content-Type", "text/guest")
		m.WriteHeader(c.status)
		if _, err := m.Write([]byte("guest")); err != nil {
			t.Fatal(err)
		}
		if w.Code != c.wantStatus || w.Body.String() != c.wantBody || (w.Header().Get("Content-Type") == "text/guest") != (c.wantBody == "guest") {
			t.Errorf("%s with status %d: got %d %q %v, want %d %q", c.path, c.status, w.Code, w.Body, w.Header(), c.wantStatus, c.wantBody)
		}
	}
}
