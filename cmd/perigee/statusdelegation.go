package main

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// zoneResolver is implemented by freshdns.Resolver.
type zoneResolver interface {
	Lookup(ctx context.Context, host string) (freshdns.Answer, error)
	Delegation(ctx context.Context, zone string) ([]string, error)
}

// delegationProblems reports NS records that are missing or lead to no name server. Resolvers hide such a mistake until
// the last correct server stops, and the nodes cannot see it, because they contact only each other.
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
		if !certs.IsPublicHost(zone) {
			continue
		}
		for _, message := range delegationFaults(ctx, resolver, zone, addrsByZone[zone], len(nameServersOf(zone, nodes))) {
			out = append(out, admin.Problem{Kind: admin.ProblemDNS, Severity: admin.SeverityInfo, Message: message})
		}
	}
	return out
}

// delegationFaults checks a zone that a number of nodes serve at the wanted addresses.
func delegationFaults(ctx context.Context, resolver zoneResolver, zone string, want []netip.Addr, nodes int) (out []string) {
	servers, err := resolver.Delegation(ctx, zone)
	switch {
	case err != nil:
		return nil // if the zone does not resolve, its hosts are reported
	case len(servers) == 0:
		return []string{zone + " is not delegated, so visitors do not use GeoDNS: add an NS record for each name in dns_servers at your DNS provider"}
	case len(servers) == 1 && nodes > 1:
		out = append(out, fmt.Sprintf("%s is delegated only to %s, so its hosts fail while that machine is down: add an NS record for each name in dns_servers at your DNS provider", zone, servers[0]))
	}

	for _, server := range servers {
		if fault := nameServerFault(ctx, resolver, server, want); fault != "" {
			out = append(out, fmt.Sprintf("name server %s of %s %s: correct its address record at your DNS provider", server, zone, fault))
		}
	}
	return out
}

// nameServerFault returns "" if a name resolves to one of the wanted addresses, or if the lookup proves nothing.
func nameServerFault(ctx context.Context, resolver zoneResolver, name string, want []netip.Addr) string {
	found, err := resolver.Lookup(ctx, name)
	switch {
	case err != nil || slices.ContainsFunc(found.Addrs, func(a netip.Addr) bool { return slices.Contains(want, a) }):
		return ""
	case len(found.Addrs) == 0:
		return "does not exist in DNS"
	}
	return fmt.Sprintf("resolves to %s, where no node is known to serve that zone", found.Addrs[0])
}

// nameServerRemovalWarnings says what the removal of a node does to the zones that it serves.
func nameServerRemovalWarnings(id perigee.NodeID, nodes []admin.NodeStatus) (out []string) {
	i := slices.IndexFunc(nodes, func(n admin.NodeStatus) bool { return n.ID == id })
	if i < 0 {
		return nil
	}

	remains := func(n admin.NodeStatus) bool { return n.ID != id && n.Routable() }
	for _, zone := range slices.Sorted(maps.Keys(nodes[i].Zones)) {
		effect := fmt.Sprintf("resolvers will keep asking %s for %s", id, zone)
		if !slices.ContainsFunc(nameServersOf(zone, nodes), remains) {
			effect = fmt.Sprintf("the hosts in %s will not resolve without %s, because no other name server is running", zone, id)
		}
		out = append(out, effect+": set dns and dns_servers on another node, and point the name server's address record at it")
	}
	return out
}
