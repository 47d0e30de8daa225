package group

import (
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/ingress"
)

// staleAddressTime is how long the clients of a region may use another region's address after their own gateway is back.
// A browser can take that address from a resolver just before it expires there.
const staleAddressTime = ingress.ResolverCacheTime + ingress.BrowserCacheTime

// returningRegions tracks the regions that GeoDNS has only just begun to name. A WebSocket that reconnects from there
// goes through another region's gateway, and keeps that detour for as long as it is open. The zero value is ready to use.
type returningRegions struct {
	mu sync.Mutex
	// staleUntil has the regions with a working gateway. The time is zero once all clients know it. The map is nil until
	// the first update.
	staleUntil map[perigee.Region]time.Time
}

// update reports whether a region has finished its return. Those in the first View count as finished.
func (r *returningRegions) update(v *perigee.View, now time.Time) (finished bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	next := map[perigee.Region]time.Time{}
	for _, p := range v.Observed.Nodes {
		if !isWorkingGateway(p) {
			continue
		}
		until, known := r.staleUntil[p.Region]
		switch {
		case !known && r.staleUntil != nil:
			until = now.Add(staleAddressTime)
		case !until.IsZero() && now.After(until):
			until, finished = time.Time{}, true
		}
		next[p.Region] = until
	}
	r.staleUntil = next
	return finished
}

// includes reports whether a region is returning. The View may be newer than that of the last update.
func (r *returningRegions) includes(v *perigee.View, region perigee.Region) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	until, known := r.staleUntil[region]
	if (known && until.IsZero()) || !ingress.HasNameServer(v) {
		return false
	}
	for _, p := range v.Observed.Nodes {
		if p.Region == region && isWorkingGateway(p) {
			return true
		}
	}
	return false
}

func isWorkingGateway(p *perigee.Peer) bool {
	return p.State == perigee.NodeAlive && !p.Draining && len(ingress.GatewayAddrs(p)) > 0
}
