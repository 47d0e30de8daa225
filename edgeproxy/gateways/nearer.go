package gateways

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
)

// Offer is a gateway that is much nearer to a client than this node.
type Offer struct {
	Gateway
	Here, There time.Duration // measured or estimated RTT from the client to this node and to the gateway
}

// Errors that explain why Nearer found no gateway.
var (
	ErrNear   = errors.New("no available gateway for this host is much nearer")
	ErrPlace  = errors.New("the client's location is too imprecise: a city database (geo_databases) or latency measurements of its network are needed")
	ErrUnsure = errors.New("another gateway seems much nearer, but the client's location is too imprecise to be sure")
)

const (
	minRTTSavingToRedirect  = 50 * time.Millisecond // a smaller gain is not worth the three round trips of a new connection
	defaultAccuracyRadiusKm = 100                   // default accuracy radius of a city database, in kilometers
)

// Nearer returns a better gateway for a client that reached this node. It chooses like Addrs, filtered by usable if
// that is not nil. The gateway must halve the round-trip time and save at least 50 ms, even allowing for the
// uncertainty of the client's location. A country-level location is not precise enough. It prefers an address of the client's IP
// version, and never offers one that fails its checks.
func (c *Chooser) Nearer(v *perigee.View, host string, client netip.Addr, usable func(Gateway) bool) (Offer, error) {
	serving := c.cachedGateways(v, host)
	own, other := serving.ipv4, serving.ipv6
	if client.Unmap().Is6() {
		own, other = other, own
	}
	o, err := c.nearerAmong(v, own, client, usable)
	if err != nil && len(other.regions) > 0 {
		return c.nearerAmong(v, other, client, usable)
	}
	return o, err
}

func (c *Chooser) nearerAmong(v *perigee.View, family familyGateways, client netip.Addr, usable func(Gateway) bool) (Offer, error) {
	self := v.Observed.Nodes[c.conf.Self]
	if self == nil || !client.IsValid() {
		return Offer{}, ErrPlace
	}
	place, measured := c.conf.Locate(client), c.conf.Measured(client)
	list := c.regionsByRTT(v, family.regions, place, measured)
	indexOf := func(r perigee.Region) int {
		return slices.IndexFunc(list, func(a regionGateways) bool { return a.region == r })
	}
	here := indexOf(self.Region)
	if here < 0 || family.lastResort {
		return Offer{}, ErrNear
	}
	chosen := pickNearest(list, usable)
	if len(chosen) == 0 {
		return Offer{}, ErrNear
	}
	o := Offer{chosen[0], list[here].rtt, list[indexOf(chosen[0].Region)].rtt}
	if o.Here-o.There < minRTTSavingToRedirect || o.There > o.Here/2 {
		if _, known := rttUncertainty(place, measured, self.Region); !known {
			return Offer{}, ErrPlace
		}
		return Offer{}, ErrNear
	}
	uncertainty := time.Duration(0)
	for _, r := range []perigee.Region{self.Region, o.Region} {
		d, known := rttUncertainty(place, measured, r)
		if !known {
			return Offer{}, ErrPlace
		}
		uncertainty += d
	}
	if o.Here-o.There-uncertainty < minRTTSavingToRedirect {
		return Offer{}, ErrUnsure
	}
	return o, nil
}

// rttUncertainty returns the possible error in the round-trip time between a client and a region.
func rttUncertainty(place geo.Place, measured map[perigee.Region]time.Duration, r perigee.Region) (margin time.Duration, known bool) {
	if _, ok := measured[r]; ok {
		return 0, true
	}
	if place.Point == nil || place.Source != geo.SourceDatabase {
		return 0, false
	}
	return perigee.FibreRTT(cmp.Or(place.RadiusKm, defaultAccuracyRadiusKm)), true
}
