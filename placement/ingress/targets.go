package ingress

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

// Service is a protocol that visitors or their resolvers use. Its value is part of the keys of perigee.Row.Probes.
type Service string

// The services that are probed.
const (
	HTTPS      Service = "https"
	HTTP3      Service = "http3"
	PlainHTTP  Service = "http"
	DNSOverUDP Service = "dns"
	DNSOverTCP Service = "dns-tcp"
)

// The ports that visitors assume, because address records cannot name one.
const (
	HTTPPort = 80
	dnsPort  = 53
)

// IsDNS reports whether the service belongs to a name server.
func (s Service) IsDNS() bool { return s == DNSOverUDP || s == DNSOverTCP }

// Target is one service of a member.
type Target struct {
	Node    *perigee.Peer
	Service Service
	Addrs   []netip.AddrPort // at least one; the service works if it responds at any of them
}

// Key returns the target's key in perigee.Row.Probes.
func (t Target) Key() string { return fmt.Sprint(t.Node.ID, " ", t.Service, " ", t.Addrs[0]) }

// targets returns the services that visitors may depend on. Their probes only feed `perigee status`, and do not change
// DNS answers. A proxy or a router may refuse a node's request and still serve visitors.
func targets(v *perigee.View) (out []Target) {
	hasNameServer := HasNameServer(v)
	var nodes []*perigee.Peer
	usesPort443, usesPort80 := false, false
	for _, p := range v.Observed.ByID() {
		if !p.Routable() || v.Desired.Revoked[p.ID] {
			continue
		}
		nodes = append(nodes, p)
		for _, addr := range GatewayAddrs(p) {
			usesPort443 = usesPort443 || addr.Port() == HTTPSPort
			usesPort80 = usesPort80 || p.Gateway.Port80
		}
	}

	for _, p := range nodes {
		if addrs := delegableAddrs(p); len(addrs) > 0 {
			out = append(out, Target{p, DNSOverUDP, addrs}, Target{p, DNSOverTCP, addrs})
		}

		// A URL has the same port whichever gateway DNS names, and the cluster's name servers name them all. A standard port
		// must then work on all or on none.
		for _, addr := range GatewayAddrs(p) {
			if !hasNameServer && !mayServeVisitors(p, addr.Addr()) {
				continue
			}
			if usesPort443 && hasNameServer {
				addr = netip.AddrPortFrom(addr.Addr(), HTTPSPort)
			}
			out = append(out, Target{p, HTTPS, []netip.AddrPort{addr}})

			// Alt-Svc names the listener's port.
			if listener, err := netip.ParseAddrPort(p.HTTPS); err == nil && p.Gateway.HTTP3 && !p.Gateway.Proxied {
				out = append(out, Target{p, HTTP3, []netip.AddrPort{netip.AddrPortFrom(addr.Addr(), listener.Port())}})
			}
			if p.Gateway.Port80 || (usesPort80 && hasNameServer) {
				out = append(out, Target{p, PlainHTTP, []netip.AddrPort{netip.AddrPortFrom(addr.Addr(), HTTPPort)}})
			}
		}
	}
	return out
}

// mayServeVisitors reports whether a gateway's address is worth probing if the cluster does not manage DNS. Localhost
// serves only its own machine, and a private address outside the mesh may belong to a stranger in the prober's network.
func mayServeVisitors(p *perigee.Peer, a netip.Addr) bool {
	isLocalhost := a == netip.AddrFrom4([4]byte{127, 0, 0, 1}) || a == netip.IPv6Loopback()
	isShared := len(p.Public) > 0 || IsPublic(a) || a == p.Addr.Addr().Unmap()
	return isShared && !isLocalhost
}

// delegableAddrs returns the addresses that the parent zone may have for a name server. The cluster does not know which
// one it has: the listener may be behind NAT, and public_addresses may name a load balancer that only carries HTTPS.
func delegableAddrs(p *perigee.Peer) (out []netip.AddrPort) {
	if len(p.Zones) == 0 {
		return nil
	}

	listener, _ := netip.ParseAddrPort(p.DNS) // invalid for ":53"
	for _, a := range slices.Concat([]netip.AddrPort{listener}, p.Public, []netip.AddrPort{p.Addr}) {
		addr := netip.AddrPortFrom(a.Addr().Unmap(), dnsPort)
		if IsPublic(addr.Addr()) && !slices.Contains(out, addr) {
			out = append(out, addr)
		}
	}
	if len(out) > 0 {
		return out
	}

	// The resolvers of a private network can be told to use any port.
	if !listener.IsValid() || listener.Addr().IsUnspecified() {
		port := p.DNS[strings.LastIndexByte(p.DNS, ':')+1:]
		listener, _ = netip.ParseAddrPort(net.JoinHostPort(p.Addr.Addr().String(), port))
	}
	if listener.Port() == 0 {
		return nil
	}
	return []netip.AddrPort{listener}
}

// Name returns the zone or the host to ask a target for, or "" if it serves none. One host stands for all, so the
// number of probes does not grow with the number of hosts.
func (t Target) Name(v *perigee.View) string {
	if t.Service.IsDNS() {
		return slices.Min(slices.Collect(maps.Keys(t.Node.Zones)))
	}

	// A proxy in front is most likely to know the hosts in the cluster's domain.
	best, bestInDomain := "", false
	for host := range v.Desired.Hosts() {
		host = manifest.SampleHost(host)
		inDomain := InZone(host, v.Desired.Domain)
		winsByDomain := inDomain && !bestInDomain
		winsByName := inDomain == bestInDomain && host < best
		better := best == "" || winsByDomain || winsByName
		if !better {
			continue
		}
		if _, ok := placement.Terminates(v.Desired, host, t.Node.NodeClaims); ok {
			best, bestInDomain = host, inDomain
		}
	}
	return best
}
