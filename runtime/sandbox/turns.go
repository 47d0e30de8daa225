package sandbox

import (
	"context"
	"sync"
	"time"
)

// maxTurn ends the time slice of host code that cannot be interrupted, so that it does not keep guests from running.
const maxTurn = 10 * timeSlice

// Turns lets a computation of the host take time slices as a guest does. It is for one goroutine at a time.
type Turns struct {
	scheduler *scheduler
	count     int
	overrun   *time.Timer

	mu   sync.Mutex // guards held
	held bool
}

// NewTurns returns Turns that hold no time slice.
func (e *Engine) NewTurns() *Turns { return &Turns{scheduler: e.scheduler} }

// Next ends the current time slice, if there is one, and waits for the next or until ctx is done.
func (t *Turns) Next(ctx context.Context) {
	t.count++
	held := false
	if t.take() {
		held = t.scheduler.yieldTimeSlice(ctx, t.count)
	} else {
		held = t.scheduler.acquireTimeSlice(ctx, t.count)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held = held; t.overrun == nil {
		t.overrun = time.AfterFunc(maxTurn, t.End)
	} else {
		t.overrun.Reset(maxTurn)
	}
}

// End returns the current time slice, if there is one.
func (t *Turns) End() {
	if t.take() {
		t.scheduler.releaseTimeSlice()
	}
}

func (t *Turns) take() (held bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.overrun != nil {
		t.overrun.Stop()
	}
	held, t.held = t.held, false
	return held
}
