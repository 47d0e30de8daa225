package process

import (
	"time"

	"github.com/perigee-edge/perigee"
)

// V8 collects garbage lazily, and workerd's allocator keeps the memory of collected buffers. A busy process without a leak therefore
// settles at about 100 MiB. While memory is short, the node asks for frequent collections, so that it stays small instead.
const (
	// garbageAllowance is about what V8 lets accumulate by itself.
	garbageAllowance = 64 * perigee.MiB

	// A collection takes up to a millisecond per MiB, so this pause limits them to a percent of the time.
	collectionPausePerMiB = 100 * time.Millisecond

	// A process that has grown by fastGrowth since its last collection waits only a quarter of its pause.
	fastGrowth = 4 * perigee.MiB

	// leakGrowth is the growth despite collections that counts as a leak.
	leakGrowth = v8StartMemory / 2
)

// collections is the state of one process during a shortage. It is zero otherwise.
type collections struct {
	isWanted  bool
	latest    time.Time
	size      perigee.Bytes // the size before the latest one
	firstSize perigee.Bytes // the size after the first one, or 0 until that has been measured
}

// isDue reports whether a process should collect now. One without requests needs only the first collection.
func (c *collections) isDue(size perigee.Bytes, isBusy bool, now time.Time) bool {
	pause := time.Duration(size/perigee.MiB) * collectionPausePerMiB
	if size-c.size >= fastGrowth {
		pause /= 4
	}
	return c.latest.IsZero() || ((isBusy || size > c.size) && now.Sub(c.latest) >= pause)
}

// planCollectionLocked follows each measurement of a process, which began at measuredAt.
func (e *Executor) planCollectionLocked(in *instance, isBusy bool, measuredAt time.Time) {
	size, c := in.memory.size, &in.memory.collections
	if !e.isShortLocked() && size <= in.pool.memory()/2 {
		*c = collections{}
		return
	}

	if c.firstSize == 0 && !c.latest.IsZero() && !measuredAt.Before(c.latest) {
		c.firstSize = size
	}
	c.isWanted = c.isWanted || c.isDue(size, isBusy, time.Now())
}

// isShortLocked reports whether the garbage of all processes could use up the spare memory.
func (e *Executor) isShortLocked() bool {
	free := e.budgetLocked() - e.reservedLocked()
	garbage := perigee.Bytes(len(e.v8ProcessesLocked())) * garbageAllowance
	return free < min(maxSpareMemory, spareMemory(e.cfg.Memory)+garbage)
}

func (in *instance) wantsCollection() bool {
	in.pool.executor.mu.Lock()
	defer in.pool.executor.mu.Unlock()
	return in.memory.collections.isWanted
}

func (in *instance) noteCollection() {
	in.pool.executor.mu.Lock()
	defer in.pool.executor.mu.Unlock()
	c := &in.memory.collections
	c.isWanted, c.latest, c.size = false, time.Now(), in.memory.size
}

// shrinkLocked replaces a process that a collection has not made small. It warns only of one that has grown since then.
func (e *Executor) shrinkLocked(in *instance) {
	switch first := in.memory.collections.firstSize; {
	case first == 0 || in.memory.hasOutgrown:
	case in.memory.size-first >= leakGrowth:
		e.replaceLocked(in, "containers.memory in node.toml")
	default:
		in.memory.hasOutgrown = true
		e.goroutines.Go(func() {
			in.pool.retire(in, stopEvicted)
			in.output.report("the V8 process was replaced by a smaller one, because the node is short of memory")
		})
	}
}
