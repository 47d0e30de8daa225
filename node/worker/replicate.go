// Package worker replicates and runs the functions that the placement plan assigns to a node. It downloads, compiles
// and loads revisions, performs canary runs, supplies secrets, advertises the local revisions and removes unneeded
// ones. Planning is in package placement, deploys are in package deploy, and guest execution is in package runtime.
package worker

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sync/singleflight"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/billing"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/node/certs/domains"
	"github.com/perigee-edge/perigee/node/routeprofile"
	"github.com/perigee-edge/perigee/node/worker/purge"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/egress"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/sqldb"
	"github.com/perigee-edge/perigee/storage/sqldb/pagefile"
)

// Replicator reconciles this node's revisions with the placement plan. It downloads, compiles and loads the assigned
// revisions (ensure.go) and removes others once their new replicas are ready (release.go). It advertises the result in
// the node's gossip status. Running them is left to the executors, with the bindings and within the leases.
type Replicator struct {
	cfg         Config
	log         *slog.Logger
	unloadDelay time.Duration // cfg.UnloadDelay or its default

	wasm       wasmExecutor
	containers *containerExecutor
	v8         *v8Executor
	bindings   *bindings
	leases     *residentLeases

	loadGroup       singleflight.Group // deduplicates loads by revision and target state
	downloadGroup   singleflight.Group // deduplicates downloads by bundle
	foregroundLoads *loadQueue         // work that a request or deploy is waiting for
	backgroundLoads *loadQueue         // the busiest functions first
	layerLocks      layerLocks
	layerDownloads  *semaphore.Weighted
	requestRates    requestRates
	lifetimeCtx     context.Context // canceled by Stop
	cancelLifetime  context.CancelFunc

	// Each queue has a twin for containers, so that a large image or a slow start holds up no WebAssembly function.
	containerLoads map[*loadQueue]*loadQueue
	wakeCalls      sync.Map // the keys are the recent wakeCall values

	objectSockets objectSockets

	activeUploads     *semaphore.Weighted
	lockedUploads     sync.Map // each bundle.Upload that a request is using
	servedDifferences *semaphore.Weighted

	trafficMeter    trafficMeter    // used only by the caller of Traffic
	splitMeter      splitMeter      // requests of traffic splits
	transferLimiter transferLimiter // slice transfers to peers

	revisions     localRevisions // modified only while mu is held
	statusChanged chan struct{}  // capacity 1; signals a change that has not been advertised yet

	recordingGood atomic.Bool // records of good revisions are being written

	initialLoadsDone bool // every live revision has been attempted once, so those kept for rollbacks may be fetched; used only by reconcile

	mu                        sync.Mutex // guards the fields below and the marked fields of localRevision
	goroutines                sync.WaitGroup
	stopped                   bool // set by Stop; no new work may start
	startedAt                 time.Time
	replicationInProgress     map[perigee.RevisionID]bool // background work in progress
	runningLoads              map[*runningLoad]time.Time  // when each began
	loadWaiters               map[perigee.RevisionID]int  // callers of Ensure
	backoffs                  map[perigee.RevisionID]retryBackoff
	peerBannedUntil           map[perigee.NodeID]time.Time         // ban expiry for peers that sent corrupt slices
	unadvertisedRevisionCount int                                  // revisions that do not fit in the node's gossip status
	pendingDeploys            map[perigee.RevisionID]pendingDeploy // deploys whose records are not written yet
	bundleRefCounts           map[perigee.Digest]int               // bundles that are being stored or loaded
	layerLeases               map[layerLease]time.Time             // when each expires
	lastBundleGC              time.Time
	needsBundleGC             bool // there may be unused bundles
	needsCodeGC               bool // there may be compiled code without a bundle
	knowsLiveCode             bool // the runtime has seen the bundles of the live revisions since the start
	knowsKeptCode             bool // likewise for those kept for rollbacks

	onlyInAdvance      []*perigee.Revision // the advance replicas that all planned replicas have too
	advancePausedUntil time.Time

	dormant    map[perigee.RevisionID]bool // see dormantContainers
	passes     earlierPasses
	sandboxErr error // the result of the latest check of the sandbox service
}

// retryBackoff is the backoff state of a revision that failed to download or load.
type retryBackoff struct {
	err      error
	attempts int
	retryAt  time.Time
	secrets  string // the result of secretVersions when the attempt began
}

const (
	minReconcileInterval      = 50 * time.Millisecond // minimum interval between reconciliation rounds
	reconcileDutyCycleDivisor = 4                     // reconciliation runs for at most a quarter of the time, however many functions there are
	maxReconcileDelay         = time.Second           // maximum delay, since a round may be slow only because the machine is busy
	periodicReconcileInterval = 2 * time.Second       // interval for retries and cleanup while the View is unchanged

	// downloadStartupDelay delays downloads after startup. Until all members are discovered, the plan assigns too many functions
	// to each known node.
	downloadStartupDelay = 2 * time.Second
)

