package diagnosis

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs"
)

// seenOn precedes the gateways at the end of a message. They are not its Subject, because it is about functions.
const seenOn = "; seen on "

// presentedCertificateProblems reports the faults of this gateway's certificates, with one problem for each cause.
func (s *Snapshot) presentedCertificateProblems() (out []admin.Problem) {
	var groups [][]certs.Fault
	for _, f := range s.CertificateFaults {
		i := slices.IndexFunc(groups, func(g []certs.Fault) bool { return g[0].Kind == f.Kind && g[0].Cause == f.Cause })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], f)
	}

	for _, faults := range groups {
		out = append(out, s.certificateProblem(faults))
	}
	return out
}

// certificateProblem describes faults with the same kind and cause.
func (s *Snapshot) certificateProblem(faults []certs.Fault) admin.Problem {
	p := admin.Problem{
		Kind:     admin.ProblemCertificate,
		Severity: admin.SeverityInfo,
		Since:    faults[0].Since,
		Command:  "perigee cert ls",
	}
	var hosts []string
	for _, f := range faults {
		hosts = append(hosts, f.Host)
		for fn := range s.View.Desired.At(f.Host) {
			p.Functions = append(p.Functions, fn.Name)
		}
		if f.Since.Before(p.Since) {
			p.Since = f.Since
		}
	}
	slices.Sort(p.Functions)
	p.Functions = slices.Compact(p.Functions)

	// RestrictToScope can hide the names of functions from a scoped key, but not their hosts.
	subject := Abbreviate(hosts)
	if len(hosts) > 1 && len(p.Functions) > 1 {
		subject = "hosts of " + Abbreviate(p.Functions)
	}

	var format string
	switch faults[0].Kind {
	case certs.Untrusted:
		format = "clients get no trusted certificate for %s, because %s"
		if !s.BehindProxy { // which may present its own
			p.Kind, p.Severity = admin.ProblemCertificateMissing, admin.SeverityCritical
		}
	case certs.RenewalOverdue:
		format, p.Severity = "the certificate for %s is overdue for renewal, because %s", admin.SeverityWarning
	case certs.Doubtful:
		format = "browsers may reject the certificate for %s, because %s"
	case certs.PassedThrough:
		format = "connections for %s are passed to another gateway, which is slower, because %s"
	}
	p.Message = fmt.Sprintf(format, subject, faults[0].Cause) + seenOn + string(s.Self.ID)
	return p
}

// mergeCertificateProblems reports a fault once, however many gateways have it.
func mergeCertificateProblems(problems []admin.Problem) (out []admin.Problem) {
	index, gateways := map[string]int{}, map[string][]string{}
	for _, p := range problems {
		text, gateway, ok := strings.Cut(p.Message, seenOn)
		if !ok || (p.Kind != admin.ProblemCertificate && p.Kind != admin.ProblemCertificateMissing) {
			out = append(out, p)
			continue
		}

		key := fmt.Sprint(p.Severity, p.Functions, text)
		if len(gateways[key]) == 0 {
			index[key], out = len(out), append(out, p)
		}
		gateways[key] = append(gateways[key], gateway)
		out[index[key]].Message = text + seenOn + Abbreviate(gateways[key])
	}
	return out
}
