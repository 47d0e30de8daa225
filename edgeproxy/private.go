package edgeproxy

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// A private function has no route, so clients cannot address it. The checks in this file cover the other ways to reach
// it: by name, through a private revision that still serves during a rollout, and from a node whose View is stale.

// mayCall reports whether a request may run a revision with manifest m. caller is the function that sent the request,
// or "".
func (meta *requestMeta) mayCall(m *perigee.Manifest, caller string) bool {
	switch {
	case !m.Private:
		return true
	case caller != "":
		return m.AllowsCaller(caller)
	}
	return meta.triggerKind != "" || meta.authorized
}

// mayCall reports whether this request may run a revision with manifest m.
func (v *requestState) mayCall(m *perigee.Manifest) bool {
	if !m.Private {
		return true
	}

	// Only the caller's node knows its environment. The next node checks the name again.
	if caller := manifest.Caller(v.clientRequest.Context()); caller.Name != "" {
		return caller.MayCall(m)
	}
	return v.meta.mayCall(m, "")
}

// privateTarget returns the function that the request addresses by name if that function is private, or else nil.
func (v *requestState) privateTarget(view *perigee.View) *perigee.Function {
	if v.targetFunction != nil {
		if fn := view.Desired.Functions[v.targetFunction.Function]; fn != nil && fn.Live.Manifest.Private {
			return fn
		}
	}
	return nil
}

// checkPrivateTarget rejects a request that names a private function which it may not call from this node.
func (v *requestState) checkPrivateTarget() *errorResponse {
	fn := v.privateTarget(v.view)
	switch {
	case fn == nil:
		return nil
	case !v.mayCall(&fn.Live.Manifest):
		return v.privateError(fn.Name)
	case v.excludingResidencyRule != "":
		return &errorResponse{
			status:          http.StatusForbidden,
			causeLabel:      "residency",
			responsibleRule: v.excludingResidencyRule,
			message:         fmt.Sprintf("This node, in %s, may not see requests for %q.", v.proxy.cfg.Region, fn.Name),
			remedy:          "Call the function from a node that its residency allows.",
		}
	}
	return nil
}

// privateError returns the response to a request that may not call a private function.
func (v *requestState) privateError(function string) *errorResponse {
	pr := &errorResponse{
		status:          http.StatusForbidden,
		causeLabel:      "private",
		responsibleRule: "private = true",
		message:         fmt.Sprintf("The function %q is private.", function),
		remedy:          "Use `perigee invoke` with a key that may deploy the function.",
	}
	if caller := perigee.CallerFrom(v.clientRequest.Context()); caller != "" {
		pr.remedy = fmt.Sprintf("Add %q to allowed_callers in the manifest of %q, and deploy it.", caller, function)
	}
	return pr
}

// mayCallFunction reports whether both the live revision and the requested one allow a forwarded request.
func (m *hopMeta) mayCallFunction(fn *perigee.Function) bool {
	return m.mayCall(&fn.Live.Manifest, m.callingFunction) && !slices.ContainsFunc(fn.Kept, func(rev *perigee.Revision) bool {
		return rev.ID == m.revision && !m.mayCall(&rev.Manifest, m.callingFunction)
	})
}
