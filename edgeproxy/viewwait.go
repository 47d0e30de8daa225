package edgeproxy

import (
	"context"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// Each node applies new placement rules as soon as it receives them. A node that is behind may forward requests to
// newly excluded nodes, which reject them. It then waits briefly for its own View to catch up.
const (
	viewUpdateTimeout = time.Second
	viewPollInterval  = 10 * time.Millisecond
	// recentChange is how long a change, or the status of the function's new replica, may still be on its way.
	recentChange = 10 * time.Second
)

// awaitViewUpdate is called when a peer rejects a request under a hard placement rule, so that one of the two Views is
// stale. It waits up to one second for an update, reloads the function, and reports whether to route the request again.
// If no update arrives after a recent change, it was the peer that was behind, and it has had time to catch up.
func (v *requestState) awaitViewUpdate(ctx context.Context) bool {
	return v.awaitView(ctx, func(*perigee.View) bool { return false }, v.changedRecently())
}

// changedRecently reports whether other nodes may not have received the last change to the function yet.
func (v *requestState) changedRecently() bool {
	fn := v.view.Desired.Functions[v.fn.Name]
	return fn != nil && len(fn.Timeline) > 0 && time.Since(fn.Timeline[0].At).Abs() <= recentChange
}

// awaitReplica is like awaitViewUpdate, for a function of which no allowed node seems to have a copy. A placement change
// can arrive before the status in which the new replica announces its copy. Without a recent change, it does not wait.
func (v *requestState) awaitReplica(ctx context.Context, demand placement.Demand) bool {
	if !v.changedRecently() {
		return false
	}
	return v.awaitView(ctx, func(view *perigee.View) bool {
		now := time.Now()
		return placement.Route(demand, view, func(id perigee.NodeID) placement.Fact { return v.nodeStats(id, now) }, now, 0).Refusal == nil
	}, false)
}

// awaitDeployRecords waits up to one second until the View lists a revision that is loaded here. A deploy loads the
// revision before it writes the records, and those can reach a gateway before they reach the replica.
func (p *Proxy) awaitDeployRecords(ctx context.Context, function string, id perigee.RevisionID) {
	for waited := time.Duration(0); waited < viewUpdateTimeout && ctx.Err() == nil; waited += viewPollInterval {
		if fn := p.cfg.View().Desired.Functions[function]; fn != nil && (fn.Live.ID == id || slices.Contains(fn.History, id)) {
			return
		}
		time.Sleep(viewPollInterval)
	}
}

// awaitView waits until the function changes or a new View satisfies arrived, and then reloads the function. It
// reports whether this node may still handle the request. If nothing arrives in time, it returns atTimeout.
func (v *requestState) awaitView(ctx context.Context, arrived func(*perigee.View) bool, atTimeout bool) bool {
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
		if v.proxy.needsLaterRelease(view, fn) {
			return false
		}
		if fn != was || (view != v.view && arrived(view)) {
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
			return atTimeout
		case <-ctx.Done():
			return false
		}
	}
}
