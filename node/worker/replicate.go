// Package worker makes a node have the functions that the plan wants of it, and runs them: it fetches, admits, loads and
// tries revisions, hands them their secrets, says in the node's row what is here, and lets go of the rest. It does not
// plan (placement does), take deploys (package deploy does) or run guests itself (runtime does).
package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/egress"
	"github.com/perigee-edge/perigee/internal/guestcache"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/state"
)

// Replicator makes this node have what the plan wants of it: it fetches, admits and loads the
// revisions it is a holder of (ensure.go), and lets go of the others once their own holders have
// them (release.go). What is here it says in the node's row.
type Replicator struct {
	guestCache guestcache.Cache // for the Cache API of source programs

	self     func() perigee.NodeClaims
	gossip   *gossip.Gossip
	plans    *Plans
	rollouts *Rollouts
	trials   *Trials
	secrets  *Secrets
	state    *state.Service
	messages func(*perigee.Manifest, http.RoundTripper) http.RoundTripper
	store    *bundle.Store
	disk     *Disk
	runtime  *runtime.Runtime
	egress   *egress.Egress
	control  func(perigee.NodeID) http.RoundTripper
	rtt      func(perigee.NodeID) (time.Duration, bool)
	metrics  *Metrics
	log      *slog.Logger

	flight  singleflight.Group // by revision and warmth: one admission, one load
	fetches singleflight.Group // by bundle
	urgent  chan struct{}      // one place for each piece of work that somebody waits for
	quiet   chan struct{}      // and for each that nobody does
	life    context.Context    // ends with stop, and with it all work
	end     context.CancelFunc

	idle  idleTimes    // how long functions are idle here
	meter trafficMeter // belongs to the caller of traffic
	sends sends        // answers with slices to other nodes

	here holdings      // changed under mu
	news chan struct{} // has one place: something came that no round has told the cluster of

	started bool // what was live at the start has been tried, for which spares wait; only step uses it

	mu     sync.Mutex // guards the fields below and what holding says it guards
	work   sync.WaitGroup
	ended  bool // no work may start
	began  time.Time
	trying map[perigee.RevisionID]bool // work that nobody waits for is under way
	failed map[perigee.RevisionID]failure
	liars  map[perigee.NodeID]time.Time   // nodes that sent wrong slices, and until when they are not asked
	untold int                            // revisions of which the row has no room to speak
	coming map[perigee.RevisionID]arrival // deploys whose records are not written yet
	using  map[perigee.Digest]int         // bundles that are being stored or loaded
	swept  time.Time
	dirty  bool // there may be bundles that nothing needs
}

// holding is a revision that this node has.
type holding struct {
	rev    *perigee.Revision
	warmth perigee.Warmth // Held or Warm
	out    outlets        // if Warm
	values string         // which values of its secrets its guest has, if Warm
	used   atomic.Int64   // when a request last asked for it, in Unix nanoseconds
	short  atomic.Uint32  // idle times of less than a minute since they were last counted

	service service      // what its requests take
	busy    atomic.Int64 // what they took altogether, in nanoseconds

	rescue   time.Time // guarded by mu: until then it stays, though it was fetched for requests only
	unwanted time.Time // guarded by mu: since when nothing asks for it; zero = something does
	spare    bool      // guarded by mu: nobody runs it, but somebody may go back to it
}

// holdings are the revisions that a node has. Requests look without a lock.
type holdings struct{ byID sync.Map }

// get returns what is here of a revision, or nil.
func (hs *holdings) get(id perigee.RevisionID) *holding {
	h, _ := hs.byID.Load(id)
	got, _ := h.(*holding)
	return got
}

// set notes that a revision is here, or, with nil, that it is not.
func (hs *holdings) set(id perigee.RevisionID, h *holding) {
	if h == nil {
		hs.byID.Delete(id)
		return
	}
	hs.byID.Store(id, h)
}

func (hs *holdings) all() iter.Seq2[perigee.RevisionID, *holding] {
	return func(yield func(perigee.RevisionID, *holding) bool) {
		hs.byID.Range(func(id, h any) bool { return yield(id.(perigee.RevisionID), h.(*holding)) })
	}
}

// took counts a request that the guest was started for.
func (h *holding) took(d time.Duration, err error) {
	var full *runtime.Overload
	if errors.As(err, &full) {
		return
	}
	h.busy.Add(int64(d))
	if err == nil {
		h.service.add(d)
	}
}

