package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/worker"
)

const (
	drainPropagationDelay      = 500 * time.Millisecond // time for peers to learn that this node is draining
	replicaHandoffTimeout      = 10 * time.Second       // time for peers to take over data that only this node has
	leaveBroadcastTimeout      = 2 * time.Second        // time for peers to receive the leave message
	leaveTimeoutWithoutPeers   = 200 * time.Millisecond // replaces leaveBroadcastTimeout when all peers are also leaving
	loadReportInterval         = time.Second
	trafficReportInterval      = 10 * time.Second       // interval between traffic reports, except after a spike; routing does not use them
	removedNodeDisconnectDelay = 300 * time.Millisecond // time for a removed node to learn of its removal before it is disconnected
)

// runningComponent is a handle for stopping a running component.
type runningComponent struct {
	stop context.CancelFunc
	done chan struct{} // closed when the component has stopped
}

// stopComponents stops the components in order, waiting for each.
func stopComponents(parts []runningComponent) {
	for _, p := range parts {
		p.stop()
		<-p.done
	}
}

// Run runs the node until ctx is canceled, then drains and stops it. It returns ErrRemoved, ErrSuperseded or the error
// of a failed component. It may be called only once.
func (n *Node) Run(ctx context.Context) error {
	if n.runCalled.Swap(true) {
		return errors.New("run node: Run was already called")
	}
	defer n.Close()

	failed, fail := context.WithCancelCause(context.Background())
	defer fail(nil)
	start := func(name string, run func(context.Context) error) runningComponent {
		ctx, cancel := context.WithCancel(context.Background())
		p := runningComponent{cancel, make(chan struct{})}
		go func() {
			defer close(p.done)
			if err := run(ctx); err != nil && ctx.Err() == nil {
				fail(fmt.Errorf("%s: %w", name, err))
			}
		}()
		return p
	}

	isNewGateway := n.HTTPSAddr() != "" && n.seedFile.Joined() && !n.hasMembershipRecord() // before gossip brings that record

	// Peers can send requests as soon as the mesh runs, so the exporter of their spans starts first and stops last.
	if n.traceExporter != nil {
		defer stopComponents([]runningComponent{start("traces", n.traceExporter.Run)})
	}

	// Start the components in dependency order.
	link := start("mesh", n.meshLink.Run)
	gossip := start("gossip", n.gossip.Run)
	viewWatch := start("membership", n.watchView)
	renew := start("renew", n.certRenewer.Run)
	replicate := start("replicate", n.replicator.Run)
	admin := start("admin", func(ctx context.Context) error {
		return serveUntilCanceled(ctx, n.adminSocket, n.rejectAfterHandover(n.adminAPI.Handler()))
	})
	usage := start("usage", n.persistUsage)
	bill := start("billing", n.runBilling)
	scrub := start("scrub", n.scrubLoop)
	disk := start("disk", n.disk.Run)
	diskSpeed := start("disk speed", n.measureDisk)
	near := start("near", worker.NewNear(n.Claims, n.gossip, n.egress, n.log).Run) // probes the latency to near targets
	scale := start("scale", func(ctx context.Context) error {
		return worker.Scale(ctx, n.ID(), n.gossip, n.plans, n.cfg.Dir.Path("demand.json"), n.log)
	})
	geo := start("geo", n.geoLocator.Run)
	traffic := start("traffic", n.traffic.Run)
	defer stopComponents([]runningComponent{start("archive", n.archive.Run)}) // after everything that runs guests
	issue := start("issuer", n.certIssuer.Run)
	state := start("state", n.groups.Run)

	// Components stop in reverse order. The health endpoint stops last so that it can report why the node is not ready.
	inner := []runningComponent{
		start("problems", n.problems.Run),
		start("disk report", n.reportDisk),
		start("commands", n.commands.Run),
		start("backups", n.backups.Run),
		start("restore", n.runRestore),
		start("history", n.runHistory),
		start("purges", n.purges.Run),
		start("route profiles", n.routeProfiles.Run),
		start("priming", func(ctx context.Context) error { return primeLinks(ctx, n.ID(), n.View, n.meshLink) }),
		start("address", n.watchAddress),
		start("gateway checks", n.checkGateways),
		start("visitor probes", n.probeAsVisitor),
		start("membership", func(ctx context.Context) error { return n.revocationCheck.Run(ctx, n.gossip) }),
		scale, near, disk, diskSpeed, scrub, bill, usage, state, issue, replicate, renew, viewWatch, gossip,
	}

	var dns []runningComponent
	if n.dns != nil { // DNS stops late so that its responses reflect the drain
		dns = append(dns, start("dns", n.dns.Run))
	}
	if n.dns != nil || (n.cfg.NearerGateway != "" && n.cfg.NearerGateway != "off") {
		dns = append(dns, start("distances", n.clientLatencies.run))
	}

	n.readiness.markStarted(time.Now())

	if !n.awaitReadyToTakeOver(ctx, failed) { // the previous process keeps serving
		stopComponents(slices.Concat([]runningComponent{traffic, geo, admin}, inner, []runningComponent{link}, dns))
		return context.Cause(failed)
	}
	if n.cfg.Predecessor != nil {
		n.assumeRecentClients() // so that a stop waits for the DNS caches of the predecessor's clients
	}

	// The outer components bring in requests and triggers, so they stop first.
	startGateway := sync.OnceValue(func() runningComponent { return start("edgeproxy", n.proxy.Run) })
	if isNewGateway {
		n.awaitHosts(ctx, failed)
	}
	n.awaitFunctionLocations(ctx, failed, func() { startGateway() })
	outer := []runningComponent{
		start("object placement", n.objects.FollowUsers),
		start("cron", n.cron.Run),
		start("queue", n.queue.Run),
		start("events", n.events.Run),
		startGateway(),
		traffic,
		geo,
	}
	var health []runningComponent
	if n.healthListener != nil {
		health = append(health, start("health", func(ctx context.Context) error { return serveUntilCanceled(ctx, n.healthListener, n.healthHandler()) }))
	}
	n.log.Info("node running", "region", n.Claims().Region, "cluster", n.membership.Genesis.Cluster, "https", n.HTTPSAddr(), "mesh", n.cfg.Socket.LocalAddr().String())

	parts := slices.Concat(outer, []runningComponent{admin}, inner, []runningComponent{link}, dns, n.tellPredecessorToExit(start), health)

	upgrades := n.upgradeRequests
	for running := true; running; {
		select {
		case <-n.drainRequests:
			n.outlastDNS(failed) // cached DNS answers may still send clients here
			n.finishWork(context.Background())
			upgrades = nil // the listeners are closed
		case program := <-upgrades:
			// Only one process may own the data directory, so runUpgrade stops these components for the successor.
			over, toStop := n.runUpgrade(ctx, program, slices.Concat(inner, dns))
			if toStop != nil { // stopped during the handover; in-flight requests still use the successor's stores
				defer toStop.Stop(n.cfg.DNSDrainTimeout + n.cfg.DrainTimeout + successorStopTimeout)
			}
			if over { // the successor is serving or ctx was canceled; otherwise nothing has changed
				running = false
				n.drainAfterUpgrade(ctx, health)
			}
		case <-ctx.Done():
			running = false
			n.outlastDNS(failed)
			n.drain(failed)
		case <-failed.Done():
			running = false
			if cause := context.Cause(failed); errors.Is(cause, ErrRemoved) || errors.Is(cause, join.ErrSuperseded) {
				// The drain needs a new context, because the canceled one would end it at once.
				n.drain(context.Background()) // finish in-flight requests
			}
		}
	}

	stopComponents(parts)
	if failed.Err() != nil {
		return context.Cause(failed)
	}
	n.log.Info("node stopped")
	return nil
}

