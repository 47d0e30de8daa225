package runtime

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/runtime/overload"
)

// ShareCPU makes a long computation of the host, such as a SQL query, compete with the guests on equal terms. The
// computation calls yield about twice a millisecond, and pause before it blocks or ends. In between, it counts as a running
// guest for the admission of requests.
func (r *Runtime) ShareCPU() (yield func(context.Context), pause func()) {
	turns, l := r.engine.NewTurns(), r.cpuLimiter
	var flow overload.Flow
	running := false
	yield = func(ctx context.Context) {
		if l != nil && !running {
			running = true
			l.mu.Lock()
			l.limiter.Resume(&flow) // it belongs to a request that was admitted already
			l.updateGaugesAndUnlock()
		}
		turns.Next(ctx)
	}
	pause = func() {
		if turns.End(); running {
			running = false
			l.mu.Lock()
			l.limiter.Pause(&flow, time.Now())
			l.updateGaugesAndUnlock()
		}
	}
	return yield, pause
}

// settleHostWork adds the computation that services have done for the guest to its fuel.
func (q *invocation) settleHostWork() {
	if q.rev.outboundTransport != nil {
		q.instance.AddFuel(q.scope.Settle(int64(min(q.rev.fuelLimit, 1<<62)), int64(q.instance.Fuel()-q.earlierFuel)))
	}
}
