package gateways

import (
	"net/netip"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/ingress"
)

const (
	// resolverCacheTime includes the time that name servers need to learn of a change.
	resolverCacheTime = ingress.AddressTTL + 5*time.Second
	// browserCacheTime covers Chromium, which keeps an address for a minute whatever its TTL.
	browserCacheTime = 62 * time.Second
)

// noteRequest records the second of the latest request. Most requests only read it.
func (c *Chooser) noteRequest(now time.Time) {
	if last := c.lastRequest.Load(); last == nil || now.Sub(*last) >= time.Second {
		c.lastRequest.Store(new(now))
	}
}

// ExpectsClients reports whether this node, which left the DNS answers at leftAt, should keep serving: some client may
// know only its address, and will learn a better one.
func (c *Chooser) ExpectsClients(v *perigee.View, leftAt, now time.Time) bool {
	self := v.Observed.Nodes[c.conf.Self]
	if self == nil || !ingress.HasNameServer(v) {
		return false
	}

	// A browser looks an address up in order to send a request, so its cache entry is no newer than the last request.
	last := c.lastRequest.Load()
	inBrowsers := last != nil && now.Sub(*last) < browserCacheTime
	inResolvers := now.Sub(leftAt) < resolverCacheTime
	if !inBrowsers && !inResolvers {
		return false
	}

	// Ask what the node served before it began to drain.
	before := *self
	before.Draining = false
	for host := range v.Desired.Hosts() {
		if mayServe(v, &before, host) && c.isReplacedFromAfar(v, self, host, now) {
			return true
		}
	}
	return false
}

// isReplacedFromAfar reports whether another gateway serves a host, but cached answers may name only self.
func (c *Chooser) isReplacedFromAfar(v *perigee.View, self *perigee.Peer, host string, now time.Time) bool {
	serving := c.cachedGateways(v, host)
	others := slices.Concat(serving.ipv4.workingExcept(self.ID), serving.ipv6.workingExcept(self.ID))
	if len(others) == 0 {
		return false
	}

	// Only the gateways of one region are always named together, because measurements can separate near regions.
	// During a rolling restart, a neighbour has not been back long enough to be in every cached answer.
	namedAlone := func(addr netip.AddrPort) bool {
		return !slices.ContainsFunc(others, func(g Gateway) bool {
			uptime := now.Sub(time.UnixMilli(int64(v.Observed.Nodes[g.ID].Incarnation)))
			return g.Region == self.Region && g.Addr.Addr().Is4() == addr.Addr().Is4() && uptime > resolverCacheTime+browserCacheTime
		})
	}
	return slices.ContainsFunc(ingress.GatewayAddrs(self), namedAlone)
}

// workingExcept returns the gateways that pass their checks and are staying, without one node's.
func (f familyGateways) workingExcept(id perigee.NodeID) (out []Gateway) {
	if f.lastResort {
		return nil
	}
	for _, region := range f.regions {
		out = append(out, region.gateways...)
	}
	return slices.DeleteFunc(out, func(g Gateway) bool { return g.ID == id })
}
