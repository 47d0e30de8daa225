// Package guestcache is the storage behind the Cache API of JavaScript programs: one in-memory LRU cache per node.
// Entries are opaque here; the guest applies the HTTP caching rules. They never leave the node, so they obey the
// function's residency. The package starts no goroutine.
//
// The protocol is GET, PUT or DELETE of /?key=KEY. PUT also takes ttl=SECONDS. A miss is a 404.
package guestcache

import (
	"bytes"
	"errors"
	"io"
	"math"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/perigee-edge/perigee/internal/sys/buffers"
)

const (
	capacityBytes      = 64 << 20 // bytes, for all functions of a node
	maxEntryBytes      = 8 << 20  // bytes; larger entries are not stored
	entryOverheadBytes = 256      // bytes of bookkeeping that are counted for each entry
)

// Cache is a node's LRU cache of entries stored by functions. It is safe for concurrent use. The zero Cache is empty.
type Cache struct {
	mu        sync.Mutex
	entries   simplelru.LRUCache[cacheKey, cacheEntry]
	usedBytes int
	counts    map[string]int // the number of entries of each owner that has any
}

type cacheKey struct{ owner, name string }

type cacheEntry struct {
	value   []byte
	expires time.Time
}

func entrySize(k cacheKey, e cacheEntry) int { return len(k.name) + len(e.value) + entryOverheadBytes }

// Handler serves the entries of one owner. Owners cannot see each other's entries.
func (c *Cache) Handler(owner string) http.Handler {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries, _ = simplelru.NewLRU(math.MaxInt, c.forgetLocked) // NewLRU fails only for a size below one
		c.counts = map[string]int{}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		k := cacheKey{owner, r.URL.Query().Get("key")}
		if r.Method == http.MethodPut {
			w.WriteHeader(c.put(k, r))
			return
		}
		if value, ok := c.get(k, r.Method == http.MethodDelete); !ok {
			w.WriteHeader(http.StatusNotFound)
		} else if r.Method == http.MethodGet {
			_, _ = w.Write(value) // the guest may have stopped reading
		}
	})
}

// IsEmpty reports whether an owner has no entries. An expired entry counts until it is looked up or evicted.
func (c *Cache) IsEmpty(owner string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.counts[owner] == 0
}

func (c *Cache) forgetLocked(k cacheKey, e cacheEntry) {
	c.usedBytes -= entrySize(k, e)
	c.counts[k.owner]--
	if c.counts[k.owner] == 0 {
		delete(c.counts, k.owner)
	}
}

func (c *Cache) get(k cacheKey, remove bool) ([]byte, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.entries.Get(k)
	fresh := ok && time.Now().Before(e.expires)
	if remove || !fresh {
		c.entries.Remove(k)
	}
	return e.value, fresh
}

func (c *Cache) put(k cacheKey, r *http.Request) (status int) {
	ttl, err := strconv.ParseUint(r.URL.Query().Get("ttl"), 10, 32)
	if err != nil {
		return http.StatusBadRequest
	}
	value, err := buffers.ReadAll(r.Context(), io.LimitReader(r.Body, maxEntryBytes+1), 2) // as read, and as stored
	if errors.Is(err, buffers.ErrExhausted) {
		return http.StatusServiceUnavailable
	}
	if err != nil {
		return http.StatusBadRequest
	}
	e := cacheEntry{bytes.Clone(value), time.Now().Add(time.Duration(ttl) * time.Second)} // clone, so that the buffer's spare capacity is not kept
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries.Remove(k)
	if len(value) > maxEntryBytes {
		return http.StatusRequestEntityTooLarge
	}
	c.entries.Add(k, e)
	c.counts[k.owner]++
	for c.usedBytes += entrySize(k, e); c.usedBytes > capacityBytes; {
		c.entries.RemoveOldest()
	}
	return http.StatusNoContent
}