// Config holds the dependencies of a Replicator.
type Config struct {
	Self     func() perigee.NodeClaims
	Gossip   *gossip.Gossip
	Plans    *Plans
	Rollouts *Rollouts
	Canaries *Canaries
	Secrets  *Secrets
	Groups   *group.Service
	State    *kv.Service
	SQL      *sqldb.Service
	Blobs    *blob.Service     // may be nil
	Files    *pagefile.Service // SQL databases, for guests with their own SQLite

	Messages func(rev *perigee.Revision, next http.RoundTripper) http.RoundTripper // intercepts queue requests

	Objects        func(*perigee.Manifest) mailbox.Objects // the Durable Objects that a revision may call; may be nil
	OpenObjectLink func(function string)                   // prepares for calls to a function's objects, without blocking; may be nil

	Store   *bundle.Store
	Disk    *Disk
	Runtime *runtime.Runtime
	Egress  *egress.Egress
	Routes  *routeprofile.Service // receives the round trips of requests; may be nil
	Usage   *usage.Table          // tells which functions to load first; may be nil
	Control func(perigee.NodeID) http.RoundTripper
	RTT     func(perigee.NodeID) (time.Duration, bool)
	Metrics *Metrics
	Logger  *slog.Logger

	// Containers also need Usage.
	Containers   ContainerConfig
	SandboxOwner string             // identifies the node to the sandbox service, across restarts
	Lines        func(runtime.Line) // receives the output of containers
	Budgets      *billing.Budgets

	SignGood func(*record.GoodRevision) ([]byte, error) // adds this node's certificates and signs; nil = write no such records

	Purges  *purge.Service   // nil = guests cannot purge
	Domains *domains.Service // nil = guests cannot add domains

	OwnsCode func() bool // reports that no other process uses the Runtime's directory; nil = delete no compiled code

	Disposable  bool          // see node.Config
	UnloadDelay time.Duration // see node.Config
}

// NewReplicator returns a Replicator. Background reconciliation starts with Run.
func NewReplicator(cfg Config) *Replicator {
	r := &Replicator{
		cfg:                   cfg,
		wasm:                  wasmExecutor{cfg.Runtime},
		bindings:              newBindings(cfg),
		log:                   cfg.Logger,
		unloadDelay:           cmp.Or(cfg.UnloadDelay, unloadGracePeriod),
		foregroundLoads:       newLoadQueue(minForegroundLoads),
		backgroundLoads:       newLoadQueue(minBackgroundLoads),
		activeUploads:         semaphore.NewWeighted(maxActiveUploads),
		servedDifferences:     semaphore.NewWeighted(maxServedDifferences),
		runningLoads:          map[*runningLoad]time.Time{},
		loadWaiters:           map[perigee.RevisionID]int{},
		replicationInProgress: map[perigee.RevisionID]bool{},
		backoffs:              map[perigee.RevisionID]retryBackoff{},
		peerBannedUntil:       map[perigee.NodeID]time.Time{},
		pendingDeploys:        map[perigee.RevisionID]pendingDeploy{},
		bundleRefCounts:       map[perigee.Digest]int{},
		layerLeases:           map[layerLease]time.Time{},
		layerDownloads:        semaphore.NewWeighted(maxLayerDownloads),
		statusChanged:         make(chan struct{}, 1),
		needsBundleGC:         true,
		transferLimiter:       transferLimiter{byPeer: map[perigee.NodeID]int{}},
	}

	r.leases = newResidentLeases(cfg, r.isPending)
	r.containers = newContainerExecutor(cfg, r.requestRound)
	r.v8 = &v8Executor{wasm: r.wasm, containers: r.containers}
	r.containerLoads = map[*loadQueue]*loadQueue{r.foregroundLoads: newLoadQueue(minForegroundLoads), r.backgroundLoads: newLoadQueue(minForegroundLoads)}
	r.dormant = dormantContainers(cfg.Gossip.View(), cfg.Usage, time.Now()) // a restart must not start every container at once
	r.passes = r.cfg.Canaries.earlierPasses(cfg.Gossip.View())              // canary runs that passed before the restart are advertised again
	r.lifetimeCtx, r.cancelLifetime = context.WithCancel(context.Background())

	r.cfg.Canaries.onChange, r.cfg.Canaries.unanswered = r.publishStatus, r.unansweredRequests
	r.publishStatus()
	return r
}

