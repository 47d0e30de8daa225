package worker

import (
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// With isolation = "server", every replica loads the revision, but only one runs an instance. The others list it in
// perigee.Row.Stopped, so that placement.InstanceNode keeps choosing that one. This file starts the instance without a request,
// and stops one whose clients go elsewhere.

const (
	// serverStartMillis is what a standby advertises. An instance starts from the revision's snapshot.
	serverStartMillis = 1
	// serverRestartDelay is the least time between two starts without a request.
	serverRestartDelay = 5 * time.Second
)

// serverState is what a loaded revision knows of its instance.
type serverState struct {
	isHere    atomic.Bool  // the instance belongs to this node, even while it has crashed or was dropped
	isResting atomic.Bool  // the last instance did not fail, so the next one can wait for a request
	startedAt atomic.Int64 // Unix nanoseconds of the last start or attempt
}

func (h *localRevision) isServerStandby() bool {
	return h.replicaState == perigee.Warm && manifest.IsServer(&h.rev.Manifest) && !h.server.isHere.Load()
}

// hostServer notes that an instance is starting, and completes its lease.
func (r *Replicator) hostServer(h *localRevision, lease *mailbox.Lease) {
	h.server.startedAt.Store(time.Now().UnixNano())
	h.server.isResting.Store(true)
	if !h.server.isHere.Swap(true) {
		r.requestRound() // which advertises it
	}

	failed := lease.Failed
	lease.Failed = func(err error) {
		h.server.isResting.Store(false)
		failed(err)
	}
	lease.Kept = func() bool {
		fn := r.cfg.Gossip.View().Desired.Functions[h.rev.Manifest.Name]
		return fn != nil && keepsRunning(fn)
	}
}

// probesInOwnInstance reports whether each probe of a revision starts an instance, although its clients share one. A server's
// probes go to the instance that will serve them instead, so that its startup runs once. That instance must not remember
// that a new function had no stores yet.
func (r *Replicator) probesInOwnInstance(h *localRevision) bool {
	m := &h.rev.Manifest
	if !manifest.IsServer(m) {
		return isSingle(m)
	}

	lacksStores := m.KeepsState() && len(r.cfg.Gossip.View().Desired.Primaries[m.Name]) == 0
	mayRunHere := h.server.isHere.Load() || r.isPending(h.rev.ID)
	return h.trial != nil || lacksStores || !mayRunHere
}

// placeServers starts and stops instances. serving has the revisions that this node would serve.
func (r *Replicator) placeServers(view *perigee.View, serving map[*perigee.Function]placement.Plan, now time.Time) {
	for fn, plan := range serving {
		h := r.lookup(fn.Live.ID)
		if !manifest.IsServer(&fn.Live.Manifest) || h == nil || h.replicaState != perigee.Warm {
			continue
		}

		belongsHere := plan.Warm[r.cfg.Self().ID]
		if live := view.Desired.Functions[fn.Name]; manifest.HasOneInstance(fn) {
			belongsHere = placement.InstanceNode(live, view, r.cfg.Rollouts.Of(view, live)) == r.cfg.Self().ID
		}

		// Gateways with another View may still send requests here.
		isUnused := h.idleTime(now) >= r.unloadDelay
		switch {
		case belongsHere:
			r.startServer(fn, h, now)
		case h.server.isHere.Load() && isUnused:
			r.leases.endLease(h.rev.ID)
			h.server.isHere.Store(false)
			h.server.isResting.Store(false)
		}
	}
}

// startServer starts an instance in the background, unless it is running or can wait for a request.
func (r *Replicator) startServer(fn *perigee.Function, h *localRevision, now time.Time) {
	canWait := h.server.isResting.Load() && (!keepsRunning(fn) || r.leases.isLeased(h.rev.ID))
	isTooSoon := now.Sub(time.Unix(0, h.server.startedAt.Load())) < serverRestartDelay
	if canWait || isTooSoon || r.mayRunElsewhere(h, now) || !r.tryAddBackgroundTask() {
		return
	}

	h.server.startedAt.Store(now.UnixNano())
	go func() {
		defer r.goroutines.Done()
		spending, err := r.cfg.Budgets.For(fn.Name).Begin(r.lifetimeCtx, func() {})
		if err == nil {
			spending.End()
			err = r.wasm.StartInstance(r.lifetimeCtx, h.rev.ID, r.sharedBinding(h))
		}
		if err != nil {
			r.log.Debug("failed to start a server; will retry", "function", fn.Name, "revision", h.rev.ID, "err", err)
		}
	}()
}

// mayRunElsewhere reports whether this node has started too recently to know which of its peers has the instance.
func (r *Replicator) mayRunElsewhere(h *localRevision, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !h.server.isHere.Load() && !r.cfg.Disposable && now.Sub(r.startedAt) < downloadStartupDelay
}

// ResetFault says what the startup of a loaded revision loses because its memory is reset, or returns "".
func (r *Replicator) ResetFault(id perigee.RevisionID) string { return r.wasm.ResetFault(id) }
