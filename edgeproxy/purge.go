package edgeproxy

import (
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/cache"
	"github.com/perigee-edge/perigee/placement"
)

// The purges of users are replicated records rather than messages, so that a gateway that was offline does not miss them.

// Purge drops the matching responses from this gateway's cache.
func (p *Proxy) Purge(m perigee.PurgeMatch) {
	if p.responseCache != nil {
		p.responseCache.store.Purge(m, time.Now())
	}
}

// MayCache reports whether a node's gateway may have cached responses of any revision of a function.
func MayCache(fn *perigee.Function, node perigee.NodeClaims, regions *perigee.Regions) bool {
	caches := func(rev *perigee.Revision) bool { return rev.Manifest.Cache.Enabled }
	candidateCaches := fn.Split != nil && caches(fn.Split.Candidate)
	_, allowed := placement.Allowed(rulesForResponses(fn.Policy(), perigee.ExemptCache), node, regions)
	return allowed && (caches(fn.Live) || candidateCaches || slices.ContainsFunc(fn.Kept, caches))
}

// ObeyPurges drops cached responses that were purged, whose function or domain was removed, or whose function may no longer
// run here. Every request calls it before using the cache. Also call it when the View changes, so that entries are dropped
// even without traffic.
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
		if fn == nil || c.lostPermission(fn, self, d.Regions) {
			c.store.Purge(perigee.PurgeMatch{Function: function}, now)
		}
	}
	if before := c.lastPurgedState.Load(); before != nil && before.Domains != d.Domains {
		c.store.DropKeys(func(k cache.Key) bool { return k.Claim != 0 && k.Claim != domainClaim(d, k.Host) })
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

// domainClaim returns the value of cache.Key.Claim for a host.
func domainClaim(d *perigee.Desired, host string) uint64 {
	if domain := d.ServedDomain(host); domain != nil {
		return domain.Claimed
	}
	return 0
}

// lostPermission reports whether the node may have something of a function that it must no longer keep. A node that may run
// the function keeps copies of its files even if it caches no responses (compressonce.go).
func (c *responseCache) lostPermission(fn *perigee.Function, node perigee.NodeClaims, regions *perigee.Regions) bool {
	before := fn
	if d := c.lastPurgedState.Load(); d != nil && d.Functions[fn.Name] != nil {
		before = d.Functions[fn.Name]
	}
	_, mayRun := placement.Allowed(fn.Policy(), node, regions)
	_, couldRun := placement.Allowed(before.Policy(), node, regions)
	if couldRun && !mayRun {
		return true
	}
	if !mayKeepResponses(fn, node, regions) && (!mayRun || mayKeepResponses(before, node, regions)) {
		return true
	}
	return slices.ContainsFunc(before.Policy().PinExempt, func(kind string) bool {
		return !slices.Contains(fn.Policy().PinExempt, kind)
	})
}
