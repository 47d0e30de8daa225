package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/bundle/exposure"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
	"github.com/perigee-edge/perigee/runtime/host/zoneinfo"
)

// errStopping is returned for work that is canceled by shutdown.
var errStopping = errors.New("the node is stopping")

const (
	// DeployTime is how long a deploy may take after its upload.
	DeployTime = 10 * time.Minute

	// HeadStart is the delay between announcing a warm replica and writing a deploy's records. If the records arrived
	// first, gateways would see a live revision with no replica. Both travel over the same connections, so the delay
	// only has to cover rebuilding the View, which happens up to 20 times per second.
	HeadStart = 100 * time.Millisecond

	// baseDownloadTimeout limits the wait for keys, or for the first byte of an engine. Downloads fail only if they stall.
	baseDownloadTimeout = 3 * time.Minute

	initialRetryBackoff      = time.Second // initial backoff, doubled after each failure up to maxRetryBackoff
	maxRetryBackoff          = time.Minute
	maxCompileTimeoutBackoff = 16 * time.Minute // maximum backoff after compilation timed out
	rejectedModuleBackoff    = 10 * time.Minute // a rejected module stays invalid until this node is upgraded
)

// Ensure downloads, verifies, compiles and loads a revision as needed to reach the given state. from is a node known to
// have the bundle, or "" to use the nodes that advertise it. Concurrent calls share the work, which continues if a
// caller gives up (but see cancelAbandonedLoads).
func (r *Replicator) Ensure(ctx context.Context, rev *perigee.Revision, to perigee.Warmth, from perigee.NodeID) error {
	if r.replicaState(rev.ID) >= to {
		return nil
	}
	defer r.trackWaiter(rev.ID)()
	done := r.loadGroup.DoChan(string(rev.ID)+" "+to.String(), func() (any, error) {
		if !r.tryAddBackgroundTask() {
			return nil, errStopping
		}
		defer r.goroutines.Done()
		defer r.publishStatus() // callers may route requests here immediately
		return nil, r.replicate(rev, to, from, r.foregroundLoads)
	})
	select {
	case res := <-done:
		return res.Err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// loadOnDemand loads a live revision for a waiting request. Failures are cached so that repeated requests fail cheaply.
func (r *Replicator) loadOnDemand(ctx context.Context, rev *perigee.Revision) error {
	view := r.cfg.Gossip.View()
	if rule, ok := placement.Allowed(currentPlacementPolicy(view, rev), r.cfg.Self(), view.Desired.Regions); !ok {
		return errors.New(rule)
	}
	r.mu.Lock()
	f := r.backoffs[rev.ID]
	r.mu.Unlock()
	if time.Now().Before(f.retryAt) && f.secrets == secretVersions(view.Desired, &rev.Manifest) {
		return f.err
	}
	if err := r.Ensure(ctx, rev, perigee.Warm, ""); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if h := r.lookup(rev.ID); h != nil {
		h.keepUntil = time.Now().Add(onDemandRevisionRetention)
	}
	return nil
}

// warmUp loads a live revision in the background. It does nothing if a load is in progress, recently failed or is not
// allowed on this node.
func (r *Replicator) warmUp(rev *perigee.Revision) {
	r.mu.Lock()
	busy := r.stopped || r.replicationInProgress[rev.ID] || time.Now().Before(r.backoffs[rev.ID].retryAt)
	if !busy {
		r.replicationInProgress[rev.ID] = true
		r.goroutines.Go(func() {
			ctx, cancel := context.WithTimeout(r.lifetimeCtx, baseDownloadTimeout)
			defer cancel()
			err := r.loadOnDemand(ctx, rev)
			r.mu.Lock()
			delete(r.replicationInProgress, rev.ID)
			r.mu.Unlock()
			if err != nil && !errors.Is(err, errStopping) {
				r.log.Debug("background warm-up failed", "function", rev.Manifest.Name, "revision", rev.ID, "err", err)
			}
		})
	}
	r.mu.Unlock()
}

// markUnloaded records that the runtime has evicted a revision. The bundle remains stored.
func (r *Replicator) markUnloaded(h *localRevision) {
	defer r.publishStatus()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lookup(h.rev.ID) == h && h.replicaState == perigee.Warm {
		held := &localRevision{rev: h.rev, replicaState: perigee.Held, keepUntil: h.keepUntil, unneededSince: h.unneededSince}
		held.lastRequestUnixNanos.Store(h.lastRequestUnixNanos.Load())
		r.revisions.set(h.rev.ID, held)
		r.containers.Unload(h.rev.ID) // a process on V8 would keep these transports and secrets after the next load
		h.transports.close()
	}
}

// tryAddBackgroundTask registers a background task. It returns false if the replicator has stopped.
func (r *Replicator) tryAddBackgroundTask() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.stopped {
		r.goroutines.Add(1)
	}
	return !r.stopped
}

// Use protects a bundle from garbage collection until release is called.
func (r *Replicator) Use(d perigee.Digest) (release func()) {
	return countUntilReleased(&r.mu, r.bundleRefCounts, d)
}

// countUntilReleased adds one to counts[key] until release is called, and deletes an entry that returns to zero. mu guards
// counts, and the caller must not hold it.
func countUntilReleased[K comparable](mu *sync.Mutex, counts map[K]int, key K) (release func()) {
	mu.Lock()
	defer mu.Unlock()
	counts[key]++
	return func() {
		mu.Lock()
		defer mu.Unlock()
		counts[key]--
		if counts[key] == 0 {
			delete(counts, key)
		}
	}
}

// replicate does the work of Ensure after acquiring a slot in the given queue.
func (r *Replicator) replicate(rev *perigee.Revision, to perigee.Warmth, from perigee.NodeID, queue *loadQueue) error {
	if err := feature.CheckReadable(&rev.Manifest); err != nil {
		return err
	}
	defer r.UseRevision(rev)() // keeps garbage collection away from its bundle and layers

	view := r.cfg.Gossip.View()
	fn := view.Desired.Functions[rev.Manifest.Name]

	// A live revision that has passed its canary run on other nodes needs none here.
	proven := func() bool {
		return fn != nil && fn.Live.ID == rev.ID && r.cfg.Rollouts.canaryPassedOnOtherNodes(view, fn, r.cfg.Self().ID)
	}
	if err := r.cfg.Canaries.register(rev.ID, proven); err != nil {
		return err
	}

	if err := r.checkNodeSupportsRuntime(rev); err != nil {
		if to != perigee.Held || !r.cfg.Store.HasRevision(rev) {
			return err
		}
		r.holdForPeers(rev) // this may be the only copy, for example after a restore
		return nil
	}

	// cancelAbandonedLoads may cancel a foreground load once nobody waits for it. Shutdown cancels any load.
	ctx, done := r.trackLoad(rev, queue == r.foregroundLoads)
	defer done()
	priority := 0.0 // Callers are served in order of arrival.
	if queue == r.backgroundLoads {
		priority = r.requestRate(rev.Manifest.Name, time.Now())
	}
	if rev.Manifest.NeedsSandbox() { // a large image or a slow start must not hold up WebAssembly functions
		queue = r.containerLoads[queue]
	}

	// Fetching layers can take minutes, during which other functions must be able to load, so it takes no slot.
	err := r.fetchLayers(ctx, rev, from)
	if err == nil {
		err = queue.acquire(ctx, rev.Manifest.Name, priority)
	}
	if err == nil {
		defer queue.release()
		err = r.fetchAndLoad(ctx, rev, to, from)
	}
	if errors.Is(err, bundle.ErrCorrupt) { // the store has removed the corrupt copy
		err = r.fetchAndLoad(ctx, rev, to, from)
	}

	if r.lifetimeCtx.Err() != nil { // a load that the shutdown has interrupted says nothing about the revision
		return errStopping
	}
	r.recordAttempt(rev.ID, secretVersions(view.Desired, &rev.Manifest), err)
	return err
}

func (r *Replicator) fetchAndLoad(ctx context.Context, rev *perigee.Revision, to perigee.Warmth, from perigee.NodeID) error {
	if err := r.Fetch(ctx, rev, from); err != nil {
		return err
	}
	return r.load(ctx, rev, to)
}

// recordAttempt records the result of an attempt and updates the backoff. secrets has the versions from before the attempt,
// so that a correction which arrived meanwhile still ends the backoff.
func (r *Replicator) recordAttempt(id perigee.RevisionID, secrets string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		delete(r.backoffs, id)
		return
	}
	f := r.backoffs[id]
	wait := backoff.After(f.attempts+1, initialRetryBackoff, maxRetryBackoff)
	if errors.Is(err, runtime.ErrUnfinished) {
		wait = backoff.After(f.attempts+1, maxRetryBackoff, maxCompileTimeoutBackoff)
	}
	var refused *runtime.ErrRefused
	if errors.As(err, &refused) || errors.Is(err, runtime.ErrQuarantined) || errors.Is(err, errCanaryFailed) {
		wait = rejectedModuleBackoff
	}
	r.backoffs[id] = retryBackoff{err: err, attempts: f.attempts + 1, retryAt: time.Now().Add(wait), secrets: secrets}
}

