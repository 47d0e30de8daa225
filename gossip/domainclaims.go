package gossip

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// checkFunctionClaim checks that a node may add or remove a domain in the name of a function. fn describes one
// deployment, and deployer is its record. The result depends only on signed data, so all nodes agree.
func (a *authState) checkFunctionClaim(host string, signer perigee.NodeClaims, fn *perigee.Function, deployer *recordEntry, regions *perigee.Regions) *RefusedError {
	switch m := &fn.Live.Manifest; {
	case m.MaxDomains <= 0:
		return newRefusedError(RuleRight, "function %s may not change its domains: set max_domains in its perigee.toml", fn.Name)
	case m.Private:
		return newRefusedError(RuleRight, "function %s is private, so it cannot have domains", fn.Name)
	case m.Environment.IsPreview():
		return newRefusedError(RuleRight, "a preview cannot have domains: try them in an environment such as staging")
	}

	if rule, ok := placement.Allowed(fn.Policy(), signer, regions); !ok {
		return newRefusedError(RuleRight, "node %s may not run %s (%s), so it cannot change its domains", signer.ID, fn.Name, rule)
	}

	// The authors of the code count too. Otherwise an operator's rollback or placement change would widen its scope.
	keys := []perigee.KeyID{fn.Live.Author}
	if fn.Split != nil {
		keys = append(keys, fn.Split.Candidate.Author)
	}
	if !a.isPlacementOnly(deployer) {
		keys = append(keys, deployer.rec.Key)
	}
	for _, key := range keys {
		if !a.mayRouteHost(key, fn.Name, host) {
			return newRefusedError(RuleScope, "%s is outside the --hosts of key %s, which deployed %s: deploy it with a key that covers the host", host, key, fn.Name)
		}
	}
	return nil
}

// mayRouteHost reports whether a key could deploy a function with a route for host. It ignores a revocation, after which
// the key's earlier deployments remain in effect.
func (a *authState) mayRouteHost(key perigee.KeyID, function, host string) bool {
	return slices.ContainsFunc(a.grantsOf(key), func(g permissionGrant) bool {
		isInScope := !g.scope.PlacementOnly && g.scope.AllowsFunction(function) && g.scope.AllowsHost(host)
		return g.inEffect && (g.role == roleOperator || isInScope)
	})
}