// failure is a revision that could not be brought here.
type failure struct {
	err   error
	tries int
	next  time.Time
}

const (
	planInterval = 50 * time.Millisecond // at most one round in this time
	planShare    = 4                     // a round may take a quarter of the time, however many functions there are
	planLatest   = time.Second           // but the next one begins by then: the machine may have been busy with others
	sweepEvery   = 2 * time.Second       // retries and lets go even when the View stands still

	// settleTime is how long nothing is fetched after a start: while members are still coming in, a
	// plan over the few that are known wants too much of each.
	settleTime = 2 * time.Second

	maxUrgent = 4 // each piece of work has a module in memory
	maxQuiet  = 2 // the same for what nobody waits for
)

// Config says with what a replicator works.
type Config struct {
	Self     func() perigee.NodeClaims
	Gossip   *gossip.Gossip
	Plans    *Plans
	Rollouts *Rollouts
	Trials   *Trials
	Secrets  *Secrets
	State    *state.Service
	Messages func(m *perigee.Manifest, next http.RoundTripper) http.RoundTripper // sends what a guest posts to queues, and all else to next
	Store    *bundle.Store
	Disk     *Disk
	Runtime  *runtime.Runtime
	Egress   *egress.Egress
	Control  func(perigee.NodeID) http.RoundTripper
	RTT      func(perigee.NodeID) (time.Duration, bool)
	Metrics  *Metrics
	Logger   *slog.Logger
}

// NewReplicator returns a replicator that does nothing before run, unless it is asked.
func NewReplicator(cfg Config) *Replicator {
	r := &Replicator{
		self: cfg.Self, gossip: cfg.Gossip, plans: cfg.Plans, rollouts: cfg.Rollouts, trials: cfg.Trials, secrets: cfg.Secrets,
		state: cfg.State, messages: cfg.Messages, store: cfg.Store, disk: cfg.Disk, runtime: cfg.Runtime, egress: cfg.Egress,
		control: cfg.Control, rtt: cfg.RTT, metrics: cfg.Metrics, log: cfg.Logger,
		urgent: make(chan struct{}, maxUrgent), quiet: make(chan struct{}, maxQuiet),
		trying: map[perigee.RevisionID]bool{}, failed: map[perigee.RevisionID]failure{}, liars: map[perigee.NodeID]time.Time{},
		coming: map[perigee.RevisionID]arrival{}, using: map[perigee.Digest]int{},
		news: make(chan struct{}, 1), dirty: true, sends: sends{byPeer: map[perigee.NodeID]int{}},
	}
	r.life, r.end = context.WithCancel(context.Background())
	r.trials.told = r.tell
	r.tell()
	return r
}

// Run follows the View until ctx ends.
func (r *Replicator) Run(ctx context.Context) error {
	defer r.Stop()
	r.mu.Lock()
	r.began = time.Now()
	r.mu.Unlock()
	changed := r.gossip.Watch(ctx)
	tick := time.NewTicker(sweepEvery)
	defer tick.Stop()
	for thorough := true; ; {
		start := time.Now()
		r.step(start, thorough)
		control.Pause(ctx, min(max(planInterval, (planShare-1)*time.Since(start)), planLatest))
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			thorough = false
		case <-r.news:
			thorough = false
		case <-tick.C:
			thorough = true
		}
	}
}

// Stop ends all work and waits for it. It may be called more than once.
func (r *Replicator) Stop() {
	r.end()
	r.mu.Lock()
	r.ended = true
	r.mu.Unlock()
	r.work.Wait()
}

// aim is what a round wants of one revision.
type aim struct {
	warmth perigee.Warmth // to reach; Absent = what is here is enough
	keep   bool
	spare  bool // it is kept for the case that somebody goes back to it; its code need not stay loaded
}

