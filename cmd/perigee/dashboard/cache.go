package dashboard

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"
)

const (
	queryTimeout = 15 * time.Second
	retryDelay   = 2 * time.Second  // between attempts of a failing query or stream
	staleAfter   = 15 * time.Second // how long after its expiry a value still counts as current
	cacheIdle    = 10 * time.Minute // unused values are deleted after this time

	// A page waits this long for newer values before it uses the previous ones.
	navigationPatience = 60 * time.Millisecond
	updatePatience     = time.Second
)

// cache holds the results of queries and the open streams, by key.
type cache struct {
	mu      sync.Mutex // guards the maps and their entries
	entries map[string]*entry
	feeds   map[string]*feedHandle
}

// entry is the last result of a query.
type entry struct {
	value    any
	at       time.Time // when value was loaded; zero = never
	err      error     // the error of the last attempt
	expires  time.Time
	version  string        // the cluster's version when the last attempt began
	loading  chan struct{} // closed when the running attempt ends; nil = none is running
	lastUsed time.Time
}

// result is a query's value as a page shows it.
type result[T any] struct {
	Value T
	OK    bool  // Value is set, though it may be old
	Err   error // why Value is missing or old
}

// query describes a call to the cluster.
type query[T any] struct {
	subject string        // names the data in notices, such as "traffic"
	key     string        // distinguishes queries with the same subject
	ttl     time.Duration // a change of the cluster's version also ends the value's lifetime
	call    func(context.Context, Cluster) (T, error)
}

// start starts the query unless its cached value is current. The returned function waits for the result, and adds a notice
// to the page if the value is old. Start all queries of a page before waiting for any.
func (q query[T]) start(v *visit) func() result[T] {
	c := &v.server.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.entries[q.subject+" "+q.key]
	if e == nil {
		e = &entry{}
		if c.entries == nil {
			c.entries = map[string]*entry{}
		}
		c.entries[q.subject+" "+q.key] = e
	}
	e.lastUsed = v.Now
	if e.loading == nil && (v.Now.After(e.expires) || e.version != v.version) {
		e.loading, e.version = make(chan struct{}), v.version
		v.server.workers.Go(func() { q.refresh(v.server, e) })
	}
	loading := e.loading
	canShowPrevious := e.err != nil || v.Now.Sub(e.at) < q.ttl+staleAfter

	return func() result[T] {
		if loading != nil {
			v.wait(loading, canShowPrevious)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		r := result[T]{OK: !e.at.IsZero(), Err: e.err}
		if r.Err == nil && time.Since(e.at) > q.ttl+staleAfter {
			r.Err = errors.New("the cluster has not responded yet")
		}
		if r.OK {
			r.Value = e.value.(T)
			if r.Err != nil {
				v.Stale = append(v.Stale, staleData{q.subject, e.at, r.Err})
			}
		}
		return r
	}
}

// load is start for a page's only query, or one that the others depend on.
func (q query[T]) load(v *visit) result[T] { return q.start(v)() }

// refresh runs the query and stores its result. An error keeps the previous value.
func (q query[T]) refresh(s *Server, e *entry) {
	var value T
	cluster, err := s.connect()
	if err == nil {
		ctx, cancel := context.WithTimeout(s.ctx, queryTimeout)
		defer cancel()
		value, err = q.call(ctx, cluster)
	}
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()
	now := time.Now()
	e.err, e.expires = err, now.Add(retryDelay)
	if err == nil {
		e.value, e.at, e.expires = value, now, now.Add(q.ttl)
	}
	close(e.loading)
	e.loading = nil
}

// evict deletes unused values and stops unused streams.
func (c *cache) evict(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.entries, func(_ string, e *entry) bool { return now.Sub(e.lastUsed) > cacheIdle })
	for key, f := range c.feeds {
		if now.Sub(f.lastUsed) > feedIdleTimeout {
			f.stop()
			delete(c.feeds, key)
		}
	}
}
