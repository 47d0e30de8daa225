package ingress

import (
	"cmp"
	"hash/fnv"
	"net/netip"
	"slices"

	"github.com/perigee-edge/perigee"
)

// checkersPerAddress lets a majority outvote one checker with a broken path.
const checkersPerAddress = 3

// AssignedAddrs returns the addresses that a node must check. The checkers of an address follow its gateway on a hash
// ring, so each node has a few addresses whatever the cluster's size.
func AssignedAddrs(v *perigee.View, self perigee.NodeID) (out []netip.AddrPort) {
	if !HasNameServer(v) {
		return nil
	}

	ring := checkerRing(v)
	for i, gateway := range ring {
		for _, addr := range GatewayAddrs(gateway.Peer) {
			if slices.Contains(checkersOf(ring, i, addr), self) && !slices.Contains(out, addr) {
				out = append(out, addr)
			}
		}
	}
	return out
}

// checkerRing returns the running nodes in the order of the hash ring.
func checkerRing(v *perigee.View) (ring []ringNode) {
	for id, p := range v.Observed.Nodes {
		if !p.Routable() || v.Desired.Revoked[id] {
			continue
		}
		h := fnv.New32a()
		h.Write([]byte(id))
		n := ringNode{Peer: p, position: h.Sum32()}
		for _, a := range append([]netip.AddrPort{p.Addr}, publicAddrs(p, p.HTTPS)...) {
			n.hasIPv6 = n.hasIPv6 || a.Addr().Unmap().Is6()
		}
		ring = append(ring, n)
	}
	slices.SortFunc(ring, func(a, b ringNode) int { return cmp.Or(cmp.Compare(a.position, b.position), cmp.Compare(a.ID, b.ID)) })
	return ring
}

type ringNode struct {
	*perigee.Peer
	position uint32
	hasIPv6  bool
}

// checkersOf chooses the checkers for an address of ring[gateway]. It prefers nodes in other regions, which pass
// through the same firewalls as clients do. Nodes that are not known to have IPv6 check an IPv6 address only if no
// other node can, so that they cannot outvote one.
func checkersOf(ring []ringNode, gateway int, addr netip.AddrPort) (ids []perigee.NodeID) {
	for _, needsIPv6 := range []bool{addr.Addr().Is6(), false} {
		for _, sameRegion := range []bool{false, true} {
			for i := 1; i < len(ring) && len(ids) < checkersPerAddress; i++ {
				n := ring[(gateway+i)%len(ring)]
				familyMatches := n.hasIPv6 || !needsIPv6
				// A loopback address means another machine to each node, unless the whole cluster runs on loopback.
				reachable := familyMatches && (!addr.Addr().IsLoopback() || n.Addr.Addr().IsLoopback())
				if reachable && (n.Region == ring[gateway].Region) == sameRegion {
					ids = append(ids, n.ID)
				}
			}
		}
		if len(ids) > 0 {
			break
		}
	}
	return ids
}

// Failing returns the addresses that fail for most of their running checkers. Each has the reports of those checkers,
// such as "fra-1: timeout".
func Failing(v *perigee.View) map[netip.AddrPort][]string {
	failures, passes := map[string][]string{}, map[string]int{}
	for id, p := range v.Observed.Nodes {
		if !p.Routable() || v.Desired.Revoked[id] {
			continue
		}
		for addr, failure := range p.Checks {
			if failure == "" {
				passes[addr]++
			} else {
				failures[addr] = append(failures[addr], string(id)+": "+failure)
			}
		}
	}
	out := map[netip.AddrPort][]string{}
	for text, reports := range failures {
		if addr, err := netip.ParseAddrPort(text); err == nil && len(reports) > passes[text] {
			slices.Sort(reports)
			out[addr] = reports
		}
	}
	return out
}
