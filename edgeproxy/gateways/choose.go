// Package gateways selects the best gateways for a client: the nearest ones that are available and may serve the host.
// It uses measured round-trip times where possible, and geographic distance otherwise. The results are used for DNS
// answers and for directing clients to a nearer gateway. The package does no I/O and starts no goroutines.
//
// Clients may pick any address in a DNS answer, so all returned gateways must be about equally near.
package gateways

import (
	"cmp"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
	"github.com/perigee-edge/perigee/placement"
)

// Config configures a Chooser. It must not be modified after New.
type Config struct {
	Self   perigee.NodeID             // clients with an unknown location are assumed to be near this node
	Locate func(netip.Addr) geo.Place // returns a client's location
	// Measured returns the measured round-trip times between the client's network and each region. They take precedence
	// over geographic estimates. It may be nil.
	Measured func(netip.Addr) map[perigee.Region]time.Duration
}

// Chooser chooses gateways. It is safe for concurrent use.
type Chooser struct {
	conf  Config
	cache atomic.Pointer[hostGatewayCache]
}

// New makes a Chooser.
func New(conf Config) *Chooser {
	if conf.Measured == nil {
		conf.Measured = func(netip.Addr) map[perigee.Region]time.Duration { return nil }
	}
	return &Chooser{conf: conf}
}

// Gateway is a node that accepts client requests.
type Gateway struct {
	ID     perigee.NodeID
	Region perigee.Region
	Addr   netip.AddrPort // where clients reach it by HTTPS
}

const (
	maxGatewaysPerAnswer = 3                     // gateways per result
	rttTolerance         = 10 * time.Millisecond // extra RTT that still counts as equally near
	rttToleranceFraction = 0.25                  // the same tolerance as a fraction of the best RTT; the larger applies
)

// Addrs returns up to three gateway addresses for a host and client, best first. They are from the nearest region and
// from regions within 10 ms or 25% of its round-trip time. Gateways within a region are shuffled to spread the load. A
// client with an unknown location is assumed to be near this node. The result is empty if no permitted gateway is
// available.
func (c *Chooser) Addrs(v *perigee.View, host string, client netip.Addr) []netip.Addr {
	var out []netip.Addr
	for _, g := range pickNearest(c.regionsByRTT(v, host, c.conf.Locate(client), c.conf.Measured(client)), nil) {
		out = append(out, g.Addr.Addr())
	}
	return out
}

// regionsByRTT returns the regions with gateways that may serve the host, the nearest to the client first.
func (c *Chooser) regionsByRTT(v *perigee.View, host string, place geo.Place, measured map[perigee.Region]time.Duration) []regionGateways {
	serving := c.cachedGateways(v, host)
	list := make([]regionGateways, len(serving))
	at, known := c.clientCoordinates(v, place)
	for i, a := range serving {
		if a.rtt = math.MaxInt64; known && a.coordinates != nil {
			a.rtt = at.EstimateRTT(*a.coordinates)
		}
		list[i] = a
	}
	applyMeasuredRTTs(list, measured)
	slices.SortFunc(list, func(a, b regionGateways) int {
		return cmp.Or(cmp.Compare(a.rtt, b.rtt), cmp.Compare(a.region, b.region))
	})
	return list
}

// applyMeasuredRTTs replaces RTT estimates with measurements. The remaining estimates are raised by the smallest excess
// of a measurement over its estimate. That approximates the client's last-mile latency, which is the same for every
// region.
func applyMeasuredRTTs(list []regionGateways, measured map[perigee.Region]time.Duration) {
	more := time.Duration(math.MaxInt64)
	for _, a := range list {
		if rtt, ok := measured[a.region]; ok {
			more = min(more, max(0, rtt-a.rtt))
		}
	}
	if more == math.MaxInt64 {
		return // no measurements
	}
	for i := range list {
		a := &list[i]
		if rtt, ok := measured[a.region]; ok {
			a.rtt = rtt
		} else if a.rtt < math.MaxInt64-more {
			a.rtt += more
		}
	}
}

// maxCachedHosts limits the number of hosts cached for one View.
const maxCachedHosts = 10_000

// hostGatewayCache caches the gateways of each host for one View, because scanning all nodes would dominate the
// cost of a DNS query.
type hostGatewayCache struct {
	view *perigee.View

	mu     sync.Mutex // guards byHost
	byHost map[string][]regionGateways
}

