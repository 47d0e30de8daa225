package configs

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// BuiltinDNS is the value of acme_dns that selects the cluster's own name servers.
const BuiltinDNS = "builtin"

// MaxDNSDrainTimeout is the largest value of dns_drain_timeout, and so the longest that a node can delay its removal.
const MaxDNSDrainTimeout = 5 * time.Minute

// checkDNS validates the DNS settings except for the syntax of dns_records, which the DNS server checks.
func (n Node) checkDNS(ps *strict.Problems) {
	for i, path := range n.GeoDatabases {
		if path == "" {
			ps.Add(fmt.Sprintf("geo_databases[%d]", i), "the path is empty: name a file, or leave the entry out")
		}
	}
	for i, name := range n.DNSZones {
		if err := perigee.CheckHost(name); err != nil {
			ps.Add(fmt.Sprintf("dns_zones[%d]", i), "%v", err)
		}
	}
	for i, name := range n.DNSServers {
		key := fmt.Sprintf("dns_servers[%d]", i)
		if id, host, ok := strings.Cut(name, "="); ok {
			if err := perigee.CheckLabel(id); err != nil {
				ps.Add(key, `%.80q: write "NODE=NAME", like "fra-1=ns1.example.com": %v`, name, err)
			}
			name = host
			if slices.ContainsFunc(n.DNSServers[:i], func(s string) bool { return strings.HasSuffix(s, "="+host) }) {
				ps.Add(key, "%.80q already belongs to a node: give each name server its own name", host)
			}
		}
		if err := perigee.CheckHost(name); err != nil {
			ps.Add(key, "%v", err)
		}
	}
	if n.DNS != "" && len(n.DNSServers) == 0 {
		ps.Add("dns_servers", `dns requires the name servers from the parent zone's NS records, such as ["ns1.example.com"]`)
	}
	if n.DNSDrainTimeout < 0 || time.Duration(n.DNSDrainTimeout) > MaxDNSDrainTimeout {
		ps.Add("dns_drain_timeout", `%s is not between 0s and %v: use a duration like "90s"`, n.DNSDrainTimeout, MaxDNSDrainTimeout)
	}
	if n.DNS == "" && len(n.DNSRecords) > 0 {
		ps.Add("dns_records", "this node has no DNS server: set dns, or move the records to the nodes that have it")
	}
}

func (n Node) checkPublicAddresses(ps *strict.Problems) {
	seen := map[bool]bool{} // by Is4
	for i, s := range n.PublicAddresses {
		key := fmt.Sprintf("public_addresses[%d]", i)
		a, ok := parsePublicAddr(s)
		switch {
		case !ok:
			ps.Add(key, `%.80q is not an address that clients can reach: write "203.0.113.7", "2001:db8::7" or "IP:PORT"`, s)
		case seen[a.Addr().Is4()]:
			ps.Add(key, "%.80q is a second address of its IP version: list at most one IPv4 and one IPv6 address", s)
		default:
			seen[a.Addr().Is4()] = true
		}
	}
}

// PublicAddrs returns the validated public_addresses. The port is 0 where the setting omits it.
func (n Node) PublicAddrs() (out []netip.AddrPort) {
	for _, s := range n.PublicAddresses {
		if a, ok := parsePublicAddr(s); ok {
			out = append(out, a)
		}
	}
	return out
}

func parsePublicAddr(s string) (netip.AddrPort, bool) {
	addr, err := netip.ParseAddr(s)
	var port uint16
	if err != nil {
		a, err := netip.ParseAddrPort(s)
		if err != nil || a.Port() == 0 {
			return a, false
		}
		addr, port = a.Addr(), a.Port()
	}
	return netip.AddrPortFrom(addr.Unmap(), port), addr.Zone() == "" && (addr.IsGlobalUnicast() || addr.IsLoopback())
}
