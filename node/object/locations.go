package object

import "hash/maphash"

// locationsPerGeneration limits a function's cache to about 2 MiB.
const locationsPerGeneration = 50_000

var locationSeed = maphash.MakeSeed()

// locationCache remembers the cells of recently called objects. A wrong entry only costs a redirect, so the keys are short
// hashes. That also keeps the IDs of a jurisdiction out of it. The zero value is empty.
type locationCache struct {
	recent, older map[uint64]uint16
}

func (c *locationCache) get(o objectKey) (cell uint16, ok bool) {
	hash := maphash.Comparable(locationSeed, o)
	if cell, ok = c.recent[hash]; ok {
		return cell, true
	}
	if cell, ok = c.older[hash]; ok {
		c.put(o, cell)
	}
	return cell, ok
}

func (c *locationCache) put(o objectKey, cell uint16) {
	if c.recent == nil || len(c.recent) >= locationsPerGeneration {
		c.recent, c.older = map[uint64]uint16{}, c.recent
	}
	c.recent[maphash.Comparable(locationSeed, o)] = cell
}

func (c *locationCache) remove(o objectKey) {
	hash := maphash.Comparable(locationSeed, o)
	delete(c.recent, hash)
	delete(c.older, hash)
}
