package edgeproxy

import (
	"context"
	"time"
)

// Each node applies new placement rules as soon as it receives them. A node that is behind may forward requests to
// newly excluded nodes, which reject them. It then waits briefly for its own View to catch up.
const (
	viewUpdateTimeout = time.Second
	viewPollInterval  = 10 * time.Millisecond
)

// awaitViewUpdate is called when a peer rejects a request under a hard placement rule, which suggests that our View is
// stale. It waits up to one second for an update and reloads the function. It reports whether an update arrived and
// this node may still handle the request.
func (v *requestState) awaitViewUpdate(ctx context.Context) bool {
	end := time.NewTimer(viewUpdateTimeout)
	defer end.Stop()
	poll := time.NewTicker(viewPollInterval)
	defer poll.Stop()
	name := v.fn.Name
	for was := v.view.Desired.Functions[name]; ; {
		view := v.proxy.cfg.View()
		fn := view.Desired.Functions[name]
		if fn == nil || !v.mayCall(&fn.Live.Manifest) {
			return false
		}
		if fn != was {
			if v.excludingResidencyRule = v.findExcludingResidencyRule(view); v.excludingResidencyRule != "" {
				return false
			}
			v.setFunction(view, fn)
			v.functionRouting = v.proxy.functionRouting.getOrCreate(v.fn, v.view.Desired.Functions)
			return true
		}
		select {
		case <-poll.C:
		case <-end.C:
			return false
		case <-ctx.Done():
			return false
		}
	}
}
