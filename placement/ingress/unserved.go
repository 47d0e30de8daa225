package ingress

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

// UnservedHost is the host of a route for which the residencies let no gateway complete a TLS handshake.
type UnservedHost struct {
	Host string

	// Wildcard names the certificate that the host needs, if the residencies of the hosts that this covers are the cause.
	// It is "" if those of the functions on the host itself are.
	Wildcard string
}

// UnservedHosts returns such hosts, sorted by name. A gateway that is down still counts, because an outage is a problem of its
// own. A cluster without any HTTPS gateway has no unserved hosts.
func UnservedHosts(v *perigee.View) (unserved []UnservedHost) {
	d := v.Desired
	var gateways []perigee.NodeClaims
	for id, p := range v.Observed.Nodes {
		isUnknown := p.Version == "" && p.Manifests == 0 // its status has not arrived
		isGateway := p.HTTPS != "" && feature.Supports(p, feature.Base)
		if (isGateway || isUnknown) && !d.Revoked[id] {
			gateways = append(gateways, p.NodeClaims)
		}
	}
	if len(gateways) == 0 {
		return nil
	}

	// Checking the rules of a wildcard takes a pass over all hosts, so it is done only once.
	known := map[string]bool{}
	hasGateway := func(name string) bool {
		if _, ok := known[name]; !ok {
			known[name] = slices.ContainsFunc(gateways, func(n perigee.NodeClaims) bool {
				_, allowed := placement.Terminates(d, name, n)
				return allowed
			})
		}
		return known[name]
	}

	ordersCertificates := HasACMEAccount(d)
	for _, host := range slices.Sorted(d.Hosts()) {
		wildcard := manifest.WildcardOf(host)
		canGetOwnCertificate := ordersCertificates && host != wildcard
		needsWildcard := manifest.CertificateName(d, host) == wildcard && !canGetOwnCertificate
		switch {
		case !hasGateway(manifest.RoutedSampleHost(d, host)):
			unserved = append(unserved, UnservedHost{Host: host})
		case needsWildcard && !hasGateway(wildcard):
			unserved = append(unserved, UnservedHost{Host: host, Wildcard: wildcard})
		}
	}
	return unserved
}

// HasACMEAccount reports whether the cluster orders certificates from a public CA.
func HasACMEAccount(d *perigee.Desired) bool {
	for name := range d.Web {
		if name.Item == perigee.WebAccount {
			return true
		}
	}
	return false
}
