package sandbox

import (
	"slices"
	"sync"
	"time"
)

// idleTime is how long an unused instance stays in the pool.
const idleTime = 10 * time.Second

// pool holds a module's reusable instances. It grows to the peak concurrency and shrinks as instances stay idle.
type pool struct {
	mu        sync.Mutex
	instances []*Instance // most recently used last
	timer     *time.Timer
	closed    bool
}

// get returns an instance, or nil.
func (p *pool) get() *Instance {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := len(p.instances)
	if n == 0 {
		return nil
	}
	s := p.instances[n-1]
	p.instances[n-1] = nil
	p.instances = p.instances[:n-1]
	return s
}

// put adds a reusable instance to the pool.
func (p *pool) put(s *Instance) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		s.drop()
		return
	}
	s.idle = time.Now()
	p.instances = append(p.instances, s)
	if p.timer == nil {
		p.timer = time.AfterFunc(idleTime, p.shrink)
	}
}

// shrink discards instances that have been unused for idleTime.
func (p *pool) shrink() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = nil
	p.dropUntil(time.Now().Add(-idleTime))
	if len(p.instances) > 0 {
		p.timer = time.AfterFunc(idleTime, p.shrink)
	}
}

// dropUntil discards instances that became idle at or before t.
func (p *pool) dropUntil(t time.Time) {
	p.instances = slices.DeleteFunc(p.instances, func(s *Instance) bool {
		old := !s.idle.After(t)
		if old {
			s.drop()
		}
		return old
	})
}

// size returns the bytes reserved by pooled instances.
func (p *pool) size() (n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, i := range p.instances {
		n += i.memory.taken
	}
	return n
}

// used returns when the newest instance entered the pool.
func (p *pool) used() (t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.instances); n > 0 {
		t = p.instances[n-1].idle
	}
	return t
}

// empty drops all instances: their memory is needed elsewhere.
func (p *pool) empty() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropUntil(time.Now())
}

// close discards all instances, including those that are returned later.
func (p *pool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	if p.timer != nil {
		p.timer.Stop()
		p.timer = nil
	}
	p.dropUntil(time.Now())
}