// step compares the plan with what is here, starts what is missing and lets go of the rest. A
// thorough one looks at the disk, too. The cluster hears what is here then.
func (r *Replicator) step(now time.Time, thorough bool) {
	r.trials.settle(now)
	view := r.gossip.View()
	r.rollouts.refresh(view)
	plans := r.plans.At(view)
	aims := map[perigee.RevisionID]aim{}
	here := map[*perigee.Function]placement.Plan{}
	warm := r.warmByName()
	missing := 0
	_, full := r.disk.State()
	for _, fn := range view.Desired.Functions {
		plan := plans.Plan(fn)
		mine := r.rollouts.On(view, fn, r.self().ID)
		if mine != fn {
			r.aimNext(fn, plan, aims, now)
		}
		if full && Wanted(plan, r.self().ID) == perigee.Absent {
			r.aimStored(view, fn, aims, now)
		}
		if mine == nil {
			continue
		}
		a := r.aim(view, mine, plan)
		aims[mine.Live.ID] = a
		have := r.warmth(mine.Live.ID)
		if have < a.warmth {
			missing++
			for _, id := range warm[mine.Name] { // who has not heard of the new one yet still asks for them
				if id != mine.Live.ID {
					aims[id] = aim{keep: true}
				}
			}
		}
		if h := r.have(mine.Live.ID); h != nil && h.warmth == perigee.Warm && h.values != versions(view.Desired, &mine.Live.Manifest) && len(view.Desired.Unset(&mine.Live.Manifest)) == 0 {
			r.try(mine.Live, perigee.Warm, now)
		}
		if h := r.have(mine.Live.ID); a.warmth == perigee.Held && have == perigee.Held && r.idle.awaited(h, now) {
			r.try(mine.Live, perigee.Warm, now)
		}
		if have < a.warmth || thorough && a.warmth > perigee.Absent && !r.store.Has(mine.Live.Bundle) {
			r.try(mine.Live, a.warmth, now)
		}
		here[mine] = plan
	}
	r.mu.Lock()
	idle := len(r.trying) == 0
	r.mu.Unlock()
	for fn, plan := range here {
		r.aimSpares(fn, plan, aims, now)
	}
	r.release(view, aims, now)
	r.tell()
	r.started = r.started || idle
	if thorough {
		r.tidy(view, aims, now)
	}
	r.metrics.revisions(r.here.all(), missing)
}

// aim decides what this node should have of a function's live revision.
func (r *Replicator) aim(view *perigee.View, fn *perigee.Function, plan placement.Plan) aim {
	self := r.self()
	if want := Wanted(plan, self.ID); want > perigee.Absent {
		return aim{warmth: want, keep: true}
	}
	if _, ok := placement.Allowed(fn.Policy(), self, view.Desired.Regions); !ok || covered(view, fn, plan) {
		return aim{}
	}
	// Make before break: what is here stays until every holder has it. That holds for a bundle on
	// disk after a restart, too: others may have none.
	if r.warmth(fn.Live.ID) == perigee.Absent && r.store.Has(fn.Live.Bundle) {
		return aim{warmth: perigee.Held, keep: true}
	}
	return aim{keep: true}
}

// aimNext has a holder keep the bundle of a live revision that it is not to run yet, if it ever is.
func (r *Replicator) aimNext(fn *perigee.Function, plan placement.Plan, aims map[perigee.RevisionID]aim, now time.Time) {
	if Wanted(plan, r.self().ID) == perigee.Absent {
		return
	}
	aims[fn.Live.ID] = aim{warmth: perigee.Held, keep: true, spare: true}
	if state, _ := r.trials.state(fn.Live.ID); state != perigee.TrialFailed && r.warmth(fn.Live.ID) == perigee.Absent {
		r.try(fn.Live, perigee.Held, now)
	}
}

// aimStored has a node with a full disk say what rests on it: after a start nobody knows that yet, and plans
// take such a node for what it has only.
func (r *Replicator) aimStored(view *perigee.View, fn *perigee.Function, aims map[perigee.RevisionID]aim, now time.Time) {
	if !r.allowed(view, &holding{rev: fn.Live}) || !r.store.Has(fn.Live.Bundle) {
		return
	}
	aims[fn.Live.ID] = aim{warmth: perigee.Held, keep: true}
	if state, _ := r.trials.state(fn.Live.ID); state != perigee.TrialFailed && r.warmth(fn.Live.ID) == perigee.Absent {
		r.try(fn.Live, perigee.Held, now)
	}
}

// aimSpares has holders keep the bundles of revisions that somebody may go back to.
func (r *Replicator) aimSpares(fn *perigee.Function, plan placement.Plan, aims map[perigee.RevisionID]aim, now time.Time) {
	if Wanted(plan, r.self().ID) == perigee.Absent {
		return
	}
	for _, rev := range fn.Kept {
		if _, aimed := aims[rev.ID]; aimed { // as the previous one it is warm for another while
			continue
		}
		aims[rev.ID] = aim{warmth: perigee.Held, keep: true, spare: true}
		if r.started && r.warmth(rev.ID) == perigee.Absent {
			r.try(rev, perigee.Held, now)
		}
	}
}