// cachedGateways returns the gateways that may serve a host, by region. The result must not be changed.
func (c *Chooser) cachedGateways(v *perigee.View, host string) []regionGateways {
	t := c.cache.Load()
	if t == nil || t.view != v {
		t = &hostGatewayCache{view: v, byHost: map[string][]regionGateways{}}
		c.cache.Store(t)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	list, ok := t.byHost[host]
	if !ok {
		if list = gatewaysByRegion(v, host); len(t.byHost) < maxCachedHosts {
			t.byHost[host] = list
		}
	}
	return list
}

func gatewaysByRegion(v *perigee.View, host string) (list []regionGateways) {
	index := map[perigee.Region]int{}
	for _, p := range v.Observed.Nodes {
		addr, ok := gatewayAddrForHost(v, p, host)
		if !ok {
			continue
		}
		i, ok := index[p.Region]
		if !ok {
			i = len(list)
			a := regionGateways{region: p.Region}
			if r, ok := v.Desired.Regions.Lookup(p.Region); ok {
				a.coordinates = &r.Point
			}
			index[p.Region], list = i, append(list, a)
		}
		list[i].gateways = append(list[i].gateways, Gateway{p.ID, p.Region, addr})
	}
	return list
}

// pickNearest picks gateways with distinct addresses from regions sorted by RTT. The optional usable function
// filters them.
func pickNearest(list []regionGateways, usable func(Gateway) bool) []Gateway {
	var out []Gateway
	for _, a := range list {
		near := list[0].rtt
		if near < math.MaxInt64 && a.rtt > near+max(rttTolerance, time.Duration(rttToleranceFraction*float64(near))) {
			break
		}
		here := a.gateways
		if usable != nil {
			here = slices.DeleteFunc(slices.Clone(here), func(g Gateway) bool { return !usable(g) })
		}
		for _, i := range randomIndexes(len(here)) {
			if len(out) == maxGatewaysPerAnswer {
				return out
			}
			g := here[i]
			if !slices.ContainsFunc(out, func(o Gateway) bool { return o.Addr.Addr() == g.Addr.Addr() }) {
				out = append(out, g)
			}
		}
	}
	return out
}

// randomIndexes returns distinct random indexes below n. It returns up to twice as many as a result needs, because
// gateways may share an address.
func randomIndexes(n int) []int {
	if n <= 2*maxGatewaysPerAnswer {
		return rand.Perm(n)
	}
	out := make([]int, 0, 2*maxGatewaysPerAnswer)
	for len(out) < cap(out) {
		if i := rand.IntN(n); !slices.Contains(out, i) {
			out = append(out, i)
		}
	}
	return out
}

// regionGateways lists the gateways of one region.
type regionGateways struct {
	region      perigee.Region
	coordinates *perigee.Point // nil if the region's location is unknown
	gateways    []Gateway
	rtt         time.Duration // round-trip time to the current client
}

// clientCoordinates returns the client's coordinates, or this node's if they are unknown.
func (c *Chooser) clientCoordinates(v *perigee.View, place geo.Place) (perigee.Point, bool) {
	if place.Point != nil {
		return *place.Point, true
	}
	self := v.Observed.Nodes[c.conf.Self]
	if self == nil {
		return perigee.Point{}, false
	}
	r, ok := v.Desired.Regions.Lookup(self.Region)
	return r.Point, ok
}

// gatewayAddrForHost returns a node's address and reports whether it is an available gateway that may terminate
// TLS for host.
func gatewayAddrForHost(v *perigee.View, p *perigee.Peer, host string) (netip.AddrPort, bool) {
	if p.HTTPS == "" || !p.Routable() || v.Desired.Revoked[p.ID] {
		return netip.AddrPort{}, false
	}
	if _, ok := placement.Terminates(v.Desired, host, p.NodeClaims); !ok {
		return netip.AddrPort{}, false
	}
	return httpsAddr(p)
}

// httpsPort is the default HTTPS port.
const httpsPort = 443

// httpsAddr returns a node's HTTPS address. If the node listens on all interfaces, its mesh IP address is used.
func httpsAddr(p *perigee.Peer) (netip.AddrPort, bool) {
	addr, port := p.Addr.Addr(), uint16(httpsPort)
	if a, err := netip.ParseAddrPort(p.HTTPS); err == nil {
		if port = a.Port(); !a.Addr().IsUnspecified() {
			addr = a.Addr()
		}
	}
	addr = addr.Unmap().WithZone("")
	return netip.AddrPortFrom(addr, port), addr.IsValid()
}
