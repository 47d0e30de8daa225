package edgeproxy

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// errHandedBack ends a trigger's request on a node that stops. The trigger gets 503, so it is repeated without counting as a
// failure. The node must not try another worker itself, because it would then have to wait for that one.
var errHandedBack = errors.New("the node is stopping")

// withHandback returns the context of a trigger's request, for its gateway or its worker. A drain that times out cancels it. A
// request that may wait for jobs.MaxWait would always cause that, so a drain allows it only the default timeout.
func (p *Proxy) withHandback(ctx context.Context, m *perigee.Manifest) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	handBack := func() { cancel(errHandedBack) }
	stopWatching := context.AfterFunc(p.drainTimedOut, handBack)

	overdue := time.AfterFunc(time.Duration(perigee.DefaultTimeout), func() {
		select {
		case <-p.drainBegan.Done():
			handBack()
		case <-ctx.Done():
		}
	})
	if !manifest.IsPatient(m) {
		overdue.Stop()
	}

	return ctx, func() {
		stopWatching()
		overdue.Stop()
		cancel(nil)
	}
}
