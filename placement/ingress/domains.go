package ingress

import (
	"net/netip"
	"slices"

	"github.com/perigee-edge/perigee"
)

// DomainAddrs returns the sorted addresses at which a customer's domain reaches the selected gateways. It has private
// addresses only if the cluster has no public one.
func DomainAddrs(v *perigee.View, selected func(*perigee.Peer) bool) (addrs []netip.Addr) {
	hasPublic := false
	for id, p := range v.Observed.Nodes {
		if v.Desired.Revoked[id] {
			continue
		}
		for _, gateway := range GatewayAddrs(p) {
			a, advertised := gateway.Addr(), p.Addr.Addr().Unmap()
			if len(p.Public) == 0 && !IsPublic(a) && IsPublic(advertised) { // behind NAT
				a = advertised
			}

			hasPublic = hasPublic || IsPublic(a)
			if selected(p) {
				addrs = append(addrs, a)
			}
		}
	}

	addrs = slices.DeleteFunc(addrs, func(a netip.Addr) bool { return hasPublic && !IsPublic(a) })
	slices.SortFunc(addrs, netip.Addr.Compare)
	return slices.Compact(addrs)
}

// RecordType returns the type of the DNS record for an address.
func RecordType(a netip.Addr) string {
	if a.Is4() {
		return "A"
	}
	return "AAAA"
}
