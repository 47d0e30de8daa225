package diagnosis

import (
	"fmt"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// domainProblems reports on customers' domains from their counts alone. Most of their faults are the customers' own, so
// only those of the cluster are warnings.
func domainProblems(v *perigee.View) (out []admin.Problem) {
	counts := v.Desired.Domains.Counts()
	var total, waiting, failing int
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		total += counts[name].Total
		waiting += counts[name].Waiting
		failing += counts[name].Failing

		if command, cause := whyDomainsStall(v, name); cause != "" {
			out = append(out, admin.Problem{
				Kind:      admin.ProblemDomainsStalled,
				Severity:  admin.SeverityWarning,
				Subject:   admin.Subject{Function: name},
				Functions: []string{name},
				Command:   command,
				Message:   fmt.Sprintf("the domains of %s get no certificates, because %s", name, cause),
			})
		}
	}

	for _, p := range v.Observed.ByID() {
		if total > 0 && p.State == perigee.NodeAlive && feature.Predates(p, feature.Domains) {
			out = append(out, admin.Problem{
				Kind:     admin.ProblemManifestUnsupported,
				Severity: admin.SeverityWarning,
				Subject:  nodeSubject(p),
				Command:  "perigee node ls",
				Message:  fmt.Sprintf("the earlier release on %s does not serve the domains of customers: upgrade or stop it", p.ID),
			})
		}
	}

	if waiting+failing > 0 {
		out = append(out, admin.Problem{
			Kind:     admin.ProblemDomainsPending,
			Severity: admin.SeverityInfo,
			Command:  "perigee domain ls",
			Message:  fmt.Sprintf("domains of customers: %d waiting for DNS and %d failing, of %d", waiting, failing, total),
		})
	}
	return out
}

// whyDomainsStall returns a fault of the cluster that keeps a function's domains waiting, or "".
func whyDomainsStall(v *perigee.View, function string) (command, cause string) {
	switch {
	case !hasIssuerFor(v, v.Desired.Functions[function]):
		return "perigee node ls", "no issuer runs within its residency: start or add one"
	case v.Desired.Domains.Counts()[function].Unchecked > 0:
		return "perigee domain ls " + function,
			"an issuer can look up neither them nor " + v.Desired.Domain + ": repair its resolver, or set acme_dns_resolvers"
	}
	return "", ""
}

func hasIssuerFor(v *perigee.View, fn *perigee.Function) bool {
	residency := &perigee.Policy{Residency: fn.Policy().Residency}
	for id, p := range v.Observed.Nodes {
		isUp := p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect
		_, isAllowed := placement.Allowed(residency, p.NodeClaims, v.Desired.Regions)
		if isUp && isAllowed && p.HasRole(perigee.RoleIssuer) && !v.Desired.Revoked[id] {
			return true
		}
	}
	return false
}
