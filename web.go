package perigee

import (
	"strings"
	"time"
)

// A WebItem is a kind of TLS data that nodes share in order to serve HTTPS.
type WebItem string

// Kinds of shared TLS data.
const (
	WebCertificate WebItem = "certificate" // a chain from a public CA and its key
	WebAccount     WebItem = "account"     // the ACME account with that CA
	WebTickets     WebItem = "tickets"     // keys of TLS session tickets
	WebOrders      WebItem = "orders"      // when certificates were ordered
)

// WebName identifies an item of shared TLS data.
type WebName struct {
	Item WebItem
	Name string // certificates and orders: host or "*.domain"; account: CA URL; tickets: host or AllHosts
}

// AllHosts names the session ticket keys of hosts for which any node may terminate TLS.
const AllHosts = "*"

// WebEntry is an item of shared TLS data, encrypted to the nodes that may use it.
type WebEntry struct {
	WebName
	Version uint64
	Expires time.Time // zero = never
	Created time.Time
	By      NodeID // the issuer that wrote it
	Sealed  []byte // encrypted envelope (see package identity); must not be modified
}

// CertificateFor returns the shared certificate for a lowercase host without a port. It prefers an exact match to a
// wildcard, and returns nil if there is neither.
func (d *Desired) CertificateFor(host string) *WebEntry {
	// A domain never uses a wildcard, whose key is not bound by its residency.
	if domain := d.ServedDomain(host); domain != nil {
		return domain.Certificate
	}

	// A host that has passed to a wildcard route may have left a certificate behind, which is no longer renewed.
	if e := d.Web[WebName{WebCertificate, d.RouteHost(host)}]; e != nil {
		return e
	}
	if _, domain, ok := strings.Cut(host, "."); ok {
		return d.Web[WebName{WebCertificate, "*." + domain}]
	}
	return nil
}

// FunctionsAt returns the functions routed on a host or, for "*.domain", on any direct subdomain.
func (d *Desired) FunctionsAt(name string) (list []*Function) {
	domain, wild := strings.CutPrefix(name, "*.")
	if !wild {
		for _, r := range d.routes[name] {
			list = append(list, r.fn)
		}
		return list
	}

	for host, routes := range d.routes {
		if !DirectlyBelow(host, domain) {
			continue
		}
		for _, r := range routes {
			list = append(list, r.fn)
		}
	}
	return list
}

// DirectlyBelow reports whether host is a direct subdomain of domain.
func DirectlyBelow(host, domain string) bool {
	label, rest, ok := strings.Cut(host, ".")
	return ok && label != "" && rest == domain
}
