package certs

import (
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// namesNeedingCerts returns the sorted names that need a certificate from the public CA.
func (s *Issuer) namesNeedingCerts(view *perigee.View) []string {
	client := s.acmeClient.Load()
	if client == nil {
		return nil
	}

	names, wildcards := map[string]bool{}, map[string]wildcardPlan{}
	for host := range view.Desired.Hosts() {
		if !IsPublicHost(host) {
			continue
		}

		wildcard := manifest.WildcardOf(host)
		plan, known := wildcards[wildcard]
		if !known {
			plan = planWildcard(client, view, wildcard)
			wildcards[wildcard] = plan
		}

		if plan.ordered {
			names[wildcard] = true
		}
		if host != wildcard && !plan.sufficesFor(view.Desired, host) {
			names[host] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// wildcardPlan says whether a wildcard certificate is ordered, and where it cannot be used.
//
// A residency restricts the wildcard's key, and the other hosts get their own certificates. Giving one only to the restricted
// host would take fewer orders. But any holder of the wildcard could impersonate that host, and browsers would send its
// requests over connections that they opened for the others.
type wildcardPlan struct {
	ordered  bool
	excluded []perigee.NodeClaims // the nodes from which a residency keeps the key
}

func planWildcard(client *acme.Client, view *perigee.View, wildcard string) (plan wildcardPlan) {
	if wildcardChallenge(client, view, wildcard) == "" {
		return plan
	}

	// Nodes that are down count too, so that an outage causes no orders.
	hasIssuer := false
	for id, p := range view.Observed.Nodes {
		if view.Desired.Revoked[id] {
			continue
		}
		if _, ok := placement.Terminates(view.Desired, wildcard, p.NodeClaims); !ok {
			plan.excluded = append(plan.excluded, p.NodeClaims)
		} else if p.HasRole(perigee.RoleIssuer) {
			hasIssuer = true
		}
	}

	plan.ordered = hasIssuer || len(plan.excluded) == 0
	return plan
}

// sufficesFor reports whether a host below the wildcard needs no certificate of its own.
func (plan wildcardPlan) sufficesFor(d *perigee.Desired, host string) bool {
	// An earlier certificate takes precedence over the wildcard, so it must not expire.
	if !plan.ordered || d.Web[perigee.WebName{Item: perigee.WebCertificate, Name: host}] != nil {
		return false
	}

	return !slices.ContainsFunc(plan.excluded, func(n perigee.NodeClaims) bool {
		_, mayServe := placement.Terminates(d, host, n)
		return mayServe
	})
}

// wildcardChallenge returns how a wildcard is validated, or "" if it is not wanted or there is no way.
func wildcardChallenge(client *acme.Client, view *perigee.View, wildcard string) string {
	d, domain := view.Desired, wildcard[len("*."):]
	isRoute := d.HasHost(wildcard)
	if !isRoute && domain != d.Domain {
		return ""
	}

	mayUseBuiltin := isRoute || ingress.WildcardRequested(view)
	switch {
	case mayUseBuiltin && len(ingress.NameServers(view, domain)) > 0:
		return challengeBuiltinDNS
	case client.Config().DNS != nil:
		return challengeDNS
	case isRoute && len(ingress.NameServers(view, d.Domain)) > 0:
		return challengeBuiltinDNS // the CA follows the wildcard's CNAME record into the cluster's domain
	}
	return ""
}
