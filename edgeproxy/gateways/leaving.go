package gateways

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// noteRequest records the second of the latest request. Most requests only read it.
func (c *Chooser) noteRequest(now time.Time) {
	if last := c.lastRequest.Load(); last == nil || now.Sub(*last) >= time.Second {
		c.lastRequest.Store(new(now))
	}
}

// ExpectsClients reports whether this node, which left the DNS answers at leftAt, should keep serving: some client may
// still know its address, and will learn a better one. A second address in the same answer is not enough. Closing a
// listener resets the handshakes in progress, and a client that has already connected tries no other address.
func (c *Chooser) ExpectsClients(v *perigee.View, leftAt, now time.Time) bool {
	self := v.Observed.Nodes[c.conf.Self]
	if self == nil || len(ingress.GatewayAddrs(self)) == 0 || !ingress.HasNameServer(v) {
		return false
	}

	// A browser looks an address up in order to send a request, so its cache entry is no newer than the last request.
	last := c.lastRequest.Load()
	inBrowsers := last != nil && now.Sub(*last) < ingress.BrowserCacheTime
	inResolvers := now.Sub(leftAt) < ingress.ResolverCacheTime
	if !inBrowsers && !inResolvers {
		return false
	}

	// Ask what the node served before it began to drain.
	before := *self
	before.Draining = false
	for host := range v.Desired.Hosts() {
		if mayServe(v, &before, host) && c.hasOtherGateway(v, host) {
			return true
		}
	}
	return false
}

// hasOtherGateway reports whether another gateway serves a host.
func (c *Chooser) hasOtherGateway(v *perigee.View, host string) bool {
	serving := c.cachedGateways(v, host)
	return len(serving.ipv4.workingExcept(c.conf.Self)) > 0 || len(serving.ipv6.workingExcept(c.conf.Self)) > 0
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
