package deploy

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// hostScopeViolation explains why a key may not add one of the routes of m, or returns "". The longest path wins, so a
// route on another function's host would get that function's requests and cookies.
func hostScopeViolation(key perigee.KeyID, scope record.Scope, m *perigee.Manifest, d *perigee.Desired) string {
	if m.Private {
		return ""
	}
	var served []perigee.Route
	if fn := d.Functions[m.Name]; fn != nil {
		served = fn.Routes(d.Domain)
	}
	for _, r := range m.FullRoutes(d.Domain) {
		if slices.Contains(served, r) {
			continue
		}
		if reason := wildcardScopeViolation(scope, r.Host, d); reason != "" {
			return fmt.Sprintf("key %s may not add the route %s%s, because %s: use another host, or ask an operator to deploy it", key, r.Host, r.Path, reason)
		}

		if len(scope.Hosts) > 0 || r.Host == m.Name+"."+d.Domain {
			continue
		}
		for other := range d.At(r.Host) {
			if !scope.AllowsFunction(other.Name) {
				return fmt.Sprintf("key %s may not add the route %s%s, because a function outside the key's scope serves that host: use another host, or ask an operator for a token created with --hosts %[2]s",
					key, r.Host, r.Path)
			}
		}
	}
	return ""
}

// wildcardScopeViolation explains how a new route on host would interfere with other functions through a wildcard, or
// returns "". It binds every scoped key, because a pattern of hosts or functions says nothing about the names that
// another function's wildcard has in use.
func wildcardScopeViolation(scope record.Scope, host string, d *perigee.Desired) string {
	if !manifest.IsWildcard(d.RouteHost(host)) || len(scope.Functions) == 0 {
		return ""
	}

	isForeign := func(fn *perigee.Function) bool { return !scope.AllowsFunction(fn.Name) }
	switch {
	case slices.ContainsFunc(slices.Collect(d.At(host)), isForeign):
		return "a function outside the key's scope serves " + d.RouteHost(host)
	case d.HasHost(host):
		return "" // the wildcard already belongs to the key's functions
	case host == "*."+d.Domain:
		return "it covers the default hosts of all functions"
	case len(scope.Hosts) == 0 && slices.ContainsFunc(d.FunctionsAt(host), isForeign):
		return "it covers the host of a function outside the key's scope" // and would get the cookies of their domain
	}
	return ""
}
