package diagnosis

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// unservedHostProblems reports the routed hosts that no gateway may serve. Deploys refuse to cause that for other functions, but
// the restore of a cluster, concurrent deploys and the removal of a gateway still can.
func unservedHostProblems(v *perigee.View) (out []admin.Problem) {
	d := v.Desired
	for _, u := range ingress.UnservedHosts(v) {
		var restricted []string
		for _, fn := range d.FunctionsAt(cmp.Or(u.Wildcard, u.Host)) {
			if len(fn.Policy().Residency) > 0 {
				restricted = append(restricted, fn.Name)
			}
		}
		slices.Sort(restricted)

		p := admin.Problem{
			Kind:     admin.ProblemHostWithoutGateway,
			Severity: admin.SeverityCritical,
			Command:  "perigee node ls",
			Message: fmt.Sprintf("no gateway may serve %s, because none that could hold the key of %s is within the residency of %s: "+
				"set https on a node that all of them allow, or change a host or a residency",
				u.Host, cmp.Or(u.Wildcard, u.Host), Abbreviate(slices.Compact(restricted))),
		}
		for fn := range d.At(u.Host) {
			p.Functions = append(p.Functions, fn.Name)
		}
		slices.Sort(p.Functions)
		p.Functions = slices.Compact(p.Functions)

		// A function that only has triggers gets a default host too, which may have no visitors.
		if u.Host == manifest.CNAMETarget(p.Functions[0], d.Domain) && len(d.Functions[p.Functions[0]].Live.Manifest.On) > 0 {
			p.Severity = admin.SeverityWarning
		}
		out = append(out, p)
	}
	return out
}
