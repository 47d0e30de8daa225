package join

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/perigee-edge/perigee/internal/sys/osnet"
)

// Address returns the mesh address to advertise. In order of preference, this is the advertise setting, the address
// that the cluster observed during the join, or a local address. The observed address is used only if the local port is
// unchanged and, if it was a local address, the machine still has it.
func (f *SeedFile) Address(socket net.PacketConn, advertise string) (netip.AddrPort, error) {
	local, err := localAddr(socket)
	if err != nil {
		return local, err
	}
	if advertise != "" {
		return parseAdvertise(advertise, localIP(local))
	}

	observed, err := netip.ParseAddrPort(f.Advertise)
	samePort := err == nil && f.Local == local.Port()
	if samePort && (!f.Own || IsOwn(observed.Addr())) {
		return observed, nil
	}
	return netip.AddrPortFrom(localIP(local), local.Port()), nil
}

func localAddr(c net.PacketConn) (netip.AddrPort, error) {
	a, err := netip.ParseAddrPort(c.LocalAddr().String())
	if err != nil {
		return a, fmt.Errorf("mesh address: %w", err)
	}
	return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port()), nil
}

// parseAdvertise parses "IP:PORT" or ":PORT". The IP defaults to host.
func parseAdvertise(s string, host netip.Addr) (netip.AddrPort, error) {
	bad := func(why string) (netip.AddrPort, error) {
		return netip.AddrPort{}, fmt.Errorf("advertise = %.80q: %s: want IP:PORT or :PORT, where other nodes reach this one", s, why)
	}
	h, port, err := net.SplitHostPort(s)
	if err != nil {
		return bad("the value is not an address")
	}
	if h == "" {
		h = host.String()
	}
	a, err := netip.ParseAddrPort(net.JoinHostPort(h, port))
	if err != nil {
		return bad("the value is not an IP address and a port")
	}
	a = netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
	switch ip := a.Addr(); {
	case a.Port() == 0:
		return bad("the port must not be 0")
	case ip.IsUnspecified(), ip.IsMulticast(), ip.Zone() != "":
		return bad("no other machine can reach that address")
	}
	return a, nil
}

// localIP returns a socket's IP address. For a wildcard address, it returns the machine's first routable address,
// preferring IPv4. Existing nodes rely on this choice, so only a new cluster gets a better one: see BetterAddress.
func localIP(local netip.AddrPort) netip.Addr {
	if !local.Addr().IsUnspecified() {
		return local.Addr()
	}
	var six netip.Addr
	for _, a := range localAddrs() {
		switch {
		case !a.IsGlobalUnicast():
		case a.Is4():
			return a
		case !six.IsValid() && local.Addr().Is6():
			six = a
		}
	}
	if six.IsValid() {
		return six
	}
	return osnet.Loopback()
}

// IsOwn reports whether an address is one of this machine's.
func IsOwn(a netip.Addr) bool { return slices.Contains(localAddrs(), a) }

// localAddrs returns the addresses of this machine, or nothing if they cannot be listed.
func localAddrs() (out []netip.Addr) {
	addrs, _ := net.InterfaceAddrs()
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			out = append(out, p.Addr().Unmap())
		}
	}
	return out
}
