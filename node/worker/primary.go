package worker

import (
	"context"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/host/websocket"
	"github.com/perigee-edge/perigee/storage/group"
)

// Wanted returns the state in which this node should have a revision. That is the planned one, except for code that runs at
// the leader of a group. Every member keeps it loaded, so that a failover waits for no download or compilation. So does a
// node whose clients have sockets to Durable Objects.
func (r *Replicator) Wanted(view *perigee.View, fn *perigee.Function, plan placement.Plan) perigee.Warmth {
	m := &fn.Live.Manifest
	onlyVotes := isSingleOnV8(m) && !m.HasObjects() && !r.v8.canRun(m)
	if m.RunsAtPrimary() && !onlyVotes && r.cfg.Groups.MayBecomePrimary(view, fn.Name) {
		return perigee.Warm
	}
	if m.HasTenants() && r.cfg.Groups.MayBecomePrimary(view, fn.Name) && r.mayRun(view, fn) { // requests follow their tenants' databases
		return perigee.Warm
	}
	if fn.Policy().Max == 0 && r.objectSockets.areRecent(fn.Name) && r.placementAllows(view, fn.Live) {
		return perigee.Warm
	}
	return Wanted(plan, r.cfg.Self().ID)
}

// mayRun reports whether this node is allowed and able to run a function.
func (r *Replicator) mayRun(view *perigee.View, fn *perigee.Function) bool {
	self := view.Observed.Nodes[r.cfg.Self().ID]
	if self == nil {
		return false
	}
	_, able := placement.CanRun(&fn.Live.Manifest, self)
	return able && r.placementAllows(view, fn.Live)
}

// countSingleRequest lets the primary of a single instance follow a request. ctx has the request's session.
func (l *Local) countSingleRequest(ctx context.Context, m *perigee.Manifest) {
	if isSingle(m) {
		l.replicator.cfg.Groups.CountRequest(m.Name, group.OriginOf(ctx, m.Name))
	}
}

// trackSingleSocket does the same for the messages of a socket, until closed is called.
func (l *Local) trackSingleSocket(ctx context.Context, m *perigee.Manifest, c *websocket.Conn) (closed func()) {
	if !isSingle(m) {
		return func() {}
	}
	return l.replicator.cfg.Groups.TrackSocket(m.Name, group.OriginOf(ctx, m.Name), func() (all, held int64) { return c.Messages(), 0 })
}
