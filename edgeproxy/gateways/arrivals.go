package gateways

import (
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	arrivalSlots   = 251         // a prime, so that neighbouring networks get different slots
	arrivalRefresh = time.Minute // a slot is written at most this often, so that most requests only read it
	arrivalMaxAge  = time.Hour
)

// arrivalSample holds recent client networks. Each network has one slot, so a single busy client counts once.
type arrivalSample [arrivalSlots]atomic.Pointer[arrival]

type arrival struct {
	network netip.Addr
	host    string
	entry   perigee.Region
	at      time.Time
}

// NoteArrival samples a client's request for Arrivals and ExpectsClients. entry is the region of the gateway
// to which the client connected.
func (c *Chooser) NoteArrival(host string, client netip.Addr, entry perigee.Region, now time.Time) {
	c.noteRequest(now)

	network, ok := ClientNetwork(client)
	if !ok {
		return
	}
	hash := uint64(0)
	for _, b := range network.Addr().As16() {
		hash = hash*131 + uint64(b)
	}
	slot := &c.arrivals[hash%arrivalSlots]
	if old := slot.Load(); old == nil || now.Sub(old.at) >= arrivalRefresh {
		slot.Store(&arrival{network.Addr(), strings.Clone(host), entry, now})
	}
}

// Arrivals describes a sample of the client networks that a node has served in the last hour.
type Arrivals struct {
	Networks int           // those with a known location
	Distant  int           // those for which Addrs would halve the round-trip time, and save at least 50 ms
	Extra    time.Duration // the mean of that saving
}

// Arrivals compares where clients entered with where the DNS server would send them. Unlike Nearer, it accepts a country as
// a location, as that server does. It ignores IP versions, because most clients have both.
func (c *Chooser) Arrivals(v *perigee.View, now time.Time) (out Arrivals) {
	for i := range c.arrivals {
		a := c.arrivals[i].Load()
		if a == nil || now.Sub(a.at) > arrivalMaxAge {
			continue
		}
		place := c.conf.Locate(a.network)
		entry, known := v.Desired.Regions.Lookup(a.entry)
		if place.Point == nil || !known {
			continue
		}
		serving := c.cachedGateways(v, a.host)
		used, best := place.Point.EstimateRTT(entry.Point), time.Duration(math.MaxInt64)
		for _, r := range c.regionsByRTT(v, slices.Concat(serving.ipv4.regions, serving.ipv6.regions), place, c.conf.Measured(a.network)) {
			best = min(best, r.rtt)
			if r.region == a.entry { // the entry is not in the list if the host's residency excludes it
				used = r.rtt
			}
		}
		out.Networks++
		if best <= used/2 && used-best >= minRTTSavingToRedirect {
			out.Distant++
			out.Extra += used - best
		}
	}
	out.Extra /= time.Duration(max(1, out.Distant))
	return out
}
