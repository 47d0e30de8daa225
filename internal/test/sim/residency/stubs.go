package residency

import (
	"context"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
)

// peerContextKey is the context key for the authenticated sender of a forwarded request.
type peerContextKey struct{}

// stubRuntime is a stub runtime that detects functions running on forbidden nodes.
type stubRuntime struct{ node *simNode }

func (l stubRuntime) Invoke(_ context.Context, fn *perigee.Function, _ perigee.RevisionID, rw http.ResponseWriter, _ *http.Request) (edgeproxy.Result, error) {
	w := l.node.world
	w.Invocations++
	if !w.allowed(fn.Policy(), l.node.NodeClaims) {
		w.ForbiddenRuns++
	}
	if s := w.forwardingNode; s != nil {
		if known := s.view.Desired.Functions[fn.Name]; known == nil || !w.allowed(known.Policy(), l.node.NodeClaims) {
			w.ForbiddenRuns++
		}
	}
	_, err := rw.Write([]byte("ran"))
	return edgeproxy.Result{Start: edgeproxy.StartWarm}, err
}

func (l stubRuntime) Load(perigee.RevisionID) perigee.Load { return perigee.Load{Slots: 4} }

// stubTransport forwards requests between nodes by direct function calls.
type stubTransport struct{ node *simNode }

func (h stubTransport) RoundTrip(ctx context.Context, to perigee.NodeID, r *http.Request) (*http.Response, perigee.Load, error) {
	w, worker := h.node.world, h.node.world.byID[to]
	w.Forwarded++
	if fn := h.node.view.Desired.Functions[r.Header.Get("Perigee-Hop-Function")]; fn == nil || !w.allowed(fn.Policy(), worker.NodeClaims) {
		w.ForbiddenHops++
	}
	if !worker.up {
		return nil, perigee.Load{}, &perigee.HopError{Node: to, Code: perigee.RefusedSilent}
	}
	res := worker.serveHop(h.node, r.Clone(ctx), h.node)
	if res.refused != "" {
		return nil, perigee.Load{}, &perigee.HopError{Node: to, Code: res.refused}
	}
	return res.Result(), perigee.Load{Slots: 4}, nil
}

func (h stubTransport) RTT(perigee.NodeID) (time.Duration, bool) { return 0, false }

// serveHop serves a request forwarded by from. sender equals from unless the request is forged.
func (m *simNode) serveHop(from *simNode, r *http.Request, sender *simNode) *hopResponse {
	res := &hopResponse{ResponseRecorder: httptest.NewRecorder()}
	m.world.forwardingNode = sender
	defer func() { m.world.forwardingNode = nil }()
	ctx, cancel := context.WithTimeout(context.WithValue(r.Context(), peerContextKey{}, from.NodeClaims), time.Second)
	defer cancel()
	m.gateway.HopHandler().ServeHTTP(res, r.WithContext(ctx))
	return res
}

// hopResponse records the response to a forwarded request.
type hopResponse struct {
	*httptest.ResponseRecorder
	refused perigee.RefuseCode
}

func (a *hopResponse) Accept(perigee.Load)                                      {}
func (a *hopResponse) Refuse(code perigee.RefuseCode, _ perigee.Load, _ string) { a.refused = code }
func (a *hopResponse) SetLoad(perigee.Load)                                     {}
