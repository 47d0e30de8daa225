package origin

import (
	"fmt"
	"net/netip"
)

// Network is an entry in an operator's allow or deny list: a CIDR range, or one address with an optional port.
type Network struct {
	Prefix netip.Prefix
	Port   uint16 // 0 = every port
}

// ParseNetwork reads "10.1.0.0/16", "10.1.2.3", "10.1.2.3:8080" or the same in IPv6.
func ParseNetwork(s string) (Network, error) {
	if p, err := netip.ParsePrefix(s); err == nil {
		if p.Masked() != p {
			return Network{}, fmt.Errorf("CIDR range %.80q has host bits set: write %s", s, p.Masked())
		}
		if p.Addr().Is4In6() {
			return Network{}, fmt.Errorf("%.80q is an IPv4-mapped IPv6 range: write IPv4 ranges as IPv4", s)
		}
		return Network{Prefix: p}, nil
	}

	var n Network
	addr, err := netip.ParseAddr(s)
	if err != nil {
		var ap netip.AddrPort
		if ap, err = netip.ParseAddrPort(s); err == nil {
			addr, n.Port = ap.Addr(), ap.Port()
		}
	}

	plainAddr := err == nil && addr.Zone() == "" && addr == addr.Unmap()
	if !plainAddr || (n.Port == 0 && addr.IsUnspecified()) {
		return Network{}, fmt.Errorf(`invalid address %.80q: write a range like "10.1.0.0/16", "IP" or "IP:PORT"`, s)
	}
	n.Prefix = netip.PrefixFrom(addr, addr.BitLen())
	return n, nil
}

// ParseNetworks parses a list and reports the first invalid entry.
func ParseNetworks(list []string) ([]Network, error) {
	out := make([]Network, 0, len(list))
	for _, s := range list {
		n, err := ParseNetwork(s)
		if err != nil {
			return nil, err
		}
		out = append(out, n)
	}
	return out, nil
}

// Contains reports whether an address falls into the network. The address must be unmapped.
func (n Network) Contains(a netip.AddrPort) bool {
	return (n.Port == 0 || n.Port == a.Port()) && n.Prefix.Contains(a.Addr())
}

// IsSingleEndpoint reports whether the network is one address and one port.
func (n Network) IsSingleEndpoint() bool { return n.Port != 0 }
