package worker

import (
	"maps"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// idleTimeStats tracks the time between requests for each function. The zero value is ready to use, and it is safe for
// concurrent use.
type idleTimeStats struct {
	mu         sync.Mutex // guards the fields below
	byFunction map[string]*placement.Idle
}

// shortIdleThreshold is the limit below which idle times are counted without a lock. This covers most requests to a busy
// function.
const shortIdleThreshold = time.Minute

// recordRequest records a request for a revision.
func (t *idleTimeStats) recordRequest(h *localRevision, now time.Time) {
	idle := now.Sub(time.Unix(0, h.lastRequestUnixNanos.Swap(now.UnixNano())))
	if idle < shortIdleThreshold {
		h.shortIdlePeriodCount.Add(1)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.statsLocked(h).Add(idle, 1)
}

// statsLocked returns the idle time statistics of a revision's function.
func (t *idleTimeStats) statsLocked(h *localRevision) *placement.Idle {
	name := h.rev.Manifest.Name
	i := t.byFunction[name]
	if i == nil {
		if t.byFunction == nil {
			t.byFunction = map[string]*placement.Idle{}
		}
		i = &placement.Idle{}
		t.byFunction[name] = i
	}
	if n := h.shortIdlePeriodCount.Swap(0); n > 0 {
		i.Add(0, n)
	}
	return i
}

// shouldStayLoaded reports whether a revision should stay loaded after being idle for the given time.
func (t *idleTimeStats) shouldStayLoaded(h *localRevision, idle time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.statsLocked(h).Loaded(idle, unloadGracePeriod)
}

// expectsRequest reports whether an unloaded revision is likely to receive a request soon. It returns false once the
// revision has been idle for longer than usual.
func (t *idleTimeStats) expectsRequest(h *localRevision, now time.Time) bool {
	used := h.lastRequestUnixNanos.Load()
	if used == 0 {
		return false
	}
	idle := now.Sub(time.Unix(0, used))
	t.mu.Lock()
	defer t.mu.Unlock()
	i := t.statsLocked(h)
	from, _ := i.Windows()
	return from > 0 && idle >= from && i.Loaded(idle, 0)
}

// dropRemovedFunctions drops the statistics of removed functions.
func (t *idleTimeStats) dropRemovedFunctions(functions map[string]*perigee.Function) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.byFunction, func(name string, _ *placement.Idle) bool { return functions[name] == nil })
}
