package worker

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
)

type failedGate struct{ err error }

func (failedGate) Holds() bool                   { return true }
func (g failedGate) Await(context.Context) error { return g.err }

func TestOutboundRequestAndItsBodyWaitForTheGate(t *testing.T) {
	t.Parallel()
	s, lost := &scope.Scope{Gated: true}, errors.New("the read was lost")
	r, _ := http.NewRequestWithContext(scope.With(t.Context(), s), http.MethodPost, "http://example.com/", io.NopCloser(strings.NewReader("unconfirmed")))
	started, err := gateRequest(r, false)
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

func TestOnlyRequestsThatMayWriteElsewhereWaitForLeasedReads(t *testing.T) {
	t.Parallel()
	s := &scope.Scope{Leases: &scope.Leases{}}
	s.Leases.Add("primary")(errors.New("deposed"))
	router := &serviceRouter{outbound: inProcess{http.NotFoundHandler()}, manifest: &perigee.Manifest{
		State: map[string]perigee.Bucket{"nats": {Store: perigee.StoreNATS}},
		Blobs: map[string]perigee.BlobStore{"s3": {Store: "service"}, "bound": {Function: "other"}},
	}}
	for request, waits := range map[string]bool{
		"GET example.com":                false,
		"PUT cart.state.internal":        false,
		"PUT files.blob.internal":        false,
		"POST mail.queue.internal":       false,
		"POST example.com":               true,
		"DELETE other.internal":          true,
		"PUT nats.state.internal":        true,
		"PUT s3.blob.internal":           true,
		"PUT bound.blob.internal":        true,
		"POST mail.other.queue.internal": true,
	} {
		method, host, _ := strings.Cut(request, " ")
		r, _ := http.NewRequestWithContext(scope.With(t.Context(), s), method, "http://"+host+"/", http.NoBody)
		resp, err := router.RoundTrip(r)
		if err == nil {
			resp.Body.Close()
		}
		if (err != nil) != waits {
			t.Errorf("%s: %v", request, err)
		}
	}
}

func TestRequestWhoseResponseCausesWritesGetsNoLease(t *testing.T) {
	t.Parallel()
	m := &perigee.Manifest{State: map[string]perigee.Bucket{"cart": {}}}
	ctx := t.Context()
	client, trigger, callee := mayLease(ctx, m, false), mayLease(ctx, m, true), mayLease(perigee.WithCall(ctx, 1, "front"), m, false)
	if !client || trigger || callee {
		t.Errorf("leases for a client: %t, a trigger: %t, a callee: %t", client, trigger, callee)
	}
}
