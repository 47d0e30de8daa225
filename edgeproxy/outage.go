package edgeproxy

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/placement"
)

// A client's TCP connection outlasts a short outage, so a request whose candidates are all unreachable waits for them too.
const (
	maxOutageWait       = 10 * time.Second // as long as a request may spend in a worker's queue
	maxOutageWaits      = 10_000           // as many requests as one connection to a worker may carry
	outageRetryInterval = 200 * time.Millisecond
)

// outageWait bounds how long one request waits for unreachable nodes. The zero value has not begun to wait.
type outageWait struct{ deadline time.Time }

// pause waits until the next attempt is due, and reports whether there may be one.
func (w *outageWait) pause(ctx context.Context, p *Proxy) bool {
	if w.deadline.IsZero() {
		if p.outageWaits.Add(1) > maxOutageWaits {
			p.outageWaits.Add(-1)
			return false
		}

		// A timer frees the place, because the request may go on to stream for hours.
		time.AfterFunc(maxOutageWait, func() { p.outageWaits.Add(-1) })
		w.deadline = time.Now().Add(maxOutageWait)
	}
	return time.Now().Before(w.deadline) && backoff.Sleep(ctx, outageRetryInterval)
}

// mayReturn reports whether an unreachable node is still worth waiting for.
func (p *Proxy) mayReturn(id perigee.NodeID) bool { return p.cfg.Gone != nil && !p.cfg.Gone(id) }

// reconnect reports whether a request can probe an ejected node without waiting for a dial, which takes over a second to fail.
func (p *Proxy) reconnect(id perigee.NodeID) bool {
	return p.cfg.Reconnect == nil || p.cfg.Reconnect(id)
}

// isShortOutage reports whether an attempt did not reach a node that may return.
func (p *Proxy) isShortOutage(err error) bool {
	hop, ok := errors.AsType[*perigee.HopError](err)
	if !ok {
		return false
	}
	unanswered := hop.Code == perigee.RefusedUnreachable || hop.Code == perigee.RefusedSilent
	return unanswered && p.mayReturn(hop.Node)
}

// awaitUnreachable pauses if the request lacks a candidate only because of an outage that may end soon. It reports whether the
// search should start over. An overloaded cluster sheds the request instead.
func (v *requestState) awaitUnreachable(ctx context.Context, s *candidateSearch) bool {
	if v.lastOverload != nil || !v.candidateMayReturn(s) || !s.outage.pause(ctx, v.proxy) {
		return false
	}

	// The rules may have changed meanwhile, and another node may have got the function.
	anyView := func(*perigee.View) bool { return true }
	if v.proxy.cfg.View() != v.view && !v.awaitView(ctx, anyView, true) {
		return false
	}
	s.demand, s.metOutage = v.placementInput(), false

	// The count stays above zero after a failure, so that a local run copies the request that an earlier hop may still use.
	v.attempts = min(v.attempts, 1)
	return true
}

// candidateMayReturn reports whether a node that the request needs is worth waiting for. That includes a node that has only
// just been declared dead, or is still starting.
func (v *requestState) candidateMayReturn(s *candidateSearch) bool {
	if s.metOutage {
		return true
	}
	if expects := v.proxy.cfg.ExpectsReplica; expects != nil && expects(v.view, v.fn.Name) {
		return true
	}

	revived := v.proxy.withReturningNodes(v.view)
	if revived == nil {
		return false
	}
	now := time.Now()
	facts := func(id perigee.NodeID) placement.Fact { return v.nodeStats(id, now) }
	return placement.Route(s.demand, revived, facts, now, 0).Refusal == nil
}

// withReturningNodes returns a View in which the dead nodes that may return are only suspected, or nil if there are none.
func (p *Proxy) withReturningNodes(view *perigee.View) *perigee.View {
	var nodes map[perigee.NodeID]*perigee.Peer
	for id, peer := range view.Observed.Nodes {
		if peer.State != perigee.NodeDead || !p.mayReturn(id) {
			continue
		}
		if nodes == nil {
			nodes = maps.Clone(view.Observed.Nodes)
		}
		suspect := *peer
		suspect.State = perigee.NodeSuspect
		nodes[id] = &suspect
	}
	if nodes == nil {
		return nil
	}

	revived, observed := *view, *view.Observed
	revived.Observed, observed.Nodes = &observed, nodes
	return &revived
}
