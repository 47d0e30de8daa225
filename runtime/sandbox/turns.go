package sandbox

import (
	"context"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/timeslice"
)

// maxTurn ends the time slice of host code that cannot be interrupted, so that it does not keep guests from running.
const maxTurn = 10 * timeslice.Length

// Turns lets a computation of the host take time slices as a guest does. It is for one goroutine at a time.
type Turns struct {
	mu        sync.Mutex // guards the fields below against the timer
	turn      timeslice.Turn
	count     int
	overrun   *time.Timer
	overranAt time.Time // zero unless the computation runs on after maxTurn
}

// Scheduler returns the scheduler of the engine's guests.
func (e *Engine) Scheduler() *timeslice.Scheduler { return e.scheduler }

// NewTurns returns Turns that hold no time slice.
func (e *Engine) NewTurns() *Turns {
	return &Turns{turn: timeslice.Turn{Share: timeslice.Share{Scheduler: e.scheduler}}}
}

// Next ends the current time slice, if there is one, and waits for the next or until ctx is done. The time counts for
// the function that the first call's ctx belongs to.
func (t *Turns) Next(ctx context.Context) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.count == 0 {
		t.turn.Share.Function = timeslice.From(ctx).Function
	}
	t.settleOverrun()
	t.count++
	t.turn.Next(ctx, t.count)
	if t.overrun == nil {
		t.overrun = time.AfterFunc(maxTurn, t.expire)
	} else {
		t.overrun.Reset(maxTurn)
	}
}

// End returns the current time slice, if there is one.
func (t *Turns) End() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settleOverrun()
	t.turn.End()
}

func (t *Turns) expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.turn.Held() {
		t.turn.End()
		t.overranAt = time.Now()
	}
}

// settleOverrun stops the timer, and charges the time since it has fired.
func (t *Turns) settleOverrun() {
	if t.overrun != nil {
		t.overrun.Stop()
	}
	if !t.overranAt.IsZero() {
		t.turn.Share.Charge(time.Since(t.overranAt))
		t.overranAt = time.Time{}
	}
}
