package geo

import (
	"hash/maphash"
	"net/netip"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
)

// slots is the number of addresses in the lookup cache.
const slots = 4096

// cache is a direct-mapped cache of lookups, in which a collision replaces the older entry. It is safe for concurrent
// use.
type cache struct {
	seed  maphash.Seed
	slots [slots]atomic.Pointer[cacheEntry]
}

type cacheEntry struct {
	addr  netip.Addr
	place Place
	since uint64 // see Locator.changes

	regions *perigee.Regions // the catalog used to compute region; nil if not computed
	region  perigee.Region
}

func (c *cache) slot(addr netip.Addr) *atomic.Pointer[cacheEntry] {
	return &c.slots[maphash.Comparable(c.seed, addr)%slots]
}
