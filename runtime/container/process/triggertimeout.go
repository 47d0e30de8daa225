package process

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/internal/bundle/jobs"
)

// triggerTimeout applies jobs.Timeout to a trigger from the moment at which it has an instance. The gateway cannot see that
// moment, so it allows container.startup in addition.
type triggerTimeout struct {
	limit  time.Duration
	cancel context.CancelCauseFunc
	timer  *time.Timer
}

func withTriggerTimeout(ctx context.Context, limit time.Duration) (context.Context, *triggerTimeout) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(time.Hour, func() { cancel(context.DeadlineExceeded) })
	timer.Stop()
	return ctx, &triggerTimeout{limit, cancel, timer}
}

// restart grants the whole limit. It may be called on a nil receiver.
func (t *triggerTimeout) restart() {
	if t != nil {
		t.timer.Reset(t.limit)
	}
}

func (t *triggerTimeout) stop() {
	t.timer.Stop()
	t.cancel(nil)
}

// drainTime returns how long a retired instance has to finish its requests.
func (p *pool) drainTime() time.Duration {
	if len(p.manifest.On) == 0 {
		return drainTimeout
	}
	return max(drainTimeout, jobs.MaxWait, jobs.Timeout(p.manifest))
}
