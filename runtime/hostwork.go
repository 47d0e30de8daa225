package runtime

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/timeslice"
)

// ShareCPU makes a long computation of the host, such as a SQL query, compete with the guests on equal terms. The
// computation calls yield about twice a millisecond, and pause before it blocks or ends. In between, it counts as a running
// guest for the admission of requests. It uses the share of the function that the context belongs to.
func (r *Runtime) ShareCPU() (yield func(context.Context), pause func()) {
	turns, l := r.engine.NewTurns(), r.cpuLimiter
	function, running := "", false
	yield = func(ctx context.Context) {
		if l != nil && !running {
			function, running = timeslice.From(ctx).Function, true
			l.resume(function) // it belongs to a request that was admitted already
		}
		turns.Next(ctx)
	}
	pause = func() {
		turns.End()
		if running {
			running = false
			l.pause(function)
		}
	}
	return yield, pause
}

// ChargeCPU counts a computation that was too short for ShareCPU against a function's share of the CPU time.
func (r *Runtime) ChargeCPU(function string, used time.Duration) {
	timeslice.Share{Scheduler: r.engine.Scheduler(), Function: function}.Charge(used)
}

// settleHostWork adds the computation that services have done for the guest to its fuel.
func (q *invocation) settleHostWork() {
	if q.rev.outboundTransport != nil {
		q.instance.AddFuel(q.scope.Settle(int64(min(q.rev.fuelLimit, 1<<62)), int64(q.instance.Fuel()-q.earlierFuel)))
	}
}

// awaitOutput waits until what services have told the guest is certain. Outbound requests wait in their transport.
func (q *invocation) awaitOutput() error { return q.scope.AwaitOutput(q.ctx) }

// beforeOutput is awaitOutput for a host function. It aborts the guest after an error.
func (q *invocation) beforeOutput() {
	if !q.scope.HoldsOutput() {
		return
	}
	var err error
	q.exchange.Await(func() { err = q.awaitOutput() })
	q.exchange.Must(err)
}

// beforeWrite is beforeOutput for an output that may change data elsewhere.
func (q *invocation) beforeWrite() {
	q.beforeOutput()
	if !q.scope.Leases.Unproved() {
		return
	}
	var err error
	q.exchange.Await(func() { err = q.scope.AwaitLeases(q.ctx) })
	q.exchange.Must(err)
}
