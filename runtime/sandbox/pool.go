package sandbox

import (
	"slices"
	"sync"
	"time"
)

// idleTimeout is how long an unused instance stays in the pool.
const idleTimeout = 10 * time.Second

// lastInstanceIdleTimeout replaces idleTimeout for the last instance of a module. A new instance
// costs several times as much as a short request, and on a node with many functions, most are called less often than
// every ten seconds. A shared instance also holds connections, which take several round trips to open again. The
// instance still gives way when memory or mappings are needed.
const lastInstanceIdleTimeout = 5 * time.Minute

// instancePool holds a module's reusable instances. It grows to the peak concurrency and shrinks as instances stay idle.
type instancePool struct {
	mu        sync.Mutex
	instances []*Instance // most recently used last
	timer     *time.Timer
	closed    bool
	keepsLast bool // see lastInstanceIdleTimeout
}

// get returns an instance, or nil.
func (p *instancePool) get() *Instance {
	p.mu.Lock()
	defer p.mu.Unlock()
	for n := len(p.instances); n > 0; n-- {
		s := p.instances[n-1]
		p.instances[n-1] = nil
		p.instances = p.instances[:n-1]
		if s.leases.Err() == nil {
			return s
		}
		s.destroy() // it may have outdated data in its memory, and could never write again
	}
	return nil
}

// put adds a reusable instance to the pool.
func (p *instancePool) put(s *Instance) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		s.destroy()
		return
	}
	s.idleSince = time.Now()
	p.instances = append(p.instances, s)
	if p.timer == nil {
		p.timer = time.AfterFunc(idleTimeout, p.evictExpired)
	}
}

// evictExpired discards instances that have been unused for idleTimeout.
func (p *instancePool) evictExpired() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = nil
	if n := len(p.instances); p.keepsLast && n > 0 && time.Since(p.instances[n-1].idleSince) < lastInstanceIdleTimeout {
		last := p.instances[n-1]
		p.instances = p.instances[:n-1]
		p.evictIdleBefore(time.Now().Add(-idleTimeout))
		p.instances = append(p.instances, last)
	} else {
		p.evictIdleBefore(time.Now().Add(-idleTimeout))
	}
	if len(p.instances) > 0 {
		p.timer = time.AfterFunc(idleTimeout, p.evictExpired)
	}
}

// evictIdleBefore discards instances that became idle at or before t.
func (p *instancePool) evictIdleBefore(t time.Time) {
	p.instances = slices.DeleteFunc(p.instances, func(s *Instance) bool {
		old := !s.idleSince.After(t)
		if old {
			s.destroy()
		}
		return old
	})
}

// reservedBytes returns the bytes reserved by pooled instances.
func (p *instancePool) reservedBytes() (n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, i := range p.instances {
		n += i.memory.reservedBytes
	}
	return n
}

// lastUsed returns when the newest instance entered the pool.
func (p *instancePool) lastUsed() (t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.instances); n > 0 {
		t = p.instances[n-1].idleSince
	}
	return t
}

// evictAll discards all pooled instances to free their memory.
func (p *instancePool) evictAll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.evictIdleBefore(time.Now())
}

// close discards all instances, including those that are returned later.
func (p *instancePool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	if p.timer != nil {
		p.timer.Stop()
		p.timer = nil
	}
	p.evictIdleBefore(time.Now())
}
