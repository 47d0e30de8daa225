package group

import (
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// staleAddressTime is how long the clients of a region may use another region's address after their own gateway is back.
// A browser can take that address from a resolver just before it expires there.
const staleAddressTime = ingress.ResolverCacheTime + ingress.BrowserCacheTime

// gossipJoinTime is how long a node that has started may take to learn of the gateways that were in DNS all along.
const gossipJoinTime = 10 * time.Second

// returningRegions tracks the regions whose gateway is back in DNS, but not yet in all caches. A WebSocket that reconnects
// from there may use another region's gateway, and keeps that detour while it is open. The zero value is ready to use.
type returningRegions struct {
	mu          sync.Mutex
	firstUpdate time.Time
	// staleUntil says for each region in DNS when the last outdated cache entry expires, and is zero once it has.
	staleUntil map[perigee.Region]time.Time
}

// update reports whether the caches of a region have just expired.
func (r *returningRegions) update(v *perigee.View, now time.Time) (expired bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.firstUpdate.IsZero() {
		r.firstUpdate = now
	}
	hasJoined := now.Sub(r.firstUpdate) > gossipJoinTime

	next := map[perigee.Region]time.Time{}
	for region := range ingress.RegionsInDNS(v) {
		until, known := r.staleUntil[region]
		switch {
		case !known && hasJoined:
			until = now.Add(staleAddressTime)
		case !until.IsZero() && now.After(until):
			until, expired = time.Time{}, true
		}
		next[region] = until
	}
	r.staleUntil = next
	return expired
}

// includes reports whether a region is returning. The View may be newer than that of the last update.
func (r *returningRegions) includes(v *perigee.View, region perigee.Region) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	until, known := r.staleUntil[region]
	upToDate := known && until.IsZero()
	return !upToDate && ingress.RegionsInDNS(v)[region]
}