// drain shuts the node down without losing requests. It finishes its work, and announces its departure while the mesh is
// still connected. It returns early if ctx is canceled.
func (n *Node) drain(ctx context.Context) {
	began := time.Now()
	n.finishWork(ctx)
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), n.leaveTimeout())
	defer cancel()
	if err := n.gossip.Leave(last); err != nil {
		n.log.Debug("failed to announce that this node is leaving the cluster", "err", err)
	}
	n.log.Info("drained", "dur", time.Since(began))
}

// drainForRemoval makes Run call finishWork, and reports whether that has returned.
func (n *Node) drainForRemoval() bool {
	select {
	case n.drainRequests <- struct{}{}:
	default: // a request is pending
	}
	return n.drained.Load()
}

// finishWork takes the node out of service, before it stops or is removed. First, peers stop sending new requests and take
// over data that only this node has. Then in-flight requests finish. Further calls do nothing.
func (n *Node) finishWork(ctx context.Context) {
	if n.drained.Load() {
		return
	}
	defer n.drained.Store(true)
	n.outlastPredecessor(ctx)
	n.log.Info("draining", "timeout", n.cfg.DrainTimeout)
	n.finishSteps(ctx)
	ctx, cancel := context.WithTimeout(ctx, n.cfg.DrainTimeout)
	defer cancel()
	handover, endHandover := context.WithTimeout(ctx, n.cfg.DrainTimeout/2)
	defer endHandover()
	n.beginDrain(handover)
	n.gossip.SetRow(func(r *perigee.Row) { r.Gateway.Leaving = false }) // `perigee node rm` limits the rest of the drain
	backoff.Sleep(ctx, drainPropagationDelay)
	n.awaitReplicaHandoff(ctx)
	n.movePrimaries(ctx)
	n.finishRequests(ctx)
	n.commands.Drain(ctx)
	n.replicator.StopContainers() // while their bindings still work
	n.objects.Close()
	n.backups.Flush(ctx)
	n.replicateUsageOnExit(ctx)
	n.meshLink.Flush(ctx)
}

