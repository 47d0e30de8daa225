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
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/ingress"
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

	arrivals    arrivalSample
	lastRequest atomic.Pointer[time.Time]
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

// Addrs returns up to three IPv4 and then up to three IPv6 gateway addresses for a host and client, best first. The two
// versions are chosen independently, so that a client with only one of them gets an answer. The addresses are from the
// nearest region and from regions within 10 ms or 25% of its round-trip time. Gateways within a region are shuffled to
// spread the load. A client with an unknown location is assumed to be near this node.
//
// Addresses that other nodes cannot reach are omitted, as are gateways that are about to stop or too old for the host,
// unless that leaves none of that version. The result is empty if no permitted gateway is available.
func (c *Chooser) Addrs(v *perigee.View, host string, client netip.Addr) []netip.Addr {
	var out []netip.Addr
	place, measured := c.conf.Locate(client), c.conf.Measured(client)
	serving := c.cachedGateways(v, host)
	for _, family := range []familyGateways{serving.ipv4, serving.ipv6} {
		list := c.regionsByRTT(v, family.regions, place, measured)
		if i := regionToExplore(list, measured); i >= 0 && rand.IntN(exploreOneIn) == 0 {
			list = list[i : i+1]
		}
		for _, g := range pickNearest(list, nil) {
			out = append(out, g.Addr.Addr())
		}
	}
	return out
}

// regionsByRTT returns a copy of serving with the round-trip times to a client, the nearest region first.
func (c *Chooser) regionsByRTT(v *perigee.View, serving []regionGateways, place geo.Place, measured map[perigee.Region]time.Duration) []regionGateways {
	list := make([]regionGateways, len(serving))
	at, known := c.clientCoordinates(v, place)
	for i, a := range serving {
		a.rtt = math.MaxInt64
		if known && a.coordinates != nil {
			a.rtt = at.EstimateRTT(*a.coordinates)
		}
		a.estimate = a.rtt
		list[i] = a
	}
	applyMeasuredRTTs(list, measured)
	slices.SortFunc(list, func(a, b regionGateways) int {
		return cmp.Or(cmp.Compare(a.rtt, b.rtt), cmp.Compare(a.region, b.region))
	})
	return list
}

// maxCachedHosts limits the number of hosts cached for one View.
const maxCachedHosts = 10_000

// hostGatewayCache caches the gateways of each host for one View, because scanning all nodes would dominate the
// cost of a DNS query.
type hostGatewayCache struct {
	view    *perigee.View
	failing map[netip.AddrPort][]string

	mu     sync.Mutex // guards byHost
	byHost map[string]hostGateways
}

// hostGateways lists the gateways that may serve a host.
type hostGateways struct{ ipv4, ipv6 familyGateways }

// familyGateways lists a host's gateways that have an address of one IP version.
type familyGateways struct {
	regions    []regionGateways
	lastResort bool // all are leaving or fail their checks, and a doubtful answer is better than none
}

// cachedGateways returns the gateways that may serve a host. The result must not be changed.
func (c *Chooser) cachedGateways(v *perigee.View, host string) hostGateways {
	t := c.cache.Load()
	if t == nil || t.view != v {
		t = &hostGatewayCache{view: v, failing: ingress.Failing(v), byHost: map[string]hostGateways{}}
		c.cache.Store(t)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	found, ok := t.byHost[host]
	if !ok {
		found = hostGateways{t.findGateways(host, netip.Addr.Is4), t.findGateways(host, netip.Addr.Is6)}
		if len(t.byHost) < maxCachedHosts {
			t.byHost[host] = found
		}
	}
	return found
}

func (t *hostGatewayCache) findGateways(host string, inFamily func(netip.Addr) bool) familyGateways {
	level := feature.NeededAt(t.view.Desired, host)
	var working, leaving, failing []Gateway
	for _, p := range t.view.Observed.Nodes {
		for _, addr := range ingress.GatewayAddrs(p) {
			switch {
			case !inFamily(addr.Addr()) || !mayServe(t.view, p, host):
			case t.failing[addr] != nil, feature.IsBelow(p, level):
				failing = append(failing, Gateway{p.ID, p.Region, addr})
			case p.Gateway.Leaving:
				leaving = append(leaving, Gateway{p.ID, p.Region, addr})
			default:
				working = append(working, Gateway{p.ID, p.Region, addr})
			}
		}
	}
	if len(working) == 0 && len(leaving) > 0 {
		return familyGateways{groupByRegion(t.view, leaving), true}
	}
	if len(working) == 0 {
		return familyGateways{groupByRegion(t.view, failing), true}
	}
	return familyGateways{regions: groupByRegion(t.view, working)}
}

func groupByRegion(v *perigee.View, gateways []Gateway) (list []regionGateways) {
	index := map[perigee.Region]int{}
	for _, g := range gateways {
		i, ok := index[g.Region]
		if !ok {
			i = len(list)
			a := regionGateways{region: g.Region}
			if r, ok := v.Desired.Regions.Lookup(g.Region); ok {
				a.coordinates = &r.Point
			}
			index[g.Region], list = i, append(list, a)
		}
		list[i].gateways = append(list[i].gateways, g)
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
	estimate    time.Duration // rtt according to the client's location alone
	lowerBound  time.Duration // least rtt that the measurements of other regions allow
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

// mayServe reports whether a node is available and may terminate TLS for host.
func mayServe(v *perigee.View, p *perigee.Peer, host string) bool {
	if !p.Routable() || v.Desired.Revoked[p.ID] {
		return false
	}
	if _, ok := placement.Terminates(v.Desired, host, p.NodeClaims); !ok {
		return false
	}
	return true
}
