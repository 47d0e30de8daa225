package egress

import (
	"fmt"
	"net/netip"
	"syscall"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

// Guard decides which addresses a function may reach. It checks the resolved address just before the socket connects,
// so alternative notations, DNS rebinding and redirects cannot bypass it. It must not be modified after creation.
type Guard struct {
	// Allow lists non-public addresses that functions may reach. The cluster's own addresses can be allowed only by an
	// exact address and port, never by a range.
	Allow []origin.Network

	// Deny lists blocked addresses. It takes precedence over Allow.
	Deny []origin.Network

	// IsClusterEndpoint reports whether an address is a mesh, gateway or admin endpoint of this cluster. It may be nil.
	IsClusterEndpoint func(netip.AddrPort) bool

	publicOnly bool // selects the remedy for destinations that only origin.AnyHost allows
}

// DeniedError reports that a policy blocked an outbound request. Rule is a short, stable identifier.
type DeniedError struct {
	Rule   string
	Target string // the requested origin or address
	remedy string
}

// Error returns the target, the rule and a suggested remedy.
func (e *DeniedError) Error() string {
	return fmt.Sprintf("outbound to %s is denied: %s: %s", e.Target, e.Rule, e.remedy)
}

// Denied distinguishes this error from network failures.
func (*DeniedError) Denied() bool { return true }

// Check returns nil if a function may connect to an address, or a *DeniedError that names the rule.
func (g *Guard) Check(a netip.AddrPort) error {
	rule := g.denyingRule(a)
	switch {
	case rule == "":
		return nil
	case g.publicOnly:
		return &DeniedError{
			Rule:   rule,
			Target: a.String(),
			remedy: `"*" under outbound covers only public addresses: list this origin itself, and its address under outbound_allow in node.toml`,
		}
	}
	return &DeniedError{
		Rule:   rule,
		Target: a.String(),
		remedy: "functions can reach only public addresses and those listed under outbound_allow in node.toml",
	}
}

// denyingRule returns the rule that forbids an address, or "".
func (g *Guard) denyingRule(a netip.AddrPort) string {
	addr := a.Addr()
	if !addr.IsValid() || addr.Zone() != "" {
		return "zone"
	}
	a = netip.AddrPortFrom(addr.Unmap(), a.Port())
	if networksContain(g.Deny, a, false) {
		return "outbound_deny"
	}
	if networksContain(g.Allow, a, true) {
		return ""
	}
	if g.IsClusterEndpoint != nil && g.IsClusterEndpoint(a) {
		return "own-cluster"
	}
	if networksContain(g.Allow, a, false) {
		return ""
	}
	return g.ruleDenyingNonPublic(a)
}

// ruleDenyingNonPublic returns the rule that classifies an address as non-public, or "".
func (g *Guard) ruleDenyingNonPublic(a netip.AddrPort) string {
	addr := a.Addr()
	for _, f := range forbiddenRanges {
		if f.prefix.Contains(addr) {
			return f.rule
		}
	}
	if addr.Is4() {
		return ""
	}
	carried := false
	for _, c := range ipv4Embeddings {
		if !c.prefix.Contains(addr) {
			continue
		}
		carried = true
		if rule := g.ruleDenyingEmbeddedIPv4(netip.AddrPortFrom(embeddedIPv4(addr, c.at, c.xor), a.Port())); rule != "" {
			return rule
		}
	}
	if !carried && !globalUnicastV6.Contains(addr) {
		return "not-global"
	}
	return ""
}

// ruleDenyingEmbeddedIPv4 is like denyingRule for an IPv4 address embedded in an IPv6 address. It ignores Allow, whose entries
// apply only to direct connections.
func (g *Guard) ruleDenyingEmbeddedIPv4(a netip.AddrPort) string {
	switch {
	case networksContain(g.Deny, a, false):
		return "outbound_deny"
	case g.IsClusterEndpoint != nil && g.IsClusterEndpoint(a):
		return "own-cluster"
	}
	return g.ruleDenyingNonPublic(a)
}

// embeddedIPv4 extracts the IPv4 address at the given byte offset of an IPv6 address.
func embeddedIPv4(addr netip.Addr, at int, xor byte) netip.Addr {
	b := addr.As16()
	return netip.AddrFrom4([4]byte{b[at] ^ xor, b[at+1] ^ xor, b[at+2] ^ xor, b[at+3] ^ xor})
}

func networksContain(list []origin.Network, a netip.AddrPort, exact bool) bool {
	for _, n := range list {
		if n.Contains(a) && (!exact || n.IsSingleEndpoint()) {
			return true
		}
	}
	return false
}

// dialControl is called by the dialer with the address that a socket is about to connect to.
func (g *Guard) dialControl(_, address string, _ syscall.RawConn) error {
	a, err := netip.ParseAddrPort(address)
	if err != nil {
		return &DeniedError{Rule: "zone", Target: address, remedy: "not a valid IP address and port"}
	}
	return g.Check(a)
}