// LastError returns the error of the last attempt to download or load a revision, or nil.
func (r *Replicator) LastError(id perigee.RevisionID) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.backoffs[id].err
}

// load compiles a stored revision and, if the target state is Warm, loads it.
func (r *Replicator) load(ctx context.Context, rev *perigee.Revision, to perigee.Warmth) error {
	name := rev.Manifest.Name
	values := secretVersions(r.cfg.Gossip.View().Desired, &rev.Manifest)
	old := r.lookup(rev.ID)
	staysWarm := old != nil && old.replicaState == perigee.Warm && to == perigee.Warm
	reloadsSecrets := staysWarm && old.secretVersions != values
	if r.replicaState(rev.ID) >= to && !reloadsSecrets {
		return nil // only its bundle was missing
	}

	start := time.Now()
	b, err := r.cfg.Store.Load(rev.Bundle)
	if err == nil {
		err = b.CheckContainer(&rev.Manifest) // a container's bundle must have been packed for this function and its images
	}
	if err != nil {
		return fmt.Errorf("read the bundle of %s %s: %w", name, rev.ID, err)
	}
	if b.Source != nil { // after an upgrade, the revision's engine may no longer be embedded
		if err := r.keepEngine(ctx, rev.Manifest.Engine); err != nil {
			return fmt.Errorf("%s %s on %s: %w", name, rev.ID, r.cfg.Self().ID, err)
		}
	}

	spec := r.newSpec(rev, b)
	if state, _ := r.cfg.Canaries.state(rev.ID); to == perigee.Held || state != perigee.CanaryNone { // otherwise loading compiles it
		if err := r.executorOf(rev).Prepare(ctx, spec); err != nil {
			return fmt.Errorf("%s %s on %s: %w", name, rev.ID, r.cfg.Self().ID, err)
		}
	}

	r.cfg.Secrets.FetchKeys(ctx, &rev.Manifest)

	h := &localRevision{rev: rev, replicaState: to, secretVersions: values}
	if old != nil {
		h.exposure = old.exposure // a request may be waiting, so the program is not searched again
	} else {
		h.exposure = exposure.Unchecked(&rev.Manifest, b.Source)
	}
	h.lastRequestUnixNanos.Store(start.UnixNano())
	if reloadsSecrets {
		h.server.isHere.Store(old.server.isHere.Load())
	}
	warmsUp := old != nil && old.replicaState == perigee.Held && to == perigee.Warm
	if warmsUp && old.lastRequestUnixNanos.Load() > 0 {
		// A revision that is loaded ahead of expected traffic keeps its last request time.
		h.lastRequestUnixNanos.Store(old.lastRequestUnixNanos.Load())
	}

	if to == perigee.Warm {
		if h.transports, err = r.bindings.addEnvAndTransports(ctx, rev, b, spec); err != nil {
			return fmt.Errorf("%s %s on %s: %w", name, rev.ID, r.cfg.Self().ID, err)
		}
		if err := h.transports.staticFiles.skippedRules(); err != nil {
			r.log.Warn("skipped invalid rules of a site", "function", name, "revision", rev.ID, "err", err)
		}

		// A container that was idle before a restart is loaded without an instance, so that not all start at once.
		// CanaryNone means that the canary run has passed. Such a proven revision on V8 is also loaded without an instance if
		// the node lacks the memory or the sandbox service for one.
		canary, _ := r.cfg.Canaries.state(rev.ID)
		spec.lazy, spec.proven = r.takeDormant(rev.ID), canary == perigee.CanaryNone
		spec.inAdvance = spec.proven && r.isAdvanceReplica(r.cfg.Plans.At(r.cfg.Gossip.View()), r.cfg.Gossip.View().Desired.Functions[name])
		load := r.loadAsCanary
		if reloadsSecrets {
			load = r.executorOf(rev).Reload
		}
		if err := load(ctx, spec); err != nil {
			return fmt.Errorf("%s %s on %s: %w", name, rev.ID, r.cfg.Self().ID, err)
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.replicaState(rev.ID) < to || reloadsSecrets { // a concurrent call may have loaded it in the meantime
		r.revisions.set(rev.ID, h)
		r.log.Info("revision available", "function", name, "revision", rev.ID, "warmth", to.String(), "dur", time.Since(start))
	}
	if to == perigee.Warm && r.cfg.Canaries.probePending(rev.ID) && !r.stopped {
		r.goroutines.Go(func() { r.probe(rev, h) })
	}
	return nil
}

// newSpec describes a revision to an executor, which is enough to prepare it.
func (r *Replicator) newSpec(rev *perigee.Revision, b *bundle.Bundle) *guestSpec {
	m := &rev.Manifest
	var warm []string
	if m.Source == "" { // A program has its paths in its bundle.
		warm = m.WarmPaths()
	}

	return &guestSpec{
		rev:       rev,
		processes: b.Processes,
		Spec: runtime.Spec{
			Function:  m.Name,
			Digest:    rev.Bundle,
			Stores:    wasihttp.StoreNamesOf(m),
			Wasm:      b.Wasm,
			Program:   r.sourceProgram(rev, b),
			Files:     zoneinfo.Files(b.Files),
			Limits:    m.Limits,
			Isolation: m.Isolation,
			Args:      m.Args,
			Warm:      warm,
			Patient:   manifest.IsPatient(m),
		},
	}
}

// loadAsCanary loads a revision, as a canary run if it is the first time. The canary run is saved to disk and announced to
// peers before any of the revision's code executes.
func (r *Replicator) loadAsCanary(ctx context.Context, spec *guestSpec) error {
	rev := spec.rev
	fn := r.cfg.Gossip.View().Desired.Functions[rev.Manifest.Name]
	first := fn == nil || (fn.Live.ID == rev.ID && len(fn.Kept) == 0)
	forced := fn != nil && fn.Live.ID == rev.ID && fn.Rollout == placement.RolloutAll
	isRecorded := func() bool { return fn != nil && (fn.Live.ID == rev.ID || r.isSplitCandidate(rev)) }

	// A recorded revision was probed during its deploy. A server's standby must not run the startup for another probe.
	needsProbe := (rev.Manifest.Health != "" && !manifest.IsServer(&rev.Manifest)) || !isRecorded()
	if err := r.cfg.Canaries.begin(rev.ID, first, needsProbe, forced); err != nil {
		return err
	}

	if state, _ := r.cfg.Canaries.state(rev.ID); state == perigee.Trying && !r.cfg.Disposable && len(r.cfg.Gossip.View().Observed.Nodes) > 1 {
		r.publishStatus()
		backoff.Sleep(ctx, HeadStart)
	}

	err := r.executorOf(rev).Load(ctx, spec)
	if errors.Is(err, runtime.ErrQuarantined) {
		r.cfg.Canaries.fail(rev.ID, err.Error())
	}
	r.cfg.Canaries.markLoaded(rev.ID, err)
	return err
}

// Room returns an error with advice if the missing parts of a revision do not fit on disk.
func (r *Replicator) Room(rev *perigee.Revision) error {
	if err := r.roomForLayers(&rev.Manifest); err != nil {
		return err
	}
	if r.cfg.Store.Has(rev.Bundle) {
		return nil
	}
	return r.roomForBundle(rev.Size)
}

// Replicas lists the peers that advertise a revision, nearest first.
func (r *Replicator) Replicas(id perigee.RevisionID) []perigee.NodeID {
	var out []perigee.NodeID
	self := r.cfg.Self().ID
	for node, p := range r.cfg.Gossip.View().Observed.Nodes {
		isUp := p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect
		if node != self && p.Revisions[id] >= perigee.Held && isUp {
			out = append(out, node)
		}
	}
	return r.Nearest(out)
}

// Nearest sorts nodes by distance; those without a connection come last.
func (r *Replicator) Nearest(ids []perigee.NodeID) []perigee.NodeID {
	distance := map[perigee.NodeID]time.Duration{}
	for _, id := range ids {
		distance[id] = time.Hour
		if d, ok := r.cfg.RTT(id); ok {
			distance[id] = d
		}
	}
	return slices.SortedFunc(slices.Values(ids), func(a, b perigee.NodeID) int {
		return cmp.Or(cmp.Compare(distance[a], distance[b]), cmp.Compare(a, b))
	})
}
