package process

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
)

const (
	// assumedStartTime stands for a start that this process has not measured. Interpreters need 0.4 to 1.2 s.
	assumedStartTime   = time.Second
	assumedV8StartTime = 250 * time.Millisecond
	// failureMemory is how long Failures reports a failure.
	failureMemory = 5 * time.Minute
)

// Failure describes the latest crash or failed start of a revision.
type Failure struct {
	Function string
	Revision perigee.RevisionID
	Reason   string
	At       time.Time
	Down     bool // no instance has become ready since
	Crashed  bool // a server has exited or hung after it was ready, through no fault of the node
	OnV8     bool
}

// Stats returns the requests and the capacity of a loaded revision.
func (e *Executor) Stats(id perigee.RevisionID) (_ perigee.Load, loaded bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	p := e.pools[id]
	if p == nil || !p.loaded {
		return perigee.Load{}, false
	}

	// On V8, background work counts as a request of the instance, and keeps the revision loaded.
	inFlight := p.inFlight.Load()
	if p.manifest.RunsOnV8() && len(p.instances) > 0 {
		inFlight = max(inFlight, int32(p.instances[0].requests))
	}
	return perigee.Load{InFlight: inFlight, Slots: int32(p.slots())}, true
}

// HasV8Work reports whether a process on V8 has a request or background work, even one that is being replaced.
func (e *Executor) HasV8Work() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	for in := range e.instances {
		if in.pool.manifest.RunsOnV8() && in.requests > 0 {
			return true
		}
	}
	return false
}

// Running reports whether a revision has an instance that is starting or ready.
func (e *Executor) Running(id perigee.RevisionID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.pools[id] != nil && len(e.pools[id].instances) > 0
}

// Stopped returns the value of perigee.Row.Stopped.
func (e *Executor) Stopped() map[perigee.RevisionID]uint32 {
	e.mu.Lock()
	defer e.mu.Unlock()
	stopped := map[perigee.RevisionID]uint32{}
	for id, p := range e.pools {
		stalled := p.isStalledLocked()
		if !p.loaded || (p.isUpLocked() && !stalled) {
			continue
		}
		cost := cmp.Or(p.startTime, assumedStartTime)
		if p.manifest.RunsOnV8() {
			cost = cmp.Or(p.startTime, assumedV8StartTime)
		}
		if p.down || stalled { // a replica that has merely scaled to zero is the better choice
			cost += maxStartBackoff
		}
		stopped[id] = uint32(max(1, cost.Milliseconds()))
	}
	return stopped
}

// Failures returns the recent failures of loaded revisions, ordered by function.
func (e *Executor) Failures() (failures []Failure) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for id, p := range e.pools {
		if p.loaded && p.isStalledLocked() {
			failures = append(failures, Failure{
				Function: p.manifest.Name,
				Revision: id,
				Reason:   errStalled.Error(),
				At:       time.Now(),
				Down:     true,
				OnV8:     p.manifest.RunsOnV8(),
			})
		} else if p.loaded && p.failure != nil && time.Since(p.failedAt) < failureMemory {
			_, exited := p.failure.(*runtime.GuestError)
			failures = append(failures, Failure{
				Function: p.manifest.Name,
				Revision: id,
				Reason:   Reason(p.failure),
				At:       p.failedAt,
				Down:     p.down,
				Crashed:  exited && p.lambda == nil,
				OnV8:     p.manifest.RunsOnV8(),
			})
		}
	}
	slices.SortFunc(failures, func(a, b Failure) int { return cmp.Compare(a.Function, b.Function) })
	return failures
}
