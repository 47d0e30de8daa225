package deploy

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// hostScopeViolation explains why a key may not add one of the routes of m, or returns "". The longest path wins, so a
// route on another function's host would get that function's requests and cookies.
func hostScopeViolation(key perigee.KeyID, scope record.Scope, m *perigee.Manifest, d *perigee.Desired) string {
	if !scope.ProtectsHosts || len(scope.Hosts) > 0 || m.Private {
		return ""
	}
	var served []perigee.Route
	if fn := d.Functions[m.Name]; fn != nil {
		served = fn.Routes(d.Domain)
	}
	for _, r := range m.FullRoutes(d.Domain) {
		if r.Host == m.Name+"."+d.Domain || slices.Contains(served, r) {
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
