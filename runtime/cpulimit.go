package runtime

import (
	"fmt"
	goruntime "runtime"
	"sync/atomic"
	"time"
)

const (
	// A guest gets a thread of its own once it has used this part of its limit. Shorter work is counted in elapsed time, which
	// takes no system call.
	estimatedShareOfLimit = 30
	// maxLockedThreads keeps the process far below Go's limit of threads. Further guests are counted in elapsed time.
	maxLockedThreads = 1024
)

// cpuLimit stops a guest of a patient revision (see Spec.Patient) that computes for too long without progress. It counts
// the CPU time of the guest's thread, so that load on the node or on its machine does not shorten the limit. Waiting pays the
// time back, so a quiet stream may poll for as long as it likes. Waiting for a database that computes for the guest does not.
//
// Only the guest's goroutine uses it. The zero cpuLimit sets no limit.
type cpuLimit struct {
	limit   time.Duration
	threads *atomic.Int32 // the runtime's locked threads

	used     time.Duration
	last     guestTimes
	clock    func() time.Duration // nil unless the goroutine is locked to its thread
	lastTick time.Duration        // the reading of clock that belongs to last
}

// guestTimes are the totals of an invocation.
type guestTimes struct {
	running time.Duration // in which the guest neither waited for I/O nor for a time slice
	idle    time.Duration // in which it waited for I/O
	bytes   int64         // exchanged with its client
	queries time.Duration // in which databases computed for it
}

// update counts the time since the previous call, and reports whether the limit is exceeded.
func (c *cpuLimit) update(now guestTimes) (exceeded bool) {
	if c.limit == 0 {
		return false
	}
	estimated := c.limit / estimatedShareOfLimit
	computed := min(now.running-c.last.running, estimated) // more than that is probably a pause of the whole process
	if c.clock != nil {
		tick := c.clock()
		computed, c.lastTick = tick-c.lastTick, tick
	}
	idle := now.idle - c.last.idle
	queried := min(now.queries-c.last.queries, idle) // queries that overlap count once
	c.used = max(0, c.used+computed+queried-(idle-queried))
	if now.bytes != c.last.bytes {
		c.used = 0
	}
	c.last = now
	if c.used < estimated {
		c.unlockThread()
	} else {
		c.lockThread()
	}
	return c.used > c.limit
}

// reset grants the whole limit again.
func (c *cpuLimit) reset(now guestTimes) {
	c.used, c.last = 0, now
	c.unlockThread()
}

// end must be called when the guest has returned.
func (c *cpuLimit) end() {
	c.limit = 0
	c.unlockThread()
}

func (c *cpuLimit) lockThread() {
	if c.clock != nil {
		return
	}
	if c.threads.Add(1) <= maxLockedThreads {
		goruntime.LockOSThread()
		c.clock, c.lastTick = threadCPUClock(), 0
		if c.clock != nil {
			return
		}
		goruntime.UnlockOSThread()
	}
	c.threads.Add(-1)
}

func (c *cpuLimit) unlockThread() {
	if c.clock != nil {
		c.clock = nil
		c.threads.Add(-1)
		goruntime.UnlockOSThread()
	}
}

// limitCPU must be called before the guest runs.
func (q *invocation) limitCPU() {
	if q.rev.spec.Patient && q.rev.timeout > 0 {
		q.cpuLimit = cpuLimit{limit: q.rev.timeout, threads: &q.runtime.lockedThreads}
		q.instance.OnTimeSlice(q.checkCPU)
	}
	if s := q.resident; s != nil && s.object != nil && s.object.Workflow != nil {
		q.instance.OnTimeSlice(s.onWorkflowTimeSlice)
	}
}

func (q *invocation) times() guestTimes {
	waited := q.instance.Waited()
	now := guestTimes{
		running: time.Since(q.started) - waited,
		idle:    waited - q.instance.Delayed(),
		bytes:   q.bytesIn.Load() + q.exchange.Answer.Bytes(),
	}
	if q.resident == nil { // a resident's queries may belong to any of its events
		now.queries = q.scope.Computed()
	}
	return now
}

func (q *invocation) checkCPU() {
	if !q.cpuLimit.update(q.times()) {
		return
	}
	detail := "computed for %v of CPU time without sending or receiving data"
	if q.resident != nil {
		detail = "busy with one event for %v of CPU time"
	}
	q.exchange.Fail(&GuestError{Kind: GuestDeadline, Detail: fmt.Sprintf(detail, q.cpuLimit.used.Round(time.Millisecond))})
}

// awaitWithoutThread is Instance.Await for a guest that may have a thread of its own, which it must not keep while it waits.
func (q *invocation) awaitWithoutThread(f func()) {
	c := &q.cpuLimit
	if c.clock == nil {
		q.instance.Await(q.ctx, f)
		return
	}
	c.update(q.times()) // the next time slice enforces the limit
	c.unlockThread()
	q.instance.Await(q.ctx, f)
	c.update(q.times())
}
