package node

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// routeSettleTime is how long routing may lag behind the View on a busy machine.
const routeSettleTime = time.Second

// awaitHosts waits until a node that has just joined knows the cluster's hosts and has their certificates. Name servers
// announce the node before that, so its first connections wait in the listeners' queues. The wait is limited, because the
// node that shares the keys may be down.
func (n *Node) awaitHosts(ctx, failed context.Context) {
	ctx, cancel := context.WithTimeout(ctx, startupSyncTimeout)
	defer cancel()
	defer context.AfterFunc(failed, cancel)()

	for began := time.Now(); backoff.Sleep(ctx, 20*time.Millisecond); {
		if n.hasMembershipRecord() && n.knowsCluster(time.Since(began)) && n.webCerts.HasAll() {
			return
		}
	}

	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		n.log.Warn("the gateway starts without all hosts and certificates: check that this node can reach the others")
	}
}

// awaitFunctionLocations waits until a restarted node knows where all functions run. The wait is limited, because the other
// nodes may be down.
//
// Connections wait in the listeners' queues only until the node has found its peers. It then calls startGateway, perhaps
// repeatedly, and each request waits for its own function; see expectsReplica.
func (n *Node) awaitFunctionLocations(ctx, failed context.Context, startGateway func()) {
	if n.cfg.Predecessor != nil { // awaitReadyToTakeOver has waited
		return
	}
	ctx, cancel := context.WithTimeout(ctx, startupSyncTimeout)
	defer cancel()
	defer context.AfterFunc(failed, cancel)()

	n.learningRoutes.Store(true)
	defer n.learningRoutes.Store(false)

	began := time.Now()
	discovering := began // the last time at which further replicas could be expected
	for ctx.Err() == nil && time.Since(discovering) < routeSettleTime && !n.canRouteAll(n.View()) {
		if !n.gossip.Found() || n.checkReady() != nil {
			discovering = time.Now()
		}
		if n.knowsCluster(time.Since(began)) {
			startGateway()
		}

		// Each pass visits all functions.
		backoff.Sleep(ctx, 20*time.Millisecond+time.Duration(len(n.View().Desired.Functions))*200*time.Microsecond)
	}
}

// knowsCluster reports whether a starting node has current metadata, and has found the peers that are up.
func (n *Node) knowsCluster(waited time.Duration) bool {
	v := n.View()
	if n.gossip.Found() && metadataInSync(v) {
		return true
	}

	// A peer may be down, and the metadata keeps changing while groups elect their primaries.
	return len(v.Observed.Nodes) > 1 && waited > routeSettleTime
}

// expectsReplica implements edgeproxy.Config.ExpectsReplica, and has the function loaded ahead of the idle ones.
func (n *Node) expectsReplica(v *perigee.View, function string) bool {
	fn := v.Desired.Functions[function]
	if fn == nil || n.canRoute(v, fn) {
		return false
	}

	loadsHere := n.replicator.Hasten(v, fn)
	return loadsHere || n.learningRoutes.Load() || n.canRoute(n.View(), fn)
}

func (n *Node) canRouteAll(v *perigee.View) bool {
	for _, fn := range v.Desired.Functions {
		if !n.canRoute(v, fn) {
			return false
		}
	}
	return true
}

// canRoute reports whether a function has a replica that takes requests.
func (n *Node) canRoute(v *perigee.View, fn *perigee.Function) bool {
	for _, p := range v.Observed.Nodes {
		there := n.rollouts.On(v, fn, p.ID)
		if there != nil && p.Routable() && p.Revisions[there.Live.ID] >= perigee.Held {
			return true
		}
	}
	return false
}
