package residency

import (
	"context"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
)

// peerKey is the context key for the authenticated sender of a forwarded request.
type peerKey struct{}

// stubRuntime is a stub runtime that detects functions running on forbidden nodes.
type stubRuntime struct{ m *machine }

func (l stubRuntime) Invoke(_ context.Context, fn *perigee.Function, _ perigee.RevisionID, rw http.ResponseWriter, _ *http.Request) (edgeproxy.Result, error) {
	w := l.m.world
	w.Ran++
	if !w.allowed(fn.Policy(), l.m.NodeClaims) {
		w.Runs++
	}
	if s := w.flight; s != nil {
		if known := s.view.Desired.Functions[fn.Name]; known == nil || !w.allowed(known.Policy(), l.m.NodeClaims) {
			w.Runs++
		}
	}
	_, err := rw.Write([]byte("ran"))
	return edgeproxy.Result{Start: edgeproxy.StartWarm}, err
}

func (l stubRuntime) Load(perigee.RevisionID) perigee.Load { return perigee.Load{Slots: 4} }

// stubTransport forwards requests between nodes by direct function calls.
type stubTransport struct{ m *machine }

func (h stubTransport) RoundTrip(ctx context.Context, to perigee.NodeID, r *http.Request) (*http.Response, perigee.Load, error) {
	w, worker := h.m.world, h.m.world.byID[to]
	w.Hopped++
	if fn := h.m.view.Desired.Functions[r.Header.Get("Perigee-Hop-Function")]; fn == nil || !w.allowed(fn.Policy(), worker.NodeClaims) {
		w.Hops++
	}
	if !worker.up {
		return nil, perigee.Load{}, &perigee.HopError{Node: to, Code: perigee.RefusedSilent}
	}
	res := worker.serveHop(h.m, r.Clone(ctx), h.m)
	if res.refused != "" {
		return nil, perigee.Load{}, &perigee.HopError{Node: to, Code: res.refused}
	}
	return res.Result(), perigee.Load{Slots: 4}, nil
}

func (h stubTransport) RTT(perigee.NodeID) (time.Duration, bool) { return 0, false }

// serveHop serves a request forwarded by from. sender equals from unless the request is forged.
func (m *machine) serveHop(from *machine, r *http.Request, sender *machine) *hopResponse {
	res := &hopResponse{ResponseRecorder: httptest.NewRecorder()}
	m.world.flight = sender
	defer func() { m.world.flight = nil }()
	ctx, cancel := context.WithTimeout(context.WithValue(r.Context(), peerKey{}, from.NodeClaims), time.Second)
	defer cancel()
	m.front.HopHandler().ServeHTTP(res, r.WithContext(ctx))
	return res
}

// hopResponse is the response to a hop.
type hopResponse struct {
	*httptest.ResponseRecorder
	refused perigee.RefuseCode
}

func (a *hopResponse) Accept(perigee.Load)                                      {}
func (a *hopResponse) Refuse(code perigee.RefuseCode, _ perigee.Load, _ string) { a.refused = code }
func (a *hopResponse) SetLoad(perigee.Load)                                     {}
