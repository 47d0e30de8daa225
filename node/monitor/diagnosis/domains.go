package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

const (
	// Customers leave, and misconfigure their domains. Overdue renewals have a common cause if there are at least
	// minCommonFailures of them, and at most maxSuccessesPerFailure certificates were obtained for each in the same time.
	minCommonFailures      = 3
	maxSuccessesPerFailure = 4
)

// domainProblems reports on customers' domains. Most of their faults are the customers' own, so only those of the cluster
// are warnings.
func domainProblems(v *perigee.View, now time.Time) (out []admin.Problem) {
	counts, overdue := v.Desired.Domains.Counts(), commonRenewalFailures(v.Desired, now)
	var total, waiting, failing int
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		total += counts[name].Total
		waiting += counts[name].Waiting
		failing += counts[name].Failing

		warn := func(kind admin.ProblemKind, command, message string) {
			out = append(out, admin.Problem{
				Kind:      kind,
				Severity:  admin.SeverityWarning,
				Subject:   admin.Subject{Function: name},
				Functions: []string{name},
				Command:   command,
				Message:   message,
			})
		}
		if command, cause := whyDomainsStall(v, name, overdue[name]); cause != "" {
			warn(admin.ProblemDomainsStalled, command, fmt.Sprintf("the domains of %s get no certificates, because %s", name, cause))
		}
		if n := counts[name].Suspended; n > 0 {
			warn(admin.ProblemDomainsSuspended, "perigee domain ls "+name,
				fmt.Sprintf("%s got more domains than its max_domains, so %d of them are not served: raise the limit, or remove domains", name, n))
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

// whyDomainsStall returns a fault of the cluster that keeps a function's domains from getting certificates, or "".
func whyDomainsStall(v *perigee.View, function string, overdue []*perigee.Domain) (command, cause string) {
	switch {
	case !hasIssuerFor(v, v.Desired.Functions[function]):
		return "perigee node ls", "no issuer runs within its residency: start or add one"
	case v.Desired.Domains.Counts()[function].Unchecked > 0:
		return "perigee domain ls " + function,
			"an issuer can look up neither them nor " + v.Desired.Domain + ": repair its resolver, or set acme_dns_resolvers"
	case len(overdue) > 0:
		first := slices.MinFunc(overdue, func(a, b *perigee.Domain) int {
			return cmp.Or(cmp.Compare(a.Expires, b.Expires), cmp.Compare(a.Host, b.Host))
		})
		return "perigee domain show " + function + " " + first.Host,
			fmt.Sprintf("renewals fail for many customers (%d overdue, first expiry at %s): %s", len(overdue),
				first.Certificate.Expires.Format(time.DateTime+" MST"), cmp.Or(first.Reason, "see the issuers' logs"))
	}
	return "", ""
}

// commonRenewalFailures returns, by function, the domains whose renewals are overdue for a cause that they seem to share.
func commonRenewalFailures(d *perigee.Desired, now time.Time) map[string][]*perigee.Domain {
	const orderFails = "order"

	var successes []int64
	var certified int
	byCause := map[string][]*perigee.Domain{}
	for domain := range d.Domains.All() {
		if domain.Certificate == nil || d.ServedDomain(domain.Host) != domain {
			continue
		}
		certified++

		patience := min(24*time.Hour, certificateLifetime(domain)/6)
		switch {
		case now.Sub(time.UnixMicro(domain.RenewAt)) < patience:
			successes = append(successes, domain.Issued)
		case domain.State == perigee.DomainWaiting: // perhaps at the address of a gateway that has gone
			cause := fmt.Sprint(domain.Found)
			byCause[cause] = append(byCause[cause], domain)
		default:
			byCause[orderFails] = append(byCause[orderFails], domain)
		}
	}
	slices.Sort(successes)

	byFunction := map[string][]*perigee.Domain{}
	for _, overdue := range byCause {
		if len(byCause[orderFails]) == certified || outweighs(overdue, successes) {
			for _, domain := range overdue {
				byFunction[domain.Function] = append(byFunction[domain.Function], domain)
			}
		}
	}
	return byFunction
}

// outweighs reports whether the overdue domains are a large part of the orders since some time. Trying each time finds a
// fault that has just begun in a large cluster, and also one that began long ago. successes has sorted times.
func outweighs(overdue []*perigee.Domain, successes []int64) bool {
	slices.SortFunc(overdue, func(a, b *perigee.Domain) int { return cmp.Compare(b.RenewAt, a.RenewAt) })
	for i, domain := range overdue {
		// Domains that were imported together are renewed together, and the last of them may fail by chance.
		since := domain.RenewAt - (certificateLifetime(domain) / 10).Microseconds()
		earlier, _ := slices.BinarySearch(successes, since)

		if failures := i + 1; failures >= minCommonFailures && len(successes)-earlier <= failures*maxSuccessesPerFailure {
			return true
		}
	}
	return false
}

func certificateLifetime(d *perigee.Domain) time.Duration {
	return time.Duration(d.Expires-d.Issued) * time.Microsecond
}

func hasIssuerFor(v *perigee.View, fn *perigee.Function) bool {
	for id, p := range v.Observed.Nodes {
		isUp := p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect
		_, isAllowed := placement.WithinResidency(fn.Policy().Residency, p.NodeClaims, v.Desired.Regions)
		if isUp && isAllowed && p.HasRole(perigee.RoleIssuer) && !v.Desired.Revoked[id] {
			return true
		}
	}
	return false
}
