package worker

import (
	"maps"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// idleTimes tracks the time between requests for each function. The zero value is ready to use, and it is safe for
// concurrent use.
type idleTimes struct {
	mu   sync.Mutex // guards the fields below
	idle map[string]*placement.Idle
}

// shortIdle is the limit below which idle times are counted without a lock. This covers most requests to a busy
// function.
const shortIdle = time.Minute

// recordRequest records a request for a revision.
func (t *idleTimes) recordRequest(h *localRevision, now time.Time) {
	idle := now.Sub(time.Unix(0, h.used.Swap(now.UnixNano())))
	if idle < shortIdle {
		h.short.Add(1)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.statsLocked(h).Add(idle, 1)
}

// statsLocked returns the idle time statistics of a revision's function.
func (t *idleTimes) statsLocked(h *localRevision) *placement.Idle {
	name := h.rev.Manifest.Name
	i := t.idle[name]
	if i == nil {
		if t.idle == nil {
			t.idle = map[string]*placement.Idle{}
		}
		i = &placement.Idle{}
		t.idle[name] = i
	}
	if n := h.short.Swap(0); n > 0 {
		i.Add(0, n)
	}
	return i
}

// shouldStayLoaded reports whether a revision should stay loaded after being idle for the given time.
func (t *idleTimes) shouldStayLoaded(h *localRevision, idle time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.statsLocked(h).Loaded(idle, unloadGrace)
}

// expectsRequest reports whether an unloaded revision is likely to receive a request soon. It returns false once the
// revision has been idle for longer than usual.
func (t *idleTimes) expectsRequest(h *localRevision, now time.Time) bool {
	used := h.used.Load()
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

// forget drops the statistics of removed functions.
func (t *idleTimes) forget(functions map[string]*perigee.Function) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.idle, func(name string, _ *placement.Idle) bool { return functions[name] == nil })
}