// finishRequests closes the sockets of Durable Objects, stops resident instances, and waits for the in-flight requests
// and their background work.
func (n *Node) finishRequests(ctx context.Context) {
	n.objects.CloseSockets()
	n.replicator.StopResidents(ctx)
	if err := n.proxy.Drain(ctx); err != nil {
		n.log.Warn("drain timed out; in-flight requests were aborted", "err", err)
	}
	n.awaitBackgroundWork(ctx)
}

// awaitBackgroundWork waits for guests that run on after their response or their client, while their bindings still work.
func (n *Node) awaitBackgroundWork(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, runtimeCloseTimeout)
	defer cancel()
	for (n.totalLoad().InFlight > 0 || n.replicator.HasV8Work()) && backoff.Sleep(ctx, 10*time.Millisecond) {
	}
}

// leaveTimeout returns how long to wait for peers to receive the leave message.
func (n *Node) leaveTimeout() time.Duration {
	if n.View().Desired.Revoked[n.ID()] {
		return leaveTimeoutWithoutPeers
	}
	for id, p := range n.View().Observed.Nodes {
		if id != n.ID() && p.Routable() {
			return leaveBroadcastTimeout
		}
	}
	return leaveTimeoutWithoutPeers
}

// awaitReplicaHandoff waits until the live revisions on this node have been copied to their new replicas.
func (n *Node) awaitReplicaHandoff(ctx context.Context) {
	if n.View().Desired.Revoked[n.ID()] {
		return // peers no longer accept connections from this node
	}
	ctx, cancel := context.WithTimeout(ctx, min(replicaHandoffTimeout, n.cfg.DrainTimeout/2))
	defer cancel()
	changed := n.gossip.Watch(ctx)
	for n.replicator.NeededHere(n.View()) && ctx.Err() == nil {
		<-changed // closed when ctx is canceled
	}
}

// beginDrain makes gateways route elsewhere and /readyz fail, once the containers run on their next nodes or ctx is done.
func (n *Node) beginDrain(ctx context.Context) {
	n.deployer.HandOverContainers(ctx)
	n.setDraining()
}

func (n *Node) setDraining() {
	n.readiness.markDraining()
	n.gossip.SetRow(func(r *perigee.Row) { r.Draining = true })
}

// watchView applies changes of the View to this node and publishes the node's load.
func (n *Node) watchView(ctx context.Context) error {
	changed := n.gossip.Watch(ctx)
	tick := time.NewTicker(loadReportInterval)
	defer tick.Stop()
	desired, governing := n.View().Desired, n.gossip.Governing()
	var lastTrafficReport time.Time
	disconnect := time.NewTimer(0) // fires immediately, in case a node was removed before startup
	defer disconnect.Stop()

	for {
		select {
		case <-ctx.Done():
			return nil
		case <-disconnect.C:
			n.meshLink.CloseUnauthorized()
			continue
		case <-changed:
			n.changes.RecordAutomatic(n.View()) // adds the nodes' own decisions to the history
		case <-tick.C:
			load, now := n.totalLoad(), time.Now()

			// Traffic turns the gateway's request totals into each function's traffic, and reports whether any has spiked.
			traffic, sudden := n.replicator.Traffic(n.proxy.Asked(), now)
			reportTraffic := sudden || now.Sub(lastTrafficReport) >= trafficReportInterval
			if reportTraffic {
				lastTrafficReport = now
			}
			n.gossip.SetRow(func(r *perigee.Row) {
				r.Load = load
				if reportTraffic {
					r.Traffic = traffic
				}
			})
		}

		before := desired
		if desired = n.View().Desired; desired == before {
			continue
		}
		n.webCerts.Update(desired.Web)
		n.webCerts.DropDomainKeys(before, desired)
		n.sessionTickets.Update(desired)
		n.secrets.Leave(desired) // deletes the secrets of functions that may no longer run here
		n.proxy.ObeyPurges()     // otherwise, purged responses would stay until the next request

		if now := n.gossip.Governing(); now != governing { // a node may have been removed or a key revoked
			governing = now
			disconnect.Reset(removedNodeDisconnectDelay) // new connections are refused from now on
		}
		if desired.Revoked[n.ID()] {
			return ErrRemoved
		}
		if err := n.checkNodeIDConflict(); err != nil {
			return err
		}
	}
}

// checkNodeIDConflict returns an error if this node's ID belongs to another machine. That happens when two machines join with the
// same ID on different sides of a partition. The earlier join wins on all nodes.
func (n *Node) checkNodeIDConflict() error {
	if key := n.gossip.NameKey(n.ID()); key != nil && !key.Equal(n.membership.Key()) {
		return fmt.Errorf("another machine joined as %s at the same time and owns the name: move away this data "+
			"directory and join again with a new token and another id", n.ID())
	}
	return nil
}

// totalLoad returns the total load of all loaded revisions.
func (n *Node) totalLoad() (sum perigee.Load) {
	for _, id := range n.runtime.Loaded() {
		if l, ok := n.runtime.Stats(id); ok {
			sum.InFlight += l.InFlight
			sum.Slots += l.Slots
		}
	}
	return sum
}
