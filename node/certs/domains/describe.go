package domains

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// Get returns the state of a function's domain.
func (s *Service) Get(function, text string) (admin.Domain, error) {
	v := s.cfg.Gossip.View()
	claim, err := find(v.Desired, function, text)
	if err != nil {
		return admin.Domain{}, err
	}
	return describe(v, claim, advisedAddrs(v), time.Now()), nil
}

// List returns up to limit domains of a function whose hosts sort after a given one. An empty function selects all
// functions, and a limit of 0 all domains.
func (s *Service) List(function, after string, limit int) []admin.Domain {
	v := s.cfg.Gossip.View()
	var claims []*perigee.Domain
	for d := range v.Desired.Domains.All() {
		if (function == "" || d.Function == function) && d.Host > after {
			claims = append(claims, d)
		}
	}
	slices.SortFunc(claims, func(a, b *perigee.Domain) int {
		return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Function, b.Function))
	})
	if limit > 0 {
		claims = claims[:min(limit, len(claims))]
	}

	addrs, now := advisedAddrs(v), time.Now()
	list := make([]admin.Domain, len(claims))
	for i, d := range claims {
		list[i] = describe(v, d, addrs, now)
	}
	return list
}

// advisedAddrs returns the gateways' addresses that a customer should use.
func advisedAddrs(v *perigee.View) []netip.Addr {
	return ingress.DomainAddrs(v, (*perigee.Peer).Routable)
}

func describe(v *perigee.View, d *perigee.Domain, gateways []netip.Addr, now time.Time) admin.Domain {
	out := admin.Domain{
		Host:     d.Host,
		Function: d.Function,
		Expected: expectedRecords(v, d, gateways),
		Added:    d.Added,
		Expires:  d.Deadline(),
	}
	out.State, out.Reason = shownState(v.Desired, d, now)
	if d.Certificate != nil {
		out.CertificateExpires = d.Certificate.Expires.Truncate(time.Second)
	}
	for _, found := range d.Found {
		kind, value, _ := strings.Cut(found, " ")
		out.Found = append(out.Found, admin.DNSRecord{Type: kind, Name: d.Host, Value: value})
	}
	return out
}

// shownState returns a domain's state and its reason. The issuer's record does not reflect routes, rivals or the time.
func shownState(desired *perigee.Desired, d *perigee.Domain, now time.Time) (perigee.DomainState, string) {
	_, mayHaveDomains := desired.Functions[d.Function].Live.Manifest.DomainRoute()
	switch {
	case d.Lost && desired.Domains.Claims(d.Host)[0].YieldsTo(d.Function, d.ByOperator):
		return perigee.DomainWaiting, "The domain stays in use elsewhere on this service until its DNS records are checked again."
	case d.Lost || desired.HasRoute(d.Host):
		return perigee.DomainFailing, "The domain is already in use elsewhere on this service."
	case !mayHaveDomains:
		return perigee.DomainFailing, "The site is not public."
	case d.State == perigee.DomainActive && d.Certificate != nil && now.After(d.Certificate.Expires):
		return perigee.DomainFailing, cmp.Or(d.Reason, "The certificate has expired.")
	case d.State == perigee.DomainWaiting:
		return d.State, cmp.Or(d.Reason, "The DNS records have not been checked yet.")
	case d.State == perigee.DomainOrdering:
		return d.State, cmp.Or(d.Reason, "The certificate is being ordered.")
	case d.Selected != "":
		return d.State, cmp.Or(d.Reason, "The domain's CNAME record names another site on this service.")
	}
	return d.State, d.Reason
}

// expectedRecords prefers a CNAME record, which follows GeoDNS. A registered domain cannot have one.
func expectedRecords(v *perigee.View, d *perigee.Domain, gateways []netip.Addr) (records []admin.DNSRecord) {
	target := manifest.CNAMETarget(d.Function, v.Desired.Domain)
	if len(ingress.NameServers(v, target)) > 0 && !IsApex(d.Host) {
		return []admin.DNSRecord{{Type: "CNAME", Name: d.Host, Value: target}}
	}

	for _, a := range gateways {
		records = append(records, admin.DNSRecord{Type: ingress.RecordType(a), Name: d.Host, Value: a.String()})
	}
	return records
}
