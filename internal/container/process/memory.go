package process

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
)

// minIdleToEvict keeps two busy functions that do not fit together from stopping each other for every request.
const minIdleToEvict = 2 * time.Second

func (p *pool) memory() perigee.Bytes { return p.manifest.ProcessMemory() }

// errGrown is the reason for replacing a process on V8 before it reaches its limit.
var errGrown = errors.New("the V8 process has grown too large")

func (p *pool) outOfMemory() *runtime.GuestError {
	detail := fmt.Sprintf("the container needed more than %s of memory: raise limits.memory", p.memory())
	if p.manifest.RunsOnV8() {
		detail = fmt.Sprintf("the V8 process ran out of memory: look for a leak, or raise limits.memory above %s", p.manifest.Limits.Memory)
	}
	return &runtime.GuestError{Kind: runtime.GuestMemory, Detail: detail}
}

// makeRoomLocked checks that the budget has room for another instance of p. For the first one, it stops the least recently
// used of the idle instances, and then the surplus instances of Lambda functions.
//
// One instance may exceed the budget if its function has another that it replaces or assists. Otherwise a full node
// could not deploy, change a secret or run a command.
func (e *Executor) makeRoomLocked(p *pool, isFirst bool) error {
	if e.reservedLocked()+p.memory() > e.cfg.Memory {
		e.lendIdleMemoryLocked()
	}

	reserved := e.reservedLocked()
	var idle, surplus []*instance
	relatives := 0
	for in := range e.instances {
		if !isFirst {
			continue
		}
		if in.pool.manifest.Name == p.manifest.Name {
			relatives++
		}
		switch {
		case in.pool.mayStopLocked(in) && time.Since(in.usedAt) >= minIdleToEvict:
			idle = append(idle, in)
		case slices.Index(in.pool.instances, in) > 0:
			surplus = append(surplus, in)
		}
	}
	slices.SortFunc(idle, func(a, b *instance) int { return a.usedAt.Compare(b.usedAt) })
	victims, left, n := append(idle, surplus...), reserved, 0
	for ; left+p.memory() > e.cfg.Memory && (relatives == 0 || max(left, p.memory()) > e.cfg.Memory); n++ {
		if n == len(victims) {
			return &runtime.Overload{Limit: runtime.LimitNodeMemory, Detail: fmt.Sprintf(
				"%s needs %s, and others use %s of the node's %s: lower limits.memory, or raise containers.memory in node.toml",
				p.subject(), p.memory(), reserved, e.cfg.Memory)}
		}
		left -= victims[n].reservedMemory
		if victims[n].pool.manifest.Name == p.manifest.Name {
			relatives--
		}
	}
	for _, in := range victims[:n] {
		in.pool.retireLocked(in, stopEvicted)
	}
	return nil
}

// reserveLocked sets or changes an instance's share of the budget.
func (e *Executor) reserveLocked(in *instance, size perigee.Bytes) {
	e.freeLocked(in)
	e.instances[in], in.reservedMemory = true, size
	e.cfg.Metrics.instances.Inc()
	e.cfg.Metrics.reservedBytes.Add(float64(size))
}

// freeLocked returns the memory of an instance that is about to stop. It may be called more than once.
func (e *Executor) freeLocked(in *instance) {
	if e.instances[in] {
		delete(e.instances, in)
		e.cfg.Metrics.instances.Dec()
		e.cfg.Metrics.reservedBytes.Sub(float64(in.reservedMemory))
	}
}
