package geo

import (
	"hash/maphash"
	"net/netip"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
)

// cacheSlots is the number of addresses in the lookup cache.
const cacheSlots = 4096

// cache is a direct-mapped cache of lookups, in which a collision replaces the older entry. It is safe for concurrent
// use.
type cache struct {
	seed  maphash.Seed
	slots [cacheSlots]atomic.Pointer[cacheEntry]
}

type cacheEntry struct {
	addr        netip.Addr
	place       Place
	reloadCount uint64 // value of Locator.generation at the time of the lookup

	regions *perigee.Regions // the catalog used to compute region; nil if not computed
	region  perigee.Region
}

func (c *cache) slot(addr netip.Addr) *atomic.Pointer[cacheEntry] {
	return &c.slots[maphash.Comparable(c.seed, addr)%cacheSlots]
}
