package process

import (
	"cmp"
	"context"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// A background worker has no port and gets no requests, so nothing but time shows that it works, and no request restarts it.

// defaultWorkerStartup is how long a worker without container.startup must run before it counts as started.
const defaultWorkerStartup = 5 * time.Second

func (in *instance) awaitWorker(ctx context.Context) error {
	backoff.Sleep(ctx, cmp.Or(time.Duration(in.pool.manifest.Container.Startup), defaultWorkerStartup))
	if ctx.Err() == context.Canceled { // it has exited, or is no longer wanted
		return ctx.Err()
	}
	return nil
}

// resumeWithBudget restarts a worker that its budget has stopped, once there is money again.
func (p *pool) resumeWithBudget() {
	e := p.executor
	for waiting := true; waiting; {
		select {
		case <-e.closing:
			return
		case <-time.After(MeterInterval):
		}
		err := p.spec.Record(Usage{})
		e.mu.Lock()
		p.spent = err != nil
		p.wakeLocked()
		waiting = p.spent && !p.closed
		e.mu.Unlock()
	}
}
