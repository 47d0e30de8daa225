package sqlrun

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	connectionWait = 5 * time.Second
	maxIdleTime    = time.Minute
	maxIdleMemory  = 8 << 20 // a connection's memory never shrinks, so a larger one is closed
	minMemoryGrant = 2 << 20

	// MinMemory is the least Config.Memory with which a statement that runs alone can always reach its own limit.
	MinMemory = 3 * maxConnMemory
)

// Config configures a Pool.
type Config struct {
	Connections int    // limit for the node, of which one function may have a quarter; default 128
	Memory      int64  // limit for all connections, in bytes; default 512 MiB
	TempDir     string // directory for scratch files; default os.TempDir()

	// ReuseFrom is the number of a function's connections from which another of its databases takes over an idle one, which
	// costs less than opening one. 0 = never.
	ReuseFrom int

	Full func() error // returns an error while the disk is too full for scratch files; optional
	// ShareCPU returns the functions that a long statement calls to take its turn, and to give the CPU up. It is optional.
	ShareCPU func() (yield func(context.Context), pause func())
	// ChargeCPU receives the time that a call has computed before its first turn. It is optional.
	ChargeCPU func(function string, used time.Duration)
}

// Pool has a node's SQLite connections. It is safe for concurrent use.
type Pool struct {
	cfg Config

	mu         sync.Mutex // guards the fields below
	idle       []*conn    // least recently used first
	open       int
	byFunction map[string]int
	snapshots  map[string]int // by function; see run.reserveSnapshot
	memory     int64
	memoryOf   map[string]int64 // by function
	changed    chan struct{}    // closed when a connection is returned; nil if nobody waits
}

// NewPool returns an empty Pool.
func NewPool(c Config) *Pool {
	c.Connections, c.Memory = cmp.Or(c.Connections, 128), cmp.Or(c.Memory, 512<<20)
	return &Pool{cfg: c, byFunction: map[string]int{}, snapshots: map[string]int{}, memoryOf: map[string]int64{}}
}

// Stats returns the number of connections and their memory in bytes.
func (p *Pool) Stats() (connections int, memory int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.open, p.memory
}

// Expire closes the connections that have been idle for long, and those whose function is not kept.
func (p *Pool) Expire(now time.Time, keep func(function string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.evictLocked(func(c *conn) bool { return now.Sub(c.idleSince) > maxIdleTime || !keep(c.key.Function) }) {
	}
}

// take returns a connection to a database, which may not be open yet.
func (p *Pool) take(ctx context.Context, key Key, guest Guest) (*conn, *sqlapi.Error) {
	var timeout <-chan time.Time
	for {
		c, changed := p.tryTake(key)
		if c != nil {
			return c, nil
		}
		if timeout == nil {
			timeout = time.After(connectionWait)
		}
		again := false
		wait := func() {
			select {
			case <-changed:
				again = true
			case <-timeout:
			case <-ctx.Done():
			}
		}
		if guest != nil {
			guest.Await(wait)
		} else {
			wait()
		}
		if again {
			continue
		}
		return nil, sqlapi.Errorf(sqlapi.CodeBusy, sqlapi.Unavailable, "too many statements are running on the node with the database %s", key.Database)
	}
}

func (p *Pool) tryTake(key Key) (*conn, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, c := range slices.Backward(p.idle) {
		if c.key == key {
			p.idle = slices.Delete(p.idle, i, i+1)
			return c, nil
		}
	}
	if p.cfg.ReuseFrom > 0 && p.byFunction[key.Function] >= p.cfg.ReuseFrom {
		if i := slices.IndexFunc(p.idle, func(c *conn) bool { return c.key.Function == key.Function }); i >= 0 {
			c := p.idle[i]
			p.idle, c.key, c.stale = slices.Delete(p.idle, i, i+1), key, true
			return c, nil
		}
	}
	if p.byFunction[key.Function] < max(1, p.cfg.Connections/4) || p.evictLocked(func(c *conn) bool { return c.key.Function == key.Function }) {
		isFull := func() bool { return p.open >= p.cfg.Connections || p.freeForLocked(key.Function) < minMemoryGrant }
		for isFull() && p.evictLocked(anyConn) {
		}
		if !isFull() {
			c := &conn{pool: p, key: key}
			p.reserveLocked(c, minMemoryGrant)
			p.open++
			p.byFunction[key.Function]++
			return c, nil
		}
	}
	return nil, p.nextChangeLocked()
}

func (p *Pool) nextChangeLocked() <-chan struct{} {
	if p.changed == nil {
		p.changed = make(chan struct{})
	}
	return p.changed
}

func anyConn(*conn) bool { return true }

// put returns a connection that has no transaction or temporary tables.
func (p *Pool) put(c *conn) {
	if c.memory.size() > maxIdleMemory || c.fileError != nil {
		p.discard(c)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	c.idleSince, p.idle = time.Now(), append(p.idle, c)
	p.notifyLocked()
}

func (p *Pool) discard(c *conn) {
	c.close()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forgetLocked(c)
}

// evictLocked closes the least recently used idle connection that matches, and reports whether there was one.
func (p *Pool) evictLocked(matches func(*conn) bool) bool {
	i := slices.IndexFunc(p.idle, matches)
	if i < 0 {
		return false
	}
	c := p.idle[i]
	p.idle = slices.Delete(p.idle, i, i+1)
	c.close()
	p.forgetLocked(c)
	return true
}

func (p *Pool) forgetLocked(c *conn) {
	p.open--
	p.reserveLocked(c, 0)
	p.byFunction[c.key.Function]--
	if p.byFunction[c.key.Function] == 0 {
		delete(p.byFunction, c.key.Function)
		delete(p.memoryOf, c.key.Function)
	}
	p.notifyLocked()
}

func (p *Pool) notifyLocked() {
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

// raiseMemoryLimit lets a running connection grow. It gets at most half of what is free, so that later ones can still run.
func (p *Pool) raiseMemoryLimit(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.needsIdleMemoryLocked() && p.evictLocked(anyConn) {
	}
	free := p.cfg.Memory - p.memory
	grant := max(0, min(maxConnMemory-c.reserved, max(free/2, minMemoryGrant), p.freeForLocked(c.key.Function)))
	p.reserveLocked(c, c.reserved+grant)
	c.memory.setLimit(c.reserved)
}

// needsIdleMemoryLocked reports whether an idle connection should make room for a grant. Most grants are never used, so a few
// concurrent statements must not empty a small pool.
func (p *Pool) needsIdleMemoryLocked() bool {
	free := p.cfg.Memory - p.memory
	if free >= 2*maxConnMemory {
		return false
	}

	var idle int64
	for _, c := range p.idle {
		idle += c.reserved
	}
	return idle > p.cfg.Memory/4 || free < p.cfg.Memory/16
}

// freeForLocked returns the memory that a function may still take. It must leave a sixteenth of the pool to the others.
func (p *Pool) freeForLocked(function string) int64 {
	return p.cfg.Memory - max(p.memory, p.memoryOf[function]+p.cfg.Memory/16)
}

// reserveLocked sets the memory that counts for a connection.
func (p *Pool) reserveLocked(c *conn, bytes int64) {
	p.memory += bytes - c.reserved
	p.memoryOf[c.key.Function] += bytes - c.reserved
	c.reserved = bytes
}

// settleMemory takes back the part of a grant that was not used.
func (p *Pool) settleMemory(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reserveLocked(c, c.memory.size())
}