// covered reports whether all planned holders have a function's live revision, and there are some.
func covered(view *perigee.View, fn *perigee.Function, plan placement.Plan) bool {
	for _, id := range plan.Holders {
		if p := view.Observed.Nodes[id]; p == nil || p.Revisions[fn.Live.ID] < Wanted(plan, id) {
			return false
		}
	}
	return len(plan.Holders) > 0
}

// warmByName lists the revisions that are warm here, by function.
func (r *Replicator) warmByName() map[string][]perigee.RevisionID {
	warm := map[string][]perigee.RevisionID{}
	for id, h := range r.here.all() {
		if h.warmth == perigee.Warm {
			warm[h.rev.Manifest.Name] = append(warm[h.rev.Manifest.Name], id)
		}
	}
	return warm
}

// NeededHere reports whether a live revision is here, wanted elsewhere, and nowhere else yet.
func (r *Replicator) NeededHere(view *perigee.View) bool {
	plans := r.plans.At(view)
	for _, fn := range view.Desired.Functions {
		h := r.have(fn.Live.ID)
		if h == nil {
			continue
		}
		others := plans.Plan(fn).Holders
		if len(others) == 0 || slices.Contains(others, r.self().ID) {
			continue // nobody else may have it, or this node does not drain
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

// try starts to bring a revision here, unless that is under way, failed a moment ago, or can't work
// since nobody has it.
func (r *Replicator) try(rev *perigee.Revision, to perigee.Warmth, now time.Time) {
	onDisk := r.store.Has(rev.Bundle)
	if !onDisk && len(r.Holders(rev.ID)) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ended || r.trying[rev.ID] || now.Before(r.failed[rev.ID].next) || !onDisk && now.Sub(r.began) < settleTime {
		return
	}
	r.trying[rev.ID] = true
	r.work.Go(func() {
		err := r.bring(rev, to, "", r.quiet)
		r.mu.Lock()
		delete(r.trying, rev.ID)
		r.mu.Unlock()
		select {
		case r.news <- struct{}{}:
		default: // the next round tells of this, too
		}
		if err != nil && !errors.Is(err, errStopping) {
			r.log.Warn("failed to replicate a revision; will retry", "function", rev.Manifest.Name, "revision", rev.ID, "err", err)
		}
	})
}

// have returns what this node has of a revision, or nil.
func (r *Replicator) have(id perigee.RevisionID) *holding { return r.here.get(id) }

// warmth returns how warm a revision is here.
func (r *Replicator) warmth(id perigee.RevisionID) perigee.Warmth {
	if h := r.have(id); h != nil {
		return h.warmth
	}
	return perigee.Absent
}

// tell tells the cluster what is here and how trials go.
func (r *Replicator) tell() {
	r.mu.Lock() // the later of two that tell knows more
	defer r.mu.Unlock()
	warmth := map[perigee.RevisionID]perigee.Warmth{}
	for id, h := range r.here.all() {
		warmth[id] = h.warmth
	}
	r.untold = len(warmth) - gossip.MaxRevisions
	for _, id := range r.sparesLocked(r.untold) {
		delete(warmth, id)
	}
	trials := r.trials.row()
	r.gossip.SetRow(func(row *perigee.Row) { row.Revisions, row.Trials = warmth, trials })
}

// sparesLocked returns so many of the revisions that are here for the case that somebody goes back to them, the
// oldest first. The caller holds mu.
func (r *Replicator) sparesLocked(most int) []perigee.RevisionID {
	if most <= 0 {
		return nil
	}
	var spares []*perigee.Revision
	for _, h := range r.here.all() {
		if h.spare && h.warmth == perigee.Held {
			spares = append(spares, h.rev)
		}
	}
	slices.SortFunc(spares, func(a, b *perigee.Revision) int {
		return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.ID, b.ID))
	})
	var ids []perigee.RevisionID
	for _, rev := range spares[:min(most, len(spares))] {
		ids = append(ids, rev.ID)
	}
	return ids
}

// RowWorry says that the cluster does not know all that this node has.
func (r *Replicator) RowWorry() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.untold <= 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s has %d revisions more than the %d that it can advertise, so other nodes cannot "+
		"find the oldest ones here for a rollback: remove unused functions (perigee rm), or add nodes",
		r.self().ID, r.untold, gossip.MaxRevisions)}
}

// CloseOutlets ends the connections of guests to others, after the end of all work.
func (r *Replicator) CloseOutlets() {
	for _, h := range r.here.all() {
		h.out.close()
	}
}