// Run reconciles after each change of the View until ctx is canceled.
func (r *Replicator) Run(ctx context.Context) error {
	defer r.Stop()
	r.mu.Lock()
	r.startedAt = time.Now()
	if !r.stopped {
		r.goroutines.Go(func() { r.pruneUploads(r.lifetimeCtx) })
	}
	if r.containers.cfg.Socket != "" && !r.stopped {
		r.goroutines.Go(func() { r.watchSandbox(r.lifetimeCtx) })
	}
	r.mu.Unlock()
	r.postponeIdleLoads()

	changed := r.cfg.Gossip.Watch(ctx)
	tick := time.NewTicker(periodicReconcileInterval)
	defer tick.Stop()
	for thorough := true; ; {
		start := time.Now()
		var canaryDue <-chan time.Time
		if at := r.reconcile(start, thorough); !at.IsZero() {
			canaryDue = time.After(time.Until(at))
		}
		backoff.Sleep(ctx, min(max(minReconcileInterval, (reconcileDutyCycleDivisor-1)*time.Since(start)), maxReconcileDelay))
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			thorough = false
		case <-r.statusChanged:
			thorough = false
		case <-canaryDue:
			thorough = false
		case <-tick.C:
			thorough = true
		}
	}
}

// Stop cancels all work and waits for it to finish. It may be called more than once.
func (r *Replicator) Stop() {
	r.cancelLifetime()
	r.mu.Lock()
	r.stopped = true
	r.mu.Unlock()
	r.goroutines.Wait()
}

// NeededHere reports whether this node has a live revision that has not yet been copied to its new replicas.
func (r *Replicator) NeededHere(view *perigee.View) bool {
	plans := r.cfg.Plans.At(view)
	for _, fn := range view.Desired.Functions {
		h := r.lookup(fn.Live.ID)
		if h == nil {
			continue
		}
		others := plans.Plan(fn).Replicas
		if len(others) == 0 || slices.Contains(others, r.cfg.Self().ID) {
			continue // no other node is eligible, or this node is not draining
		}
		if !slices.ContainsFunc(others, func(id perigee.NodeID) bool {
			p := view.Observed.Nodes[id]
			return p != nil && p.Revisions[fn.Live.ID] >= Wanted(plans.Plan(fn), id)
		}) {
			return true
		}
	}
	return false
}

// replicateInBackground starts replicating a revision in the background, unless that is in progress, is in backoff, or
// no node has the bundle.
func (r *Replicator) replicateInBackground(rev *perigee.Revision, to perigee.Warmth, now time.Time) {
	if feature.CheckReadable(&rev.Manifest) != nil {
		return
	}

	onDisk := r.cfg.Store.HasRevision(rev)
	if (!onDisk || to == perigee.Warm) && r.checkNodeSupportsRuntime(rev) != nil {
		return
	}
	if !onDisk && len(r.Replicas(rev.ID)) == 0 {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	tooEarly := now.Before(r.backoffs[rev.ID].retryAt) || (!onDisk && now.Sub(r.startedAt) < downloadStartupDelay)
	if r.stopped || r.replicationInProgress[rev.ID] || tooEarly {
		return
	}

	r.replicationInProgress[rev.ID] = true
	r.goroutines.Go(func() {
		err := r.replicate(rev, to, "", r.backgroundLoads)
		r.mu.Lock()
		delete(r.replicationInProgress, rev.ID)
		r.mu.Unlock()
		r.requestRound()
		if err != nil && !errors.Is(err, errStopping) {
			r.log.Warn("failed to replicate a revision; will retry", "function", rev.Manifest.Name, "revision", rev.ID, "err", err)
		}
	})
}

// requestRound makes Run reconcile soon.
func (r *Replicator) requestRound() {
	select {
	case r.statusChanged <- struct{}{}:
	default: // a round is already pending
	}
}

// lookup returns the local state of a revision, or nil.
func (r *Replicator) lookup(id perigee.RevisionID) *localRevision { return r.revisions.get(id) }

// replicaState reports whether a revision is loaded (Warm), only stored (Held) or absent on this node.
func (r *Replicator) replicaState(id perigee.RevisionID) perigee.Warmth {
	if h := r.lookup(id); h != nil {
		return h.replicaState
	}
	return perigee.Absent
}

func (r *Replicator) unansweredRequests(id perigee.RevisionID) int {
	if h := r.lookup(id); h != nil {
		return int(h.unanswered.Load())
	}
	return 0
}

// CloseOutlets closes the guests' outbound connections. Call it after all work has stopped.
func (r *Replicator) CloseOutlets() {
	for _, h := range r.revisions.all() {
		h.transports.close()
	}
}
