package edgeproxy

import (
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/heap"
	"github.com/perigee-edge/perigee/placement"
)

// Target addresses a function by name instead of by route.
type Target struct {
	Function string

	// Caller is the region to which placement.callers applies. The default is the client's region for a call from
	// a function, and otherwise this node's.
	Caller perigee.Region

	// Accepts reports whether a revision can handle the request. During a rollout, nodes that run any
	// other revision are skipped. If it is nil, every revision can.
	Accepts func(*perigee.Manifest) bool

	// Authorized is set if a user whose key covers the function sent the request. It gives access to a private function.
	Authorized bool
}

// ServeFunction is like ServeHTTP, but runs the target function even if another function owns the request's
// URL. A trigger request (see perigee.WithTrigger) is also exempt from rate limits, redirects and the
// residency of other functions on the same host.
//
// It reports whether the request was rejected for lack of capacity, in which case the function did not run.
func (p *Proxy) ServeFunction(w http.ResponseWriter, r *http.Request, t Target) (overloaded bool) {
	heap.GrowStack()
	v := p.serveClient(w, r, false, &t)
	return v.err != nil && v.lastOverload != nil && v.response.status == http.StatusServiceUnavailable
}

// isTrigger reports whether a trigger addressed the request to its function.
func (v *requestState) isTrigger() bool { return v.targetFunction != nil && v.meta.triggerKind != "" }

// lookupFunction returns the function that handles the request, or nil.
func (v *requestState) lookupFunction(path string) *perigee.Function {
	if v.targetFunction != nil {
		return v.view.Desired.Functions[v.targetFunction.Function]
	}
	return v.view.Desired.Lookup(v.host, path)
}

// findExcludingResidencyRule returns the residency rule that forbids this node to see the request, or "".
func (v *requestState) findExcludingResidencyRule(view *perigee.View) (rule string) {
	if !v.isTrigger() && v.privateTarget(view) == nil {
		rule, _ = v.proxy.mayTerminateTLS(view, v.host)
	} else if fn := view.Desired.Functions[v.targetFunction.Function]; fn != nil {
		rule, _ = placement.WithinResidency(fn.Policy().Residency, v.proxy.ownCertificateClaims(view), view.Desired.Regions)
	}
	return rule
}

// serveTrigger runs a trigger request. It rejects with 503 only, which schedules and queues retry without
// counting an attempt.
func (v *requestState) serveTrigger(w http.ResponseWriter) {
	fn := v.lookupFunction("")
	switch {
	case fn == nil:
		v.writeError(&errorResponse{
			status:     http.StatusServiceUnavailable,
			causeLabel: "unknown",
			retryAfter: time.Second,
			message:    fmt.Sprintf("The function %q is not deployed.", v.targetFunction.Function),
		})
	case v.excludingResidencyRule != "":
		v.writeError(&errorResponse{
			status:          http.StatusServiceUnavailable,
			causeLabel:      "residency",
			responsibleRule: v.excludingResidencyRule,
			message:         fmt.Sprintf("This node, in %s, may not see requests for %q.", v.proxy.cfg.Region, fn.Name),
			remedy:          "Send the request through a node that the function's residency allows.",
		})
	case v.proxy.needsLaterRelease(v.view, fn):
		v.writeError(v.proxy.checkLevel(v.view, fn))
	default:
		v.bindFunction(fn)
		v.runFunction(w)
	}
}

// acceptsRevision reports whether a revision with manifest m may and can handle the request.
func (v *requestState) acceptsRevision(m *perigee.Manifest) bool {
	if !v.mayCall(m) {
		return false
	}
	target := v.targetFunction
	return target == nil || target.Accepts == nil || target.Accepts(m)
}

// nodesWithRejectedRevision returns the nodes that run a revision which the request does not accept, or nil.
func (v *requestState) nodesWithRejectedRevision() (nodes map[perigee.NodeID]bool) {
	if v.rollout == nil && v.acceptsRevision(&v.fn.Live.Manifest) {
		return nil
	}
	for id, p := range v.view.Observed.Nodes {
		if fn := v.rollout.On(v.fn, p); fn != nil && !v.acceptsRevision(&fn.Live.Manifest) {
			if nodes == nil {
				nodes = map[perigee.NodeID]bool{}
			}
			nodes[id] = true
		}
	}
	return nodes
}
