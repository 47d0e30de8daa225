package deploy

import (
	"fmt"
	"maps"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/routehost"
	"github.com/perigee-edge/perigee/placement"
)

// checkWildcardKeys refuses a residency that would take other hosts offline, because no gateway could then hold the key
// of the wildcard certificate on which they depend.
func checkWildcardKeys(v *perigee.View, fn *perigee.Function) error {
	if len(fn.Policy().Residency) == 0 {
		return nil
	}

	proposed := *v.Desired
	proposed.Functions = map[string]*perigee.Function{}
	maps.Copy(proposed.Functions, v.Desired.Functions)
	proposed.Functions[fn.Name] = fn
	next := perigee.NewDesired(proposed)

	hasGateway := func(d *perigee.Desired, name string) bool {
		for id, p := range v.Observed.Nodes {
			if _, ok := placement.Terminates(d, name, p.NodeClaims); ok && p.HTTPS != "" && !d.Revoked[id] {
				return true
			}
		}
		return false
	}

	for _, r := range fn.Routes(next.Domain) {
		wildcard := routehost.WildcardOf(r.Host)
		if hasGateway(next, wildcard) || !hasGateway(v.Desired, wildcard) {
			continue
		}

		for host := range next.Hosts() {
			if dependsOn(next, host, wildcard) && hasGateway(next, routehost.RoutedSample(next, host)) {
				return fmt.Errorf("with the residency of %s, no gateway could hold the key of %s, which other hosts need: "+
					"use a host outside that wildcard instead of %s", fn.Name, wildcard, r.Host)
			}
		}
	}
	return nil
}

// dependsOn reports whether a host uses a wildcard certificate, and the cluster cannot order it one of its own.
func dependsOn(d *perigee.Desired, host, wildcard string) bool {
	if routehost.CertificateName(d, host) != wildcard {
		return false
	}

	for name := range d.Web {
		if name.Item == perigee.WebAccount {
			return host == wildcard
		}
	}
	return true
}
