package certs

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// Nodes accept and admit domains without agreeing first, so concurrent calls or a partition can take a function beyond
// its max_domains. The issuers then suspend the domains that were admitted last. Those keep their claims and certificates,
// and a later check admits them again once there is room.

const (
	surplusCheckInterval = 5 * time.Second
	limitReason          = "This service has reached its limit of domains."
)

// suspendSurplus suspends the surplus domains that this issuer is responsible for.
func (s *domainIssuer) suspendSurplus(ctx context.Context, view *perigee.View) {
	for _, d := range surplusDomains(view.Desired) {
		if !s.isResponsible(view, d.Host) {
			continue
		}

		p := d.DomainProgress
		p.State, p.Reason = perigee.DomainFailing, limitReason
		p.Suspended = time.Now().UnixMicro()
		if err := s.publishProgress(ctx, d, p); err != nil {
			s.log.Warn("failed to suspend a domain", "host", d.Host, "err", err)
			return
		}
		s.log.Warn("suspended a domain that was admitted beyond max_domains", "host", d.Host, "function", d.Function)
	}
}

// surplusDomains returns the domains that an issuer with a complete View would not have admitted. A limit that was lowered
// afterwards makes no domain surplus.
func surplusDomains(d *perigee.Desired) (surplus []*perigee.Domain) {
	for function, counts := range d.Domains.Counts() {
		limit := d.Functions[function].Live.Manifest.MaxDomains
		if limit == 0 || counts.Verified <= limit {
			continue
		}

		var owners []*perigee.Domain
		for domain := range d.Domains.All() {
			if domain.Function == function && domain.IsOwner() {
				owners = append(owners, domain)
			}
		}
		slices.SortFunc(owners, func(a, b *perigee.Domain) int {
			return cmp.Or(cmp.Compare(a.Verified, b.Verified), cmp.Compare(a.Host, b.Host))
		})

		admitted := limit
		for _, domain := range owners[limit:] {
			if domain.ByFunction && domain.Limit > 0 && admitted >= domain.Limit {
				surplus = append(surplus, domain)
			} else {
				admitted++
			}
		}
	}
	return surplus
}
