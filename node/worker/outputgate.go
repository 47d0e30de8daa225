package worker

import (
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/sys/flow"
	"github.com/perigee-edge/perigee/runtime/host/guestlimit"
)

// isUnfencedWrite reports whether a guest's request may change data outside its function's replicated storage. That storage
// protects its own writes from leased reads, without a wait.
func isUnfencedWrite(m *perigee.Manifest, r *http.Request) bool {
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		return false
	}
	name, service, _ := strings.Cut(strings.ToLower(r.URL.Host), ".")
	switch {
	case r.URL.Scheme != "http":
		return true
	case service == "state.internal":
		return m.State[name].Store != "" || m.State[name].Function != ""
	case service == "blob.internal":
		return m.Blobs[name].Store != "" || m.Blobs[name].Function != ""
	}
	return service != "queue.internal" && r.URL.Host != guestlimit.Host
}

// gateRequest waits until a guest's request may leave, and returns one whose streamed body waits too. If writes is set, both
// also wait for the proofs of leased reads.
func gateRequest(r *http.Request, writes bool) (*http.Request, error) {
	ctx := r.Context()
	s := scope.From(ctx)
	await := func() error {
		if err := s.AwaitOutput(ctx); err != nil || !writes {
			return err
		}
		return s.AwaitLeases(ctx)
	}

	if err := await(); err != nil {
		if r.Body != nil {
			r.Body.Close()
		}
		return nil, err
	}

	isStreamed := r.Body != nil && r.Body != http.NoBody && r.GetBody == nil
	if s != nil && isStreamed {
		r = r.WithContext(ctx)
		r.Body = flow.CheckedBody(r.Body, await)
	}
	return r, nil
}
