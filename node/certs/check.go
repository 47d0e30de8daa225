package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/ingress"
)

const (
	certArrivalTime = 2 * time.Minute // for an order to finish and its result to spread
	renewalPatience = 24 * time.Hour
)

// Check reports what is wrong with the certificates that this node's handshakes would present for the public hosts. It
// sends nothing. A fault that a pending order would explain is reported only once earlier calls have seen it for a while.
func (s *Issuer) Check(certs *Certs, now time.Time) (faults []Fault) {
	certs.checking.Lock()
	defer certs.checking.Unlock()

	check := certCheck{issuer: s, certs: certs, view: certs.view(), now: now, access: map[string]keyAccess{}}
	check.hasPublicCA = s.acmeClient.Load() != nil || ingress.HasACMEAccount(check.view.Desired)

	faultySince := map[string]time.Time{}
	for host := range check.view.Desired.Hosts() {
		fault := check.host(host)
		if fault.Kind == NoFault {
			continue
		}

		if fault.Since.IsZero() {
			fault.Since = cmp.Or(certs.faultySince[host], now)
			faultySince[host] = fault.Since
			if now.Sub(fault.Since) < certArrivalTime {
				continue
			}
		}
		fault.Host = host
		faults = append(faults, fault)
	}

	certs.faultySince = faultySince
	slices.SortFunc(faults, func(a, b Fault) int { return strings.Compare(a.Host, b.Host) })
	return faults
}

// certCheck is one run of Issuer.Check.
type certCheck struct {
	issuer      *Issuer
	certs       *Certs
	view        *perigee.View
	now         time.Time
	hasPublicCA bool
	access      map[string]keyAccess // by name, because a wildcard's takes a pass over all hosts
}

// keyAccess says which running nodes may hold the key of a name.
type keyAccess struct{ self, otherGateway, issuer bool }

func (c *certCheck) accessTo(name string) keyAccess {
	access, known := c.access[name]
	if !known {
		self := c.certs.identity.Claims()
		noRTT := func(perigee.NodeID) (time.Duration, bool) { return 0, true }

		_, access.self = placement.Terminates(c.view.Desired, name, self)
		access.otherGateway = len(placement.Terminators(c.view, self, name, noRTT)) > 0
		access.issuer = c.issuer.responsibleIssuer(c.view, name) != ""
		c.access[name] = access
	}
	return access
}

// host checks one host. Since is zero if the fault may be about to go away.
func (c *certCheck) host(host string) Fault {
	d := c.view.Desired
	e := d.CertificateFor(host)
	if !IsPublicHost(host) || (e == nil && !c.hasPublicCA) {
		return Fault{} // it uses the cluster's own CA on purpose
	}
	if _, ok := placement.Terminates(d, manifest.RoutedSampleHost(d, host), c.certs.identity.Claims()); !ok {
		return Fault{} // the gateways within its residency check it
	}
	if e == nil {
		return Fault{Kind: Untrusted, Cause: c.whyNotOrdered(host)}
	}

	cert := c.certs.ForHost(host) // as in a handshake
	switch {
	case c.now.After(e.Expires):
		return Fault{
			Kind:  Untrusted,
			Since: e.Expires,
			Cause: "the certificate has expired: see `perigee cert ls`",
		}
	case cert == nil:
		return c.missingKey(e.Name)
	case c.now.Before(cert.Leaf.NotBefore):
		return Fault{Kind: Untrusted, Cause: "the certificate is not valid yet: import one that is, or correct the node's clock"}
	}

	held := (*c.certs.decrypted.Load())[e.WebName]
	if held == nil || held.cert == nil {
		return Fault{} // it has just been replaced
	}
	if since := c.renewalFailingSince(held); !since.IsZero() {
		return Fault{Kind: RenewalOverdue, Since: since, Cause: c.whyNotOrdered(e.Name)}
	}
	if cause := held.distrust(); cause != "" {
		return Fault{Kind: Doubtful, Since: e.Created, Cause: cause}
	}
	return Fault{}
}

func (c *certCheck) missingKey(name string) Fault {
	access := c.accessTo(name)
	if access.self {
		return Fault{Kind: Untrusted, Cause: "the node has not received the key: start an issuer that has it (`perigee node ls` shows the roles)"}
	}

	fault := Fault{
		Kind:  Untrusted,
		Cause: fmt.Sprintf("another function's residency restricts the key of %s: give that function a host outside this wildcard, or the other hosts their own certificates", name),
	}
	if access.otherGateway {
		fault.Kind = PassedThrough
	}
	return fault
}

// renewalFailingSince returns since when a certificate should have been renewed, if that is long ago. Only the issuer
// knows of a renewal that was due early.
func (c *certCheck) renewalFailingSince(held *decryptedCert) time.Time {
	if held.imported {
		return time.Time{} // Worries has the warning for these
	}

	leaf := held.cert.Leaf
	due := latestRenewal(held.entry.Created, leaf)
	c.issuer.mu.Lock()
	if o := c.issuer.orders[held.entry.Name]; o != nil && !o.failingSince.IsZero() && o.TakenOverBy == "" {
		due = minTime(due, o.failingSince)
	}
	c.issuer.mu.Unlock()

	// A short-lived certificate would expire within the day.
	if c.now.Sub(due) < min(renewalPatience, leaf.NotAfter.Sub(leaf.NotBefore)/6) {
		return time.Time{}
	}
	return due
}

func (c *certCheck) whyNotOrdered(name string) string {
	switch {
	case len(availableIssuers(c.view)) == 0:
		return "no issuer is running: start one (`perigee node ls` shows the roles)"
	case !c.accessTo(name).issuer:
		return "no issuer runs within the residency: add one there (`perigee node ls` shows the roles)"
	case manifest.IsWildcard(name) && len(ingress.NameServers(c.view, c.view.Desired.Domain)) == 0:
		return "a wildcard needs a working acme_dns in node.toml, GeoDNS or `perigee cert import`"
	}
	return "no order has succeeded: see `perigee cert ls`"
}

// whyUntrusted explains why browsers probably reject a valid certificate, or returns "". from is its CA's directory URL.
// The clients of a private ACME CA have its root, which this machine need not have.
func whyUntrusted(cert *tls.Certificate, from string) string {
	if strings.HasPrefix(from, "https://acme-staging") {
		return "it is from a staging CA: remove acme_directory from node.toml, and run `perigee cert renew HOST`"
	}
	if from != "" {
		return ""
	}

	intermediates := x509.NewCertPool()
	for _, der := range cert.Certificate[1:] {
		if parsed, err := x509.ParseCertificate(der); err == nil {
			intermediates.AddCert(parsed)
		}
	}
	if _, err := cert.Leaf.Verify(x509.VerifyOptions{Intermediates: intermediates}); err != nil {
		return "the imported chain leads to no root that this machine trusts: unless its CA is private, import it again with the intermediate certificates"
	}
	return ""
}
