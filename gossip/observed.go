package gossip

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	minObservedRefreshInterval = 50 * time.Millisecond // the Observed view is rebuilt at most 20 times a second
	maxObservedRefreshInterval = time.Second           // periodic refresh, because node states also change by timeout
)

// refreshObserved builds the Observed part of the View from node status and membership, and publishes it if it changed.
func (g *Gossip) refreshObserved(now time.Time) {
	size, onlyMember := len(g.currentObserved().Nodes), g.isOnlyMember()

	// rows has the latest status of each other member. dropped lists the nodes that are revoked or have long been down.
	g.mu.Lock()
	states, rows, dropped := g.core.statuses.pruneAndGetNodeStates(now, func(s *verifiedStatus) perigee.NodeState {
		return peerLiveness(now, s, g.members.get(s.status.Node), heartbeatInterval(size), deathGracePeriod)
	})
	for _, id := range dropped {
		g.core.clock.removePeerSample(id)
	}

	// The remaining samples decide whether this node's clock can be trusted to expire data. Just after a start no peer
	// is connected, so those of the last run say how many samples to expect.
	off := g.core.clock.skew()
	known := g.core.clock.hasEnoughSamples(max(len(g.core.peers), g.previouslyAlivePeers))
	g.core.clock.judge(now, onlyMember)

	// Other packages delete expired data once the clock is trusted. They get the verdict only after g.step, which applies
	// the correction and restores the previews that a fast clock has expired too early.
	defer g.clusterTime.Set(g.core.clock.verdict, g.core.clock.correction, now)
	g.mu.Unlock()

	// ClockKnown vouches for the offset in the View, so it changes only after the View is published.
	defer g.clockOffsetKnown.Store(known)
	g.metrics.ClockOff.Set(off.Seconds())
	g.localStatus.setClockOffset(off)
	g.members.removeUnlessAlive(dropped)

	nodes := make(map[perigee.NodeID]*perigee.Peer, len(rows)+1)
	nodes[g.self] = &perigee.Peer{
		NodeClaims: g.conf.Identity.Claims(),
		Row:        g.localStatus.get(),
		State:      perigee.NodeAlive,
		Expires:    g.conf.Identity.Expires(),
	}
	if g.localStatus.hasLeft() {
		nodes[g.self].State = perigee.NodeLeft
	}

	counts := map[perigee.NodeState]int{}
	for id, s := range rows {
		nodes[id] = &perigee.Peer{NodeClaims: s.claims, Row: s.status, State: states[id], Expires: s.expires}
		if s.status.Manifests < g.conf.MinLevel {
			nodes[id] = asUnsupported(nodes[id])
		}
		counts[nodes[id].State]++
	}
	for _, state := range []perigee.NodeState{perigee.NodeAlive, perigee.NodeSuspect, perigee.NodeLeft, perigee.NodeDead} {
		g.metrics.Peers.WithLabelValues(string(state)).Set(float64(counts[state]))
	}

	same := reuseUnchangedPeers(g.currentObserved().Nodes, nodes)
	g.step(Peers{g.callablePeers(nodes)}) // update the Core first, so that no caller waits for a node shown as dead
	if same {
		return
	}
	g.publishObserved(&perigee.Observed{Self: g.self, Nodes: nodes, At: now})
}

// reuseUnchangedPeers copies unchanged peers from old to new, so that readers can compare pointers. It reports whether
// the maps are equal.
func reuseUnchangedPeers(old, new map[perigee.NodeID]*perigee.Peer) bool {
	same := len(old) == len(new)
	for id, p := range new {
		if q := old[id]; q != nil && samePeer(p, q) {
			new[id] = q
		} else {
			same = false
		}
	}
	return same
}

// samePeer reports whether p and q are equal. Sequence numbers alone are not enough, because this node's own status
// changes before it is signed again.
func samePeer(p, q *perigee.Peer) bool {
	return p.Incarnation == q.Incarnation &&
		p.Seq == q.Seq &&
		p.State == q.State &&
		p.Expires.Equal(q.Expires) &&
		maps.Equal(p.Stopped, q.Stopped) &&
		p.Load == q.Load &&
		p.Draining == q.Draining &&
		p.Full == q.Full &&
		p.BundleRoom == q.BundleRoom &&
		p.HTTPS == q.HTTPS &&
		p.Addr == q.Addr &&
		p.Version == q.Version &&
		p.Twin == q.Twin &&
		p.ClockOff == q.ClockOff &&
		p.Row.Digest == q.Row.Digest &&
		maps.Equal(p.Revisions, q.Revisions) &&
		maps.Equal(p.Canaries, q.Canaries) &&
		p.Memory == q.Memory &&
		maps.Equal(p.Near, q.Near) &&
		maps.Equal(p.Traffic, q.Traffic) &&
		maps.EqualFunc(p.Optional, q.Optional, slices.Equal) &&
		maps.Equal(p.Splits, q.Splits) &&
		p.Containers == q.Containers &&
		sameIngress(&p.Row, &q.Row) &&
		maps.Equal(p.Objects, q.Objects)
}

// rebuildObservedLoop rebuilds the Observed part of the View after each change and once a second.
func (g *Gossip) rebuildObservedLoop(ctx context.Context) {
	aging := time.NewTicker(maxObservedRefreshInterval)
	defer aging.Stop()
	for ctx.Err() == nil {
		g.refreshObserved(time.Now())
		if g.nodeJoined.Swap(false) {
			g.step(Joined{})
		}
		backoff.Sleep(ctx, minObservedRefreshInterval)
		select {
		case <-g.wakeObserveLoop:
		case <-aging.C:
		case <-ctx.Done():
		}
	}
}

func (g *Gossip) requestObservedRefresh() {
	select {
	case g.wakeObserveLoop <- struct{}{}:
	default: // a wakeup is already pending
	}
}

// nodeCounts returns the number of nodes in this region and in the cluster.
func (g *Gossip) nodeCounts() (near, all int) {
	nodes := g.currentObserved().Nodes
	for _, p := range nodes {
		if p.Region == g.core.region {
			near++
		}
	}
	return near, len(nodes)
}

// publishStatusLoop signs and publishes this node's status whenever it is due.
func (g *Gossip) publishStatusLoop(ctx context.Context) {
	for !g.localStatus.hasLeft() {
		if d := g.untilStatusDue(time.Now()); d > 0 {
			timer := time.NewTimer(d)
			select {
			case <-timer.C:
			case <-g.localStatus.wake: // the deadline may have moved forward
			case <-ctx.Done():
			}
			timer.Stop()
		} else {
			g.publishStatus(time.Now())
		}
		if ctx.Err() != nil {
			return
		}
	}
}

func (g *Gossip) untilStatusDue(now time.Time) time.Duration {
	near, all := g.nodeCounts()
	return g.localStatus.timeUntilPublish(now, near, all)
}

// publishStatus signs and publishes this node's current status.
func (g *Gossip) publishStatus(now time.Time) {
	raw, row, reach, err := g.localStatus.sign(now)
	if err != nil || len(raw) > maxStatusBytes {
		g.logger.Error("failed to publish this node's status", "bytes", len(raw), "err", err)
		return
	}
	g.step(Own{Row: localVerifiedStatus(raw, row, g.conf.Identity, now), Reach: reach})
}
