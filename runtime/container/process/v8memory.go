package process

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
)

// A container reserves its whole limit. A process on V8 rarely uses a tenth of its own, so it reserves its measured size, and
// all of them share what the containers leave. As that share fills up, the node has garbage collected and stops idle instances,
// then replaces the process that grows, and at last kills it. Between two measurements, the sandbox enforces the share (see
// sandbox.Group).
const (
	v8Headroom    = 16 * perigee.MiB // a process reserves this much more than its size
	v8StartMemory = 32 * perigee.MiB // the reservation before the first measurement

	// Idle instances are stopped to keep a quarter of the share free for sudden growth, but no more than maxSpareMemory.
	maxSpareMemory = 512 * perigee.MiB

	busyMeasureInterval = 250 * time.Millisecond
	idleMeasureInterval = 2 * time.Second

	growthHalfLife = time.Minute
)

// errGrown is the reason for replacing a process on V8 before it runs out of memory.
var errGrown = errors.New("the V8 process has grown too large")

// memoryUse holds the measurements of a process on V8.
type memoryUse struct {
	size         perigee.Bytes
	startSize    perigee.Bytes // the size at which it became ready
	recentGrowth perigee.Bytes // decays with growthHalfLife
	measuredAt   time.Time
	hasOutgrown  bool // it is being replaced for its size
	collections  collections
}

func (m *memoryUse) record(size perigee.Bytes, now time.Time) {
	decay := math.Exp2(-float64(now.Sub(m.measuredAt)) / float64(growthHalfLife))
	m.recentGrowth = max(0, perigee.Bytes(float64(m.recentGrowth)*decay)+size-m.size)
	m.size, m.measuredAt = size, now
}

// blame ranks a fast leak above a large, stable process, and a slow leak above the fluctuations of a small process.
func (m *memoryUse) blame() perigee.Bytes { return m.recentGrowth + m.size/8 }

// watchMemory measures a process on V8 until it has ended.
func (in *instance) watchMemory() {
	ticker := time.NewTicker(busyMeasureInterval)
	defer ticker.Stop()

	for {
		select {
		case <-ticker.C:
		case <-in.box.Done():
			return
		}

		if in.needsMeasurement() {
			in.measureMemory()
		}
	}
}

func (in *instance) needsMeasurement() bool {
	in.pool.executor.mu.Lock()
	defer in.pool.executor.mu.Unlock()
	return in.mayHaveGrownLocked() || time.Since(in.memory.measuredAt) >= idleMeasureInterval
}

func (in *instance) mayHaveGrownLocked() bool {
	return in.state == starting || in.requests+in.sockets > 0 || in.usedAt.After(in.memory.measuredAt)
}

// measureMemory updates the reservation of a process on V8, and enforces its own limit and the node's.
func (in *instance) measureMemory() {
	p, e := in.pool, in.pool.executor
	began := time.Now()
	usage, err := in.box.Usage()
	if err != nil { // a child has only the limit on its heap
		return
	}
	size, hadRequest := perigee.Bytes(usage.Memory), in.calls.hadRequest()

	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.instances[in] { // it is about to stop
		return
	}

	isBusy := in.mayHaveGrownLocked()
	needsRoom := isBusy || size > in.memory.size
	in.memory.record(size, time.Now())
	if in.state == starting {
		in.memory.startSize = size
	}
	e.reserveLocked(in, size+v8Headroom)
	e.planCollectionLocked(in, isBusy, began)

	// A program that is this large from its start must not restart without end.
	isTooLarge := size > p.memory()*5/8 && hadRequest
	switch {
	case size > p.memory(): // this happens only where no control group has the same limit
		e.killLocked(in, p.outOfMemory())
	case isTooLarge && in.memory.collections.firstSize > 0:
		e.replaceLocked(in, "limits.memory")
	}
	if needsRoom {
		e.relievePressureLocked(in)
	}
}

// relievePressureLocked frees memory after the measurement of a process, which need not be the one that has used it up.
func (e *Executor) relievePressureLocked(measured *instance) {
	free := e.budgetLocked() - e.reservedLocked()
	if free >= maxSpareMemory {
		return
	}

	idle, share := e.idleInstancesLocked(), e.v8ShareLocked()
	for _, in := range idle {
		if !in.pool.manifest.RunsOnV8() {
			share += in.reservedMemory
		}
	}
	spare := spareMemory(share)
	for _, in := range idle {
		if free < spare && in != measured {
			in.pool.retireLocked(in, stopEvicted)
			free = e.budgetLocked() - e.reservedLocked()
		}
	}

	processes := e.v8ProcessesLocked()
	if free >= spare/2 || len(processes) == 0 {
		return
	}

	// The sandbox would kill the largest process, so the node acts while half of the headroom is left.
	grower := slices.MaxFunc(processes, compareBlame)
	switch {
	case -free > perigee.Bytes(len(processes))*v8Headroom/2:
		e.killLocked(grower, e.outOfSharedMemory())
	case grower.memory.size-grower.memory.startSize >= v8StartMemory: // otherwise its successor would be no smaller
		e.shrinkLocked(grower)
	}
}

func spareMemory(share perigee.Bytes) perigee.Bytes { return min(share/4, maxSpareMemory) }

// compareBlame ranks a process that is already being replaced highest, so that one shortage costs one process.
func compareBlame(a, b *instance) int {
	switch {
	case a.memory.hasOutgrown == b.memory.hasOutgrown:
		return cmp.Compare(a.memory.blame(), b.memory.blame())
	case a.memory.hasOutgrown:
		return 1
	}
	return -1
}

func (e *Executor) v8ProcessesLocked() (processes []*instance) {
	for in := range e.instances {
		if in.memory.size > 0 {
			processes = append(processes, in)
		}
	}
	return processes
}

// v8ShareLocked returns the memory that the containers leave.
func (e *Executor) v8ShareLocked() perigee.Bytes {
	share := e.budgetLocked()
	for in := range e.instances {
		if !in.pool.manifest.RunsOnV8() {
			share -= in.reservedMemory
		}
	}
	return max(share, v8StartMemory)
}

// replaceLocked lets a process finish its requests, while a new one takes the next. setting names the limit that it is near.
func (e *Executor) replaceLocked(in *instance, setting string) {
	if in.memory.hasOutgrown {
		return
	}
	in.memory.hasOutgrown = true

	err := fmt.Errorf("%w, to %d MiB: look for a leak, or raise %s", errGrown, in.memory.size/perigee.MiB, setting)
	e.goroutines.Go(func() { in.pool.fail(in, err) })
}

func (e *Executor) killLocked(in *instance, cause *runtime.GuestError) {
	e.freeLocked(in)
	e.goroutines.Go(func() { in.kill(cause) })
}

func (e *Executor) outOfSharedMemory() *runtime.GuestError {
	return &runtime.GuestError{Kind: runtime.GuestMemory, Detail: fmt.Sprintf(
		"the V8 process was killed, because the node's %s were used up: look for a leak, or raise containers.memory in node.toml", e.cfg.Memory)}
}
