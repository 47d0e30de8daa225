// Package ingress describes how clients reach the cluster: the public addresses of the gateways, whether those
// addresses work, and which nodes are name servers. Everything is derived from the node statuses in the View, so all
// name servers give the same answers.
//
// A node cannot see a firewall in front of its own port. Other nodes therefore check each address, and gossip their
// results in perigee.Row.Checks. DNS omits an address that fails. The stricter probes in perigee.Row.Probes only feed
// `perigee status`. This package assigns the work and counts the results, and package probe does the I/O.
package ingress

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// HTTPSPort is the default HTTPS port.
const HTTPSPort = 443

// AddressTTL is the TTL of address records, which determines the failover time.
const AddressTTL = 20 * time.Second

// The times for which an outdated address stays in use.
const (
	// ResolverCacheTime includes the time that name servers need to learn of a change.
	ResolverCacheTime = AddressTTL + 5*time.Second
	// BrowserCacheTime covers Chromium, which keeps an address for a minute whatever its TTL.
	BrowserCacheTime = 62 * time.Second
)

// ChallengePrefix precedes a host in the name of its dns-01 record (RFC 8555, section 8.4).
const ChallengePrefix = "_acme-challenge."

// GatewayAddrs returns the addresses at which clients reach a node by HTTPS, or nil if it is not a gateway. The result
// must not be changed.
func GatewayAddrs(p *perigee.Peer) []netip.AddrPort {
	if p.HTTPS == "" || p.Gateway.Unlisted {
		return nil
	}
	return publicAddrs(p, p.HTTPS)
}

// NameServerAddrs returns the IP addresses at which resolvers reach a node.
func NameServerAddrs(p *perigee.Peer) (out []netip.Addr) {
	for _, a := range publicAddrs(p, p.DNS) {
		out = append(out, a.Addr())
	}

	// Behind 1:1 NAT, the listener has the machine's private address, and the node advertises the public one.
	advertised := p.Addr.Addr().Unmap()
	hasPrivateListener := len(p.Public) == 0 && len(out) == 1 && !IsPublic(out[0])
	if hasPrivateListener && p.Gateway.Translated && IsPublic(advertised) {
		return []netip.Addr{advertised}
	}
	return out
}

// publicAddrs returns a node's configured public addresses. The default is the listener's address, or the mesh IP
// address if the listener is bound to all interfaces.
func publicAddrs(p *perigee.Peer, listener string) []netip.AddrPort {
	if len(p.Public) > 0 {
		return p.Public
	}
	addr, port := p.Addr.Addr(), uint16(HTTPSPort)
	if a, err := netip.ParseAddrPort(listener); err == nil {
		port = a.Port()
		if !a.Addr().IsUnspecified() {
			addr = a.Addr()
		}
	}
	if !addr.IsValid() {
		return nil
	}
	return []netip.AddrPort{netip.AddrPortFrom(addr.Unmap().WithZone(""), port)}
}

// sharedAddressSpace is used by carrier-grade NAT and by VPNs such as Tailscale (RFC 6598).
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// IsPublic reports whether an address can be reached from the internet.
func IsPublic(a netip.Addr) bool {
	return a.IsGlobalUnicast() && !a.IsPrivate() && !sharedAddressSpace.Contains(a.Unmap())
}

// HasNameServer reports whether the cluster uses GeoDNS.
func HasNameServer(v *perigee.View) bool {
	for id, p := range v.Observed.Nodes {
		if p.DNS != "" && !v.Desired.Revoked[id] {
			return true
		}
	}
	return false
}

// RegionsInDNS returns the regions with a gateway that GeoDNS offers, whatever the rules of single hosts are.
func RegionsInDNS(v *perigee.View) map[perigee.Region]bool {
	if !HasNameServer(v) {
		return nil
	}

	regions, failing := map[perigee.Region]bool{}, Failing(v)
	works := func(addr netip.AddrPort) bool { return failing[addr] == nil }
	for id, p := range v.Observed.Nodes {
		if p.Routable() && !p.Gateway.Leaving && !v.Desired.Revoked[id] && slices.ContainsFunc(GatewayAddrs(p), works) {
			regions[p.Region] = true
		}
	}
	return regions
}

// NameServers returns the nodes that answer for a name, sorted by ID. It includes those that are down.
func NameServers(v *perigee.View, name string) (out []*perigee.Peer) {
	for _, p := range v.Observed.Nodes {
		for zone := range p.Zones {
			if InZone(name, zone) && !v.Desired.Revoked[p.ID] {
				out = append(out, p)
				break
			}
		}
	}
	slices.SortFunc(out, func(a, b *perigee.Peer) int { return strings.Compare(string(a.ID), string(b.ID)) })
	return out
}

// InZone reports whether a name is the zone itself or lies below it.
func InZone(name, zone string) bool { return name == zone || strings.HasSuffix(name, "."+zone) }

// WildcardRequested reports whether a name server of the cluster's domain asks for a wildcard certificate.
func WildcardRequested(v *perigee.View) bool {
	return slices.ContainsFunc(NameServers(v, v.Desired.Domain), func(p *perigee.Peer) bool { return p.Wildcard })
}

// Challenges returns the TXT values of the pending dns-01 challenges for a domain's wildcard certificate. Whoever sets
// such a value can obtain the certificate, so only issuers that may hold its key are trusted.
func Challenges(v *perigee.View, domain string) (values []string) {
	for id, p := range v.Observed.Nodes {
		value, ok := p.Challenges[domain]
		if !ok || !p.HasRole(perigee.RoleIssuer) || v.Desired.Revoked[id] {
			continue
		}
		if _, ok := placement.Terminates(v.Desired, "*."+domain, p.NodeClaims); ok {
			values = append(values, value)
		}
	}
	slices.Sort(values)
	return values
}
