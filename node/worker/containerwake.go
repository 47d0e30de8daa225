package worker

import (
	"context"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/container/process"
)

// A replica of a container function stays warm when its last instance stops. This file decides which revisions get an
// instance without a request.

const (
	// resumePeriod is how recently an instance must have run for the node's next process to start it again.
	resumePeriod = 12 * process.MeterInterval
	// wakeInterval limits how often a gateway asks a peer to start the same revision.
	wakeInterval = 2 * time.Second
)

// dormantContainers returns the live revisions that had no instance when the node's previous process ended. They are loaded
// without one, so that a restart or an upgrade does not start every container at once.
func dormantContainers(view *perigee.View, table *usage.Table, now time.Time) map[perigee.RevisionID]bool {
	dormant := map[perigee.RevisionID]bool{}
	for _, fn := range view.Desired.Functions {
		if fn.Live.Manifest.NeedsSandbox() && !keepsRunning(fn) {
			dormant[fn.Live.ID] = true
		}
	}
	if table == nil || len(dormant) == 0 {
		return dormant
	}
	for _, row := range table.Rows() {
		if now.Sub(row.Last) < resumePeriod {
			delete(dormant, row.Revision)
		}
	}
	return dormant
}

// takeDormant reports whether this is the first load of a dormant revision that has passed its canary run.
func (r *Replicator) takeDormant(id perigee.RevisionID) bool {
	state, _ := r.cfg.Canaries.state(id)
	r.mu.Lock()
	defer r.mu.Unlock()
	defer delete(r.dormant, id)
	return r.dormant[id] && state == perigee.CanaryNone
}

// keepsRunning reports whether the warm replicas of a container have an instance even while they are idle.
func keepsRunning(fn *perigee.Function) bool {
	for _, n := range fn.Policy().Warm {
		if n > 0 {
			return true
		}
	}
	return fn.Live.Manifest.IsBackgroundWorker()
}

// hasStandby reports whether the stored replicas of a function must run it only in place of the warm ones.
func hasStandby(fn *perigee.Function) bool {
	return manifest.HasOneInstance(fn) || fn.Live.Manifest.IsBackgroundWorker()
}

// runsAsPlanned reports whether a container has warm replicas, and each of them has an instance.
func runsAsPlanned(view *perigee.View, id perigee.RevisionID, plan placement.Plan) bool {
	for node := range plan.Warm {
		if p := view.Observed.Nodes[node]; p == nil || p.Revisions[id] != perigee.Warm || p.Stopped[id] > 0 {
			return false
		}
	}
	return len(plan.Warm) > 0
}

// pinContainers applies keepsRunning. serving has the revisions that this node serves.
func (r *Replicator) pinContainers(serving map[*perigee.Function]placement.Plan) {
	pinned := map[perigee.RevisionID]bool{}
	for fn, plan := range serving {
		if !fn.Live.Manifest.NeedsSandbox() || !keepsRunning(fn) {
			continue
		}
		pinned[fn.Live.ID] = plan.Warm[r.cfg.Self().ID]
		if isSingle(&fn.Live.Manifest) {
			pinned[fn.Live.ID] = r.leases.leads(fn.Name)
		}
	}
	r.containers.Pin(pinned)
	r.stopV8Standbys()
}

type wakeCall struct {
	node perigee.NodeID
	path string
}

// Wake implements edgeproxy.Config.Wake.
func (r *Replicator) Wake(node perigee.NodeID, id perigee.RevisionID) {
	if node == r.cfg.Self().ID {
		r.containers.Wake(id)
		return
	}
	r.remind(node, "/containers/wake/"+string(id))
}

// remind posts to a peer's route in the background, at most once per wakeInterval.
func (r *Replicator) remind(node perigee.NodeID, path string) {
	call := wakeCall{node, path}
	_, recent := r.wakeCalls.LoadOrStore(call, true)
	if recent || !r.tryAddBackgroundTask() {
		return
	}
	go func() {
		defer r.goroutines.Done()
		defer r.wakeCalls.Delete(call)
		ctx, cancel := context.WithTimeout(r.lifetimeCtx, wakeInterval)
		defer cancel()
		if _, err := peercall.Post(ctx, r.cfg.Control(node), path, nil); err != nil {
			r.log.Debug("failed to ask a peer to start a function", "peer", node, "path", path, "err", err)
		}
		backoff.Sleep(ctx, wakeInterval)
	}()
}

// ServeWake starts an instance for a peer whose requests would come here if it were running.
//
//	POST /containers/wake/{revision}
func (r *Replicator) ServeWake(_ http.ResponseWriter, req *http.Request) {
	id := perigee.RevisionID(req.PathValue("revision"))
	r.containers.Wake(id)
	r.mu.Lock()
	h := r.lookup(id)
	unloaded := h != nil && h.replicaState == perigee.Held && !h.rollbackOnly
	r.mu.Unlock()
	if unloaded {
		r.warmUp(h.rev)
	}
}

// StartContainer loads a revision that is about to get this node's requests, and waits until it has an instance.
func (r *Replicator) StartContainer(ctx context.Context, rev *perigee.Revision) error {
	defer r.trackWaiter(rev.ID)()
	if err := r.loadOnDemand(ctx, rev); err != nil {
		return err
	}
	if err := r.containers.Start(ctx, rev.ID); err != nil {
		return err
	}
	r.publishStatus()
	r.mu.Lock()
	defer r.mu.Unlock()
	if h := r.lookup(rev.ID); h != nil {
		h.recordRequest(time.Now())
		h.reservedUntil = time.Now().Add(onDemandRevisionRetention)
	}
	return nil
}

// StopContainers stops all instances, and returns when they have exited. None starts afterwards.
func (r *Replicator) StopContainers() { r.containers.Close() }
