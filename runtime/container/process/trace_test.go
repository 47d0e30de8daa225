package process

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/abi"
)

func TestAttributedRequestKeepsItsTraceInCallsAndLogs(t *testing.T) {
	var lines []string
	keep := func(l runtime.Line) { lines = append(lines, l.Request+"/"+l.Trace+"/"+l.Text) }
	p := &pool{
		executor: &Executor{cfg: Config{Logger: slog.New(slog.DiscardHandler), Lines: keep}},
		spec:     Spec{Revision: &perigee.Revision{}, Attribution: &Attribution{}},
		manifest: &perigee.Manifest{},
		logRate:  abi.NewLogRate(),
	}

	trace := &tracing.Parent{Trace: [16]byte{1}}
	r := httptest.NewRequestWithContext(tracing.With(t.Context(), trace), http.MethodGet, "/", nil)
	r.Header.Set(abi.RequestID, "c41f0a9e7b2d5863")
	if q := newAttribution(&instance{pool: p}).begin(r); tracing.From(q.ctx) != trace {
		t.Error("the request's calls have lost its trace")
	}

	tag := strings.Fields(r.Header.Get(callHeader))[1]
	fmt.Fprintf(newOutput(p).stream(slog.LevelInfo), "\x1e%s sampled\n\x1eb989fbd3041f98e4 other\n", tag)
	if want := []string{"c41f0a9e7b2d5863/" + trace.TraceID() + "/sampled", "b989fbd3041f98e4//other"}; !slices.Equal(lines, want) {
		t.Errorf("got the lines %q, want %q", lines, want)
	}
}
