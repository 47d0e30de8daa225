package edgeproxy

import (
	"context"
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/placement/clientregion"
)

// contextForGuest lets the calls of a revision carry the client's region.
func (meta *requestMeta) contextForGuest(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID) context.Context {
	if meta.located {
		ctx = reqctx.WithDatabase(ctx, fn.Name, meta.database)
	}
	if meta.jurisdiction != "" {
		ctx = reqctx.WithJurisdiction(ctx, meta.jurisdiction)
	}
	if rev == fn.Live.ID && !manifest.MakesCalls(&fn.Live.Manifest) {
		return ctx
	}
	return clientregion.With(ctx, meta.clientRegion)
}

// isCallFree reports whether the rules of called functions are known not to matter for the request. During a rollout, it
// may reach either revision.
func (v *requestState) isCallFree() bool {
	return v.proxy.cfg.CallFree != nil && v.rollout == nil && v.proxy.cfg.CallFree(v.fn, v.clientRequest)
}

// ambiguousClientError refuses a call for which it is unknown which callers rules apply.
func ambiguousClientError(function string) *errorResponse {
	return &errorResponse{
		status:     http.StatusServiceUnavailable,
		causeLabel: "callers",
		message:    fmt.Sprintf("The call to %q comes from an instance that is serving several clients, to which different callers rules apply.", function),
		remedy:     "Make the call outside the single instance or Durable Object, or use one object for the clients of each rule.",
	}
}

// calleeRuleCheck remembers whether a function reaches another that has a callers rule.
type calleeRuleCheck struct {
	desired *perigee.Desired
	found   bool
}

// dependsOnClientRegion reports whether the function has a callers rule, or reaches one through its calls.
func (v *requestState) dependsOnClientRegion() bool {
	if len(v.fn.Policy().Callers) > 0 {
		return true
	}
	if v.rollout == nil && !manifest.MakesCalls(&v.fn.Live.Manifest) {
		return false
	}
	d := v.view.Desired
	slot := &v.proxy.functionRouting.getOrCreate(v.fn, d.Functions).calleeRules
	check := slot.Load()
	if check == nil || check.desired != d {
		check = &calleeRuleCheck{d, len(manifest.CallerRules(d, d.Functions[v.fn.Name])) > 0}
		slot.Store(check)
	}
	return check.found
}
