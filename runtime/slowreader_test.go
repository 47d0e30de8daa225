package runtime_test

import (
	"net/http"
	"net/http/httptest"
	goruntime "runtime"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

// callbackWriter runs a function before it accepts each write.
type callbackWriter struct {
	http.ResponseWriter
	before func()
}

func (w callbackWriter) Write(p []byte) (int, error) {
	w.before()
	return w.ResponseWriter.Write(p)
}

// TestSlowReaderDoesNotHoldCPUSlot checks that other guests can compute while a finished guest waits for its response
// to be read. Otherwise a function that calls another one on the same node deadlocks.
func TestSlowReaderDoesNotHoldCPUSlot(t *testing.T) {
	defer goruntime.GOMAXPROCS(goruntime.GOMAXPROCS(2)) // allows one computing guest
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadRoutes(t, r, "js", `const routes = { compute: () => Array.from({ length: 50000 }, String).length };`, perigee.Limits{Timeout: perigee.DefaultTimeout})
	var inner string
	w := callbackWriter{httptest.NewRecorder(), func() {
		if response, _, err := invoke(t, r, "js", get("/compute")); err == nil {
			inner = response.Body.String()
		}
	}}
	if _, err := r.Invoke(t.Context(), "js", w, get("/compute"), nil); err != nil || inner != "50000" {
		t.Errorf("the second request returned %q; the first: %v", inner, err)
	}
}
