package join

import (
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/placement/ingress"
)

// interfaceAddr is an address of this machine, other than a loopback or link-local one.
type interfaceAddr struct {
	ip           netip.Addr
	defaultRoute bool // its interface has the default route for IPv4
}

// isLocalIPv4 reports whether this is an IPv4 address without a connection to the internet, such as that of Docker's
// bridge, or the one in 100.64.0.0/10 that some providers give to IPv6-only servers.
func (a interfaceAddr) isLocalIPv4() bool {
	behindNAT := a.ip.IsPrivate() && a.defaultRoute
	return a.ip.Is4() && !ingress.IsPublic(a.ip) && !behindNAT
}

// BetterAddress returns the address that the first node of a new cluster should advertise if it listens on all
// interfaces. It returns the zero value unless the node would detect a worse one by itself.
func BetterAddress() netip.Addr { return betterAddress(interfaceAddrs()) }

func betterAddress(own []interfaceAddr) netip.Addr {
	detected := slices.IndexFunc(own, func(a interfaceAddr) bool { return a.ip.Is4() })
	best := slices.IndexFunc(own, func(a interfaceAddr) bool { return a.ip.Is4() && !a.isLocalIPv4() })
	if best < 0 {
		best = slices.IndexFunc(own, func(a interfaceAddr) bool { return ingress.IsPublic(a.ip) })
	}

	// Without an IPv4 address, localIP takes the first one.
	if best < 0 || best == max(detected, 0) {
		return netip.Addr{}
	}
	return own[best].ip
}

// lacksIPVersion reports whether a machine is connected only by the IP version that remote, an "IP:PORT", does not have.
func lacksIPVersion(remote string, own []interfaceAddr) bool {
	to, err := netip.ParseAddrPort(remote)
	if err != nil || !to.Addr().IsGlobalUnicast() {
		return false
	}

	if ingress.IsPublic(to.Addr()) {
		own = slices.DeleteFunc(slices.Clone(own), interfaceAddr.isLocalIPv4)
	}
	sameVersion := func(a interfaceAddr) bool { return a.ip.Is4() == to.Addr().Unmap().Is4() }
	return len(own) > 0 && !slices.ContainsFunc(own, sameVersion)
}

// interfaceAddrs returns this machine's addresses in the order of its interfaces. It omits those that cannot be listed.
func interfaceAddrs() (out []interfaceAddr) {
	routes, routesErr := os.ReadFile("/proc/net/route")
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		defaultRoute := routesErr != nil || hasDefaultRoute(string(routes), i.Name) // only Linux has the file
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
				out = append(out, interfaceAddr{p.Addr(), defaultRoute})
			}
		}
	}
	return out
}

// hasDefaultRoute looks an interface up in the text of /proc/net/route.
func hasDefaultRoute(routes, name string) bool {
	const nameColumn, maskColumn = 0, 7
	for line := range strings.Lines(routes) {
		columns := strings.Fields(line)
		if len(columns) > maskColumn && columns[nameColumn] == name && columns[maskColumn] == "00000000" {
			return true
		}
	}
	return false
}
