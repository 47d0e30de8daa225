package worker

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/sys/scope"
)

type failedGate struct{ err error }

func (failedGate) Holds() bool                   { return true }
func (g failedGate) Await(context.Context) error { return g.err }

func TestOutboundRequestAndItsBodyWaitForTheGate(t *testing.T) {
	t.Parallel()
	s, lost := &scope.Scope{Gated: true}, errors.New("the read was lost")
	r, _ := http.NewRequestWithContext(scope.With(t.Context(), s), http.MethodPost, "http://example.com/", io.NopCloser(strings.NewReader("unconfirmed")))
	started, err := gateRequest(r)
	if err != nil {
		t.Fatal(err)
	}
	s.SetGate(failedGate{lost})
	if body, err := io.ReadAll(started.Body); err != lost || len(body) > 0 {
		t.Errorf("the rest of a streamed body: %q, %v", body, err)
	}
	if _, err := (&serviceRouter{}).RoundTrip(r); err != lost {
		t.Errorf("a new request: %v", err)
	}
}
