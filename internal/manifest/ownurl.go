package manifest

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// URLVariable is the variable in which a function finds its OwnURL, unless its owner sets it.
const URLVariable = "PERIGEE_URL"

// OwnURL returns the address of a function, without a trailing slash.
func OwnURL(m *perigee.Manifest, v *perigee.View) string {
	if m.Private {
		return "http://" + m.Name + ".internal"
	}

	return "https://" + OwnHost(m, v.Desired) + PublicPort(v.Observed) + strings.TrimSuffix(AddressRoute(m).Path, "/")
}

// OwnHost returns the host in the address of a public function.
func OwnHost(m *perigee.Manifest, d *perigee.Desired) string {
	return cmp.Or(RoutedSampleHost(d, AddressRoute(m).Host), m.Name+"."+d.Domain)
}

// AddressRoute returns the route that gives a function its address. It is the first, but one that names its host comes
// before a wildcard, and a wildcard before a redirect.
func AddressRoute(m *perigee.Manifest) perigee.Route {
	if len(m.Routes) == 0 {
		return perigee.Route{}
	}
	return slices.MinFunc(m.Routes, func(a, b perigee.Route) int { return addressRank(a) - addressRank(b) })
}

func addressRank(r perigee.Route) int {
	switch {
	case r.Redirect != "":
		return 2
	case IsWildcard(r.Host):
		return 1
	}
	return 0
}

// PublicPort returns ":PORT" if clients reach HTTPS on an unusual port: that of this node, or else of the first gateway.
func PublicPort(o *perigee.Observed) string {
	isGateway := func(p *perigee.Peer) bool { return p != nil && p.HTTPS != "" }
	node := o.Nodes[o.Self]
	if !isGateway(node) {
		nodes := o.ByID()
		i := slices.IndexFunc(nodes, isGateway)
		if i < 0 {
			return ""
		}
		node = nodes[i]
	}

	address, _ := netip.ParseAddrPort(node.HTTPS) // the port is 0 if it is invalid
	if len(node.Public) > 0 {
		address = node.Public[0]
	}
	if address.Port() == 0 || address.Port() == 443 {
		return ""
	}
	return fmt.Sprint(":", address.Port())
}
