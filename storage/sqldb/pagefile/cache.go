package pagefile

import (
	"sync"
	"time"
)

const (
	maxCachedPages = 16 << 10 // 64 MiB for all databases of a node
	cacheLifetime  = 5 * time.Minute
)

// target is a database in its owner's group.
type target struct{ function, name string }

// position is a committed version of a database. See pagedb.Delta.
type position struct{ history, version uint64 }

// pageCache holds committed pages of databases whose primary is elsewhere. Each transaction's first reply says which of them
// have changed, so it never serves an outdated page. A nil pageCache has no position, and must not be asked for pages.
type pageCache struct {
	mu        sync.Mutex // guards the fields below
	databases map[target]*cachedDatabase
	pages     int
}

type cachedDatabase struct {
	position // the latest that a transaction has begun at
	pages    map[uint32]cachedPage
	usedAt   time.Time
}

// cachedPage is valid from a version up to that of its database.
type cachedPage struct {
	since uint64
	data  []byte
}

func (c *pageCache) positionOf(t target) position {
	if c == nil {
		return position{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := c.databases[t]; d != nil {
		return d.position
	}
	return position{}
}

// advance applies the reply to an opBegin that named the position from.
func (c *pageCache) advance(t target, from position, r *reply) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.databases[t]
	if d == nil {
		d = (&cachedDatabase{pages: map[uint32]cachedPage{}})
		if c.databases == nil {
			c.databases = map[target]*cachedDatabase{}
		}
		c.databases[t] = d
	}
	d.usedAt = time.Now()
	if d.history == r.History && d.version >= r.Version {
		return
	}
	c.pages -= len(d.pages)
	if r.Reset || d.history != r.History || d.version < from.version {
		clear(d.pages)
	}
	for _, number := range r.Changed {
		delete(d.pages, number)
	}
	d.position, c.pages = position{r.History, r.Version}, c.pages+len(d.pages)
}

// get returns a page as of a position, or nil. The caller must not change it.
func (c *pageCache) get(t target, at position, number uint32) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()

	d := c.databases[t]
	if d == nil || d.history != at.history {
		return nil
	}
	if page := d.pages[number]; page.since <= at.version && at.version <= d.version {
		return page.data
	}
	return nil
}

// put keeps a page that was read at a position, unless the cache has moved on.
func (c *pageCache) put(t target, at position, number uint32, data []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.databases[t]
	if d == nil || d.position != at || d.pages[number].data != nil {
		return
	}
	if c.pages >= maxCachedPages {
		c.evict()
	}
	d.pages[number], c.pages = cachedPage{at.version, data}, c.pages+1
}

// evict drops some arbitrary pages of the largest database, so that one scan does not displace the others.
func (c *pageCache) evict() {
	largest := &cachedDatabase{}
	for _, d := range c.databases {
		if len(d.pages) > len(largest.pages) {
			largest = d
		}
	}
	for number := range largest.pages {
		delete(largest.pages, number)
		c.pages--
		if c.pages <= maxCachedPages-maxReadPages {
			return
		}
	}
}

func (c *pageCache) expire(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for t, d := range c.databases {
		if now.Sub(d.usedAt) > cacheLifetime {
			c.pages -= len(d.pages)
			delete(c.databases, t)
		}
	}
}
