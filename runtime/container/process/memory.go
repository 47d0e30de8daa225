package process

import (
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/container/sandbox"
)

// minIdleToEvict keeps two busy functions that do not fit together from stopping each other for every request.
const minIdleToEvict = 2 * time.Second

func (p *pool) memory() perigee.Bytes { return p.manifest.ProcessMemory() }

// startMemory returns the reservation of a new instance.
func (p *pool) startMemory() perigee.Bytes {
	if p.manifest.RunsOnV8() {
		return v8StartMemory
	}
	return p.memory()
}

// memoryGroup returns nil for a container, which the growth of others must never kill.
func (p *pool) memoryGroup() *sandbox.Group {
	if p.manifest.RunsOnV8() {
		return p.executor.v8Group
	}
	return nil
}

func (p *pool) outOfMemory() *runtime.GuestError {
	detail := fmt.Sprintf("the container needed more than %s of memory: raise limits.memory", p.memory())
	if p.manifest.RunsOnV8() {
		detail = fmt.Sprintf("the V8 process ran out of memory: look for a leak, or raise limits.memory above %s", p.manifest.Limits.Memory)
	}
	return &runtime.GuestError{Kind: runtime.GuestMemory, Detail: detail}
}

// makeRoomLocked checks that the budget has room for another instance of p. For the first one, it may stop others.
//
// One instance may exceed the budget if its function has another that it replaces or assists. Otherwise a full node
// could not deploy, change a secret or run a command.
func (e *Executor) makeRoomLocked(p *pool, isFirst bool) error {
	var victims []*instance
	relatives := 0
	if isFirst {
		victims = e.evictionOrderLocked()
		for in := range e.instances {
			if in.pool.manifest.Name == p.manifest.Name {
				relatives++
			}
		}
	}

	needed, left, n := p.startMemory(), e.reservedLocked(), 0
	if !isFirst && len(e.v8ProcessesLocked()) > 0 { // a burst of Lambda events must leave them room to grow
		needed += spareMemory(e.cfg.Memory)
	}
	for ; left+needed > e.cfg.Memory && (relatives == 0 || max(left, needed) > e.cfg.Memory); n++ {
		if n == len(victims) {
			return e.noRoomLocked(p)
		}
		left -= victims[n].reservedMemory
		if victims[n].pool.manifest.Name == p.manifest.Name {
			relatives--
		}
	}

	for _, in := range victims[:n] {
		if in.memory.hasOutgrown && in.requests > 0 {
			e.killLocked(in, e.outOfSharedMemory())
		} else {
			in.pool.retireLocked(in, stopEvicted)
		}
	}
	return nil
}

func (e *Executor) noRoomLocked(p *pool) error {
	remedy := "raise containers.memory in node.toml"
	if !p.manifest.RunsOnV8() {
		remedy = "lower limits.memory, or " + remedy
	}
	return &runtime.Overload{Limit: runtime.LimitNodeMemory, Detail: fmt.Sprintf("%s needs %s, and others use %s of the node's %s: %s",
		p.subject(), p.startMemory(), e.reservedLocked()/perigee.MiB*perigee.MiB, e.cfg.Memory, remedy)}
}

// evictionOrderLocked returns the idle instances, then the surplus instances of Lambda functions, and then the processes on
// V8 that have grown too large. An event stream could keep one of those for minutes.
func (e *Executor) evictionOrderLocked() []*instance {
	idle := e.idleInstancesLocked()
	var surplus, outgrown []*instance
	for in := range e.instances {
		switch {
		case slices.Contains(idle, in):
		case slices.Index(in.pool.instances, in) > 0:
			surplus = append(surplus, in)
		case in.memory.hasOutgrown:
			outgrown = append(outgrown, in)
		}
	}
	return slices.Concat(idle, surplus, outgrown)
}

// idleInstancesLocked returns the least recently used instance first.
func (e *Executor) idleInstancesLocked() (idle []*instance) {
	for in := range e.instances {
		if in.pool.unused.Load() {
			in.usedAt = time.Time{} // its start does not count as a use
		}
		if in.pool.mayStopLocked(in) && time.Since(in.usedAt) >= minIdleToEvict {
			idle = append(idle, in)
		}
	}
	slices.SortFunc(idle, func(a, b *instance) int { return a.usedAt.Compare(b.usedAt) })
	return idle
}

// budgetLocked returns Config.Memory plus the one instance by which a deploy or a command may exceed it. Taking that from
// the processes on V8 would let one function's deploy kill another function.
func (e *Executor) budgetLocked() perigee.Bytes {
	var excess perigee.Bytes
	byFunction := make(map[string]*instance, len(e.instances))
	for in := range e.instances {
		name := in.pool.manifest.Name
		if other := byFunction[name]; other != nil && other.pool != in.pool {
			excess = max(excess, in.reservedMemory, other.reservedMemory)
		}
		byFunction[name] = in
	}
	return e.cfg.Memory + excess
}

func (e *Executor) reservedLocked() (total perigee.Bytes) {
	for in := range e.instances {
		total += in.reservedMemory
	}
	return total
}

// reserveLocked sets or changes an instance's share of the budget.
func (e *Executor) reserveLocked(in *instance, size perigee.Bytes) {
	if in.reservedMemory != size {
		e.instances[in], in.reservedMemory = true, size
		e.publishReservationsLocked()
	}
}

// freeLocked returns the memory of an instance that is about to stop. It may be called more than once.
func (e *Executor) freeLocked(in *instance) {
	if e.instances[in] {
		delete(e.instances, in)
		e.publishReservationsLocked()
	}
}

func (e *Executor) publishReservationsLocked() {
	e.cfg.Metrics.instances.Set(float64(len(e.instances)))
	e.cfg.Metrics.reservedBytes.Set(float64(e.reservedLocked()))
	e.v8Group.SetLimit(int64(e.v8ShareLocked()))
}
