package edgeproxy

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// Purges are replicated records rather than messages, so that a gateway that was offline does not miss them.

// ObeyPurges drops cached responses that were purged, or whose function was deleted or may no longer run here. Every
// request calls it before using the cache. Also call it when the View changes, so that entries are dropped even without
// traffic.
func (p *Proxy) ObeyPurges() {
	if p.responseCache != nil && p.responseCache.lastPurgedState.Load() != p.cfg.View().Desired {
		p.responseCache.applyPurges(p)
	}
}

func (c *responseCache) applyPurges(p *Proxy) {
	c.purgeMu.Lock()
	defer c.purgeMu.Unlock()
	v := p.cfg.View() // use the latest View, even if the request has an older one
	d, self, now := v.Desired, p.ownCertificateClaims(v), time.Now()
	for function := range c.store.Functions() {
		fn := d.Functions[function]
		if fn == nil || !mayKeepResponses(fn, self, d.Regions) || c.lostExemption(fn) {
			c.store.Purge(perigee.PurgeMatch{Function: function}, now)
		}
	}
	obeyed := map[perigee.Digest]bool{}
	for function, list := range d.Purges {
		missed := len(list) >= perigee.MaxPurges && !c.appliedPurges[list[0].ID]
		if missed { // purges may have left the list before we saw them
			c.store.Purge(perigee.PurgeMatch{Function: function}, now)
		}
		for _, purge := range list {
			if !missed && !c.appliedPurges[purge.ID] {
				c.store.Purge(purge.PurgeMatch, now)
			}
			obeyed[purge.ID] = true
		}
	}
	c.appliedPurges = obeyed
	c.lastPurgedState.Store(d)
}

// lostExemption reports whether an entry has left the function's pin_exempt since purges were last applied.
func (c *responseCache) lostExemption(fn *perigee.Function) bool {
	before := c.lastPurgedState.Load()
	if before == nil || before.Functions[fn.Name] == nil {
		return false
	}
	return slices.ContainsFunc(before.Functions[fn.Name].Policy().PinExempt, func(kind string) bool {
		return !slices.Contains(fn.Policy().PinExempt, kind)
	})
}
