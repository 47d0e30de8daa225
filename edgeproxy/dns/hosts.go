package dns

import (
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// routeHostFor returns the host or wildcard whose gateways are the addresses of a name, or "" if there is none.
func (s *Server) routeHostFor(d *perigee.Desired, name string) string {
	host := d.RouteHost(name)
	switch {
	case host == name && d.HasHost(host):
		return host
	case slices.Contains(s.conf.Servers, name):
		return ""
	case host == name && slices.ContainsFunc(d.Domains.Claims(name), func(c *perigee.Domain) bool { return c.ByOperator }):
		return host // a domain in the cluster's own zone is verified only once it resolves
	}

	// NAME.DOMAIN is the CNAME target of all hosts of a function. The function's own residency applies on each of them,
	// so the one with the fewest residencies keeps other functions' rules away from the rest.
	if routes := manifest.BehindCNAMETarget(d, name); len(routes) > 0 {
		return slices.MinFunc(routes, func(a, b perigee.Route) int { return residencies(d, a.Host) - residencies(d, b.Host) }).Host
	}

	if host != name {
		return host
	}
	return ""
}

// residencies counts the functions with a residency on a host.
func residencies(d *perigee.Desired, host string) int {
	var counted []*perigee.Function
	for fn := range d.At(host) {
		if len(fn.Policy().Residency) > 0 && !slices.Contains(counted, fn) {
			counted = append(counted, fn)
		}
	}
	return len(counted)
}

// challengesAt returns the values of the pending dns-01 challenges that a CA looks for at a name. The CNAME record of a
// wildcard in another zone also covers its _acme-challenge label, and so leads the CA to the function's target.
func challengesAt(v *perigee.View, name string) (values []string) {
	if domain, ok := strings.CutPrefix(name, ingress.ChallengePrefix); ok {
		return ingress.Challenges(v, domain)
	}

	for _, r := range manifest.BehindCNAMETarget(v.Desired, name) {
		if domain, ok := strings.CutPrefix(r.Host, "*."); ok {
			values = append(values, ingress.Challenges(v, domain)...)
		}
	}
	slices.Sort(values)
	return slices.Compact(values)
}
