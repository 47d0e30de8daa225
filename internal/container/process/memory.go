package process

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
)

// minIdleToEvict keeps two busy functions that do not fit together from stopping each other for every request.
const minIdleToEvict = 2 * time.Second

func (p *pool) memory() perigee.Bytes {
	return cmp.Or(p.manifest.Limits.Memory, perigee.DefaultContainerMemory)
}

// makeRoomLocked checks that the budget has room for another instance of p. For the first one, it stops the least recently
// used of the idle instances, and then the surplus instances of Lambda functions.
//
// One instance may exceed the budget if its function has another that it replaces or assists. Otherwise a full node
// could not deploy, change a secret or run a command.
func (e *Executor) makeRoomLocked(p *pool) error {
	var reserved perigee.Bytes
	var idle, surplus []*instance
	relatives := 0
	for in := range e.instances {
		reserved += in.pool.memory()
		if len(p.instances) > 0 {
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
				"the container needs %s, and others use %s of the node's %s: lower limits.memory, or raise containers.memory in node.toml",
				p.memory(), reserved, e.cfg.Memory)}
		}
		left -= victims[n].pool.memory()
		if victims[n].pool.manifest.Name == p.manifest.Name {
			relatives--
		}
	}
	for _, in := range victims[:n] {
		in.pool.retireLocked(in, stopEvicted)
	}
	return nil
}

func (e *Executor) reserveLocked(in *instance) {
	e.instances[in] = true
	e.cfg.Metrics.instances.Inc()
	e.cfg.Metrics.reservedBytes.Add(float64(in.pool.memory()))
}

// freeLocked returns the memory of an instance that is about to stop. It may be called more than once.
func (e *Executor) freeLocked(in *instance) {
	if e.instances[in] {
		delete(e.instances, in)
		e.cfg.Metrics.instances.Dec()
		e.cfg.Metrics.reservedBytes.Sub(float64(in.pool.memory()))
	}
}
