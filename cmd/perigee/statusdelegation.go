package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/cluster/ingress"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/webcert"
)

// zoneResolver is implemented by net.Resolver.
type zoneResolver interface {
	hostResolver
	LookupNS(ctx context.Context, zone string) ([]*net.NS, error)
}

// delegationProblems reports the names of name servers that do not lead to one. Resolvers hide such a mistake until the
// last correct server stops, and the nodes cannot see it, because they contact only each other.
func delegationProblems(ctx context.Context, resolver zoneResolver, nodes []admin.NodeStatus) (out []admin.Problem) {
	addrsByZone := map[string][]netip.Addr{}
	for _, n := range nodes {
		listener, _ := netip.ParseAddrPort(n.DNS) // invalid for ":53"
		for zone := range n.Zones {
			addrsByZone[zone] = append(addrsByZone[zone], listener.Addr(), n.Addr.Addr().Unmap())
			addrsByZone[zone] = append(addrsByZone[zone], ingress.NameServerAddrs(&n.Peer)...)
		}
	}

	for _, zone := range slices.Sorted(maps.Keys(addrsByZone)) {
		if !webcert.IsPublicHost(zone) {
			continue
		}
		servers, _ := resolver.LookupNS(ctx, zone+".") // if the zone does not resolve, its hosts are reported
		for _, server := range servers {
			if fault := nameServerFault(ctx, resolver, server.Host, addrsByZone[zone]); fault != "" {
				message := fmt.Sprintf("name server %s of %s %s: correct its address record at your DNS provider", strings.TrimSuffix(server.Host, "."), zone, fault)
				out = append(out, admin.Problem{Kind: admin.ProblemDNS, Severity: admin.SeverityInfo, Message: message})
			}
		}
	}
	return out
}

// nameServerFault returns "" if a name resolves to one of the wanted addresses, or if the lookup proves nothing.
func nameServerFault(ctx context.Context, resolver hostResolver, name string, want []netip.Addr) string {
	found, err := resolver.LookupNetIP(ctx, "ip", name)
	if failure, ok := errors.AsType[*net.DNSError](err); ok && failure.IsNotFound {
		return "does not exist in DNS"
	}
	if len(found) == 0 || slices.ContainsFunc(found, func(a netip.Addr) bool { return slices.Contains(want, a.Unmap()) }) {
		return ""
	}
	return fmt.Sprintf("resolves to %s, where no node is known to serve that zone", found[0].Unmap())
}
