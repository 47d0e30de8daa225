package manifest

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee"
)

// This file derives names from the hosts of routes: wildcards such as *.tenants.example.com, the name on a
// host's certificate, and the name that a custom host's CNAME record points at. It does no I/O.

// IsWildcard reports whether a route's host stands for all names directly below a domain.
func IsWildcard(host string) bool { return strings.HasPrefix(host, "*.") }

// WildcardOf returns the wildcard that covers a host.
func WildcardOf(host string) string {
	_, domain, _ := strings.Cut(host, ".")
	return "*." + domain
}

// CheckHost validates the host of a route, which may be a wildcard.
func CheckHost(host string) error {
	if !strings.Contains(host, "*") {
		return perigee.CheckHost(host)
	}

	// Clients reject a wildcard certificate for a top-level domain.
	domain := strings.TrimPrefix(host, "*.")
	if strings.Contains(domain, "*") || !strings.Contains(domain, ".") {
		return fmt.Errorf("host name %.300q: a wildcard must be the whole first label of at least three, as in *.example.com", host)
	}
	return perigee.CheckHost(domain)
}

// SampleLabel replaces the asterisk where a wildcard route needs a real host name, as in a health check.
const SampleLabel = "wildcard"

// SampleHost returns a host name that matches a route's host.
func SampleHost(host string) string { return strings.Replace(host, "*", SampleLabel, 1) }

// RoutedSampleHost is like SampleHost, but avoids names with routes of their own, to which other functions' rules apply.
func RoutedSampleHost(d *perigee.Desired, host string) string {
	sample := SampleHost(host)
	for i := 2; IsWildcard(host) && len(d.FunctionsAt(sample)) > 0; i++ {
		sample = SampleLabel + strconv.Itoa(i) + host[1:]
	}
	return sample
}

// CertificateName returns the name on the certificate that is presented for a host. The key of a wildcard is subject to
// the residencies of all hosts that it covers, so fewer nodes may hold it than may serve the host.
func CertificateName(d *perigee.Desired, host string) string {
	if e := d.CertificateFor(host); e != nil {
		return e.Name
	}
	return d.SubjectFor(host)
}

// CNAMETarget returns the name at which the CNAME records of a function's hosts point.
func CNAMETarget(function, domain string) string { return function + "." + domain }

// BehindCNAMETarget returns the routes of the function whose CNAMETarget is name, if there is one.
func BehindCNAMETarget(d *perigee.Desired, name string) []perigee.Route {
	function, domain, _ := strings.Cut(name, ".")
	if fn := d.Functions[function]; fn != nil && domain == d.Domain {
		return fn.Routes(domain)
	}
	return nil
}
