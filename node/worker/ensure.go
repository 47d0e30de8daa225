package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/engine"
	"github.com/perigee-edge/perigee/internal/zoneinfo"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime"
)

// errStopping is returned for work that the end of the node ends.
var errStopping = errors.New("the node is stopping")

const (
	// DeployTime is how long a deploy may take.
	DeployTime = 10 * time.Minute

	// The records must not overtake the news that a holder is warm, or gateways would know a live
	// revision that nobody has. The news is sent first, the same ways; HeadStart is for Views to be
	// rebuilt, which happens up to 20 times a second.
	HeadStart = 100 * time.Millisecond

	// The time that fetching a revision's bundle may take: for the connection, and for its bytes. Compiling
	// and loading it take what they take: package runtime ends what is stuck.
	workTime   = 3 * time.Minute
	timePerMiB = time.Second

	firstRetry  = time.Second // after a failure, doubled with each up to
	maxRetry    = time.Minute
	slowRetry   = 16 * time.Minute // the same for what this node was too slow to compile
	refuseRetry = 10 * time.Minute // what was refused is refused again, until this node is upgraded
)

// Ensure brings a revision to a warmth here: fetch, verify, admit, load. from is a node that is known
// to have the bundle; "" = ask those that say so. Concurrent calls share the work, which goes on when
// one of them gives up.
func (r *Replicator) Ensure(ctx context.Context, rev *perigee.Revision, to perigee.Warmth, from perigee.NodeID) error {
	if r.warmth(rev.ID) >= to {
		return nil
	}
	done := r.flight.DoChan(string(rev.ID)+" "+to.String(), func() (any, error) {
		if !r.enter() {
			return nil, errStopping
		}
		defer r.work.Done()
		defer r.tell() // who waits for it may send requests at once
		return nil, r.bring(rev, to, from, r.urgent)
	})
	select {
	case res := <-done:
		return res.Err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// demand makes a live revision warm for a request. A failure is remembered, so that requests for what
// can't be had cost little.
func (r *Replicator) demand(ctx context.Context, rev *perigee.Revision) error {
	view := r.gossip.View()
	if rule, ok := placement.Allowed(policyOf(view, rev), r.self(), view.Desired.Regions); !ok {
		return errors.New(rule)
	}
	r.mu.Lock()
	f := r.failed[rev.ID]
	r.mu.Unlock()
	if time.Now().Before(f.next) {
		return f.err
	}
	if err := r.Ensure(ctx, rev, perigee.Warm, ""); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if h := r.have(rev.ID); h != nil {
		h.rescue = time.Now().Add(rescueTime)
	}
	return nil
}

// WarmUp makes a live revision warm in the background, for the requests that come next. It returns at
// once and does nothing while that is under way, failed a moment ago, or is not allowed here.
func (r *Replicator) warmUp(rev *perigee.Revision) {
	r.mu.Lock()
	busy := r.ended || r.trying[rev.ID] || time.Now().Before(r.failed[rev.ID].next)
	if !busy {
		r.trying[rev.ID] = true
		r.work.Go(func() {
			ctx, cancel := context.WithTimeout(r.life, workTime)
			defer cancel()
			err := r.demand(ctx, rev)
			r.mu.Lock()
			delete(r.trying, rev.ID)
			r.mu.Unlock()
			if err != nil && !errors.Is(err, errStopping) {
				r.log.Debug("background warm-up failed", "function", rev.Manifest.Name, "revision", rev.ID, "err", err)
			}
		})
	}
	r.mu.Unlock()
}

// unloaded notes that the runtime has let go of a revision by itself, which stays held.
func (r *Replicator) unloaded(h *holding) {
	defer r.tell()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.have(h.rev.ID) == h && h.warmth == perigee.Warm {
		held := &holding{rev: h.rev, warmth: perigee.Held, rescue: h.rescue, unwanted: h.unwanted}
		held.used.Store(h.used.Load())
		r.here.set(h.rev.ID, held)
		h.out.close()
	}
}

// enter counts one more piece of work, unless the replicator has stopped.
func (r *Replicator) enter() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ended {
		r.work.Add(1)
	}
	return !r.ended
}

// Use keeps a bundle from being swept until the returned function is called.
func (r *Replicator) Use(d perigee.Digest) (release func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.using[d]++
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.using[d]--; r.using[d] == 0 {
			delete(r.using, d)
		}
	}
}

// bring does the work of ensure, when one of the places is free.
func (r *Replicator) bring(rev *perigee.Revision, to perigee.Warmth, from perigee.NodeID, places chan struct{}) error {
	defer r.Use(rev.Bundle)()
	view := r.gossip.View()
	fn := view.Desired.Functions[rev.Manifest.Name]
	proven := func() bool { return fn != nil && fn.Live.ID == rev.ID && r.rollouts.proven(view, fn, r.self().ID) }
	if err := r.trials.expect(rev.ID, proven); err != nil {
		return err
	}
	select {
	case places <- struct{}{}:
		defer func() { <-places }()
	case <-r.life.Done():
		return errStopping
	}
	err := r.fetchAndLoad(rev, to, from)
	if errors.Is(err, bundle.ErrCorrupt) { // it rotted on the disk, and is not in the store any more
		err = r.fetchAndLoad(rev, to, from)
	}
	if r.life.Err() != nil {
		return errStopping
	}
	r.note(rev.ID, err)
	return err
}

func (r *Replicator) fetchAndLoad(rev *perigee.Revision, to perigee.Warmth, from perigee.NodeID) error {
	ctx, cancel := context.WithTimeout(r.life, workTime+timePerMiB*time.Duration(rev.Size/perigee.MiB))
	defer cancel()
	if err := r.Fetch(ctx, rev, from); err != nil {
		return err
	}
	return r.load(r.life, rev, to)
}

// note remembers how an attempt went.
func (r *Replicator) note(id perigee.RevisionID, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		delete(r.failed, id)
		return
	}
	f := r.failed[id]
	wait := min(firstRetry<<min(f.tries, 6), maxRetry)
	if errors.Is(err, runtime.ErrUnfinished) {
		wait = min(maxRetry<<min(f.tries, 4), slowRetry)
	}
	var refused *runtime.ErrRefused
	if errors.As(err, &refused) || errors.Is(err, runtime.ErrQuarantined) || errors.Is(err, errFailedTrial) {
		wait = refuseRetry
	}
	r.failed[id] = failure{err: err, tries: f.tries + 1, next: time.Now().Add(wait)}
}

// LastError returns why a revision could not be brought here when it was last tried, or nil.
func (r *Replicator) LastError(id perigee.RevisionID) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failed[id].err
}

// load admits a revision whose bundle is in the store, and loads it if it is to be warm.
func (r *Replicator) load(ctx context.Context, rev *perigee.Revision, to perigee.Warmth) error {
	name := rev.Manifest.Name
	values := versions(r.gossip.View().Desired, &rev.Manifest)
	old := r.have(rev.ID)
	again := old != nil && old.warmth == perigee.Warm && to == perigee.Warm && old.values != values // its secrets have changed
	if r.warmth(rev.ID) >= to && !again {
		return nil // only its bundle was missing
	}
	start := time.Now()
	b, err := r.store.Load(rev.Bundle)
	if err != nil {
		return fmt.Errorf("read the bundle of %s %s: %w", name, rev.ID, err)
	}
	spec := runtime.Spec{
		Function: name, Digest: rev.Bundle, Wasm: b.Wasm, Program: r.program(rev, b), Files: zoneinfo.Files(b.Files),
		Limits: rev.Manifest.Limits, Isolation: rev.Manifest.Isolation,
	}
	if state, _ := r.trials.state(rev.ID); to == perigee.Held || state != perigee.TrialNone { // else loading it is enough
		if err := r.admit(ctx, &spec); err != nil {
			return fmt.Errorf("%s %s on %s: %w", name, rev.ID, r.self().ID, err)
		}
	}
	h := &holding{rev: rev, warmth: to, values: values}
	h.used.Store(start.UnixNano())
	if old != nil && old.warmth == perigee.Held && to == perigee.Warm && old.used.Load() > 0 {
		h.used.Store(old.used.Load()) // it may be loaded before a request comes
	}
	if to == perigee.Warm {
		if h.out, err = r.newOutlets(rev, b); err != nil {
			return fmt.Errorf("%s %s on %s: %w", name, rev.ID, r.self().ID, err)
		}
		asking, cancel := context.WithTimeout(ctx, workTime) // other nodes may have to hand over keys
		env, err := r.secrets.env(asking, &rev.Manifest)
		cancel()
		if err != nil {
			return fmt.Errorf("%s %s on %s: %w", name, rev.ID, r.self().ID, err)
		}
		if spec.Env, spec.Outbound, spec.Dial = env, h.out.guest, h.out.dialer(); b.Source != nil {
			spec.Program.Files = engine.Files(b.Source, env)
			if spec.Dial != nil {
				spec.Resolve = h.out.sender.Resolve
			}
		}
		load := r.start
		if again {
			load = func(ctx context.Context, rev *perigee.Revision, spec runtime.Spec) error {
				return r.runtime.Reload(ctx, rev.ID, spec)
			}
		}
		if err := load(ctx, rev, spec); err != nil {
			return fmt.Errorf("%s %s on %s: %w", name, rev.ID, r.self().ID, err)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.warmth(rev.ID) < to || again { // not if it became warm while it was admitted
		r.here.set(rev.ID, h)
		r.log.Info("revision available", "function", name, "revision", rev.ID, "warmth", to.String(), "dur", time.Since(start))
	}
	if to == perigee.Warm && r.trials.asks(rev.ID) && !r.ended {
		r.work.Go(func() { r.probe(rev, h) })
	}
	return nil
}

// admit has the module of a revision compiled, or the engine that it runs on.
func (r *Replicator) admit(ctx context.Context, spec *runtime.Spec) error {
	if spec.Program != nil {
		return r.runtime.AdmitProgram(ctx, spec.Digest, spec.Program)
	}
	_, err := r.runtime.Admit(ctx, spec.Digest, spec.Wasm)
	return err
}

// start loads a revision, under trial if it is the first time. That it is tried is on disk, and on its
// way to the other nodes, before its code can do anything.
func (r *Replicator) start(ctx context.Context, rev *perigee.Revision, spec runtime.Spec) error {
	fn := r.gossip.View().Desired.Functions[rev.Manifest.Name]
	first := fn == nil || fn.Live.ID == rev.ID && len(fn.Kept) == 0
	forced := fn != nil && fn.Live.ID == rev.ID && fn.Rollout == placement.RolloutAll
	ask := rev.Manifest.Health != "" || fn == nil || fn.Live.ID != rev.ID // what is live has answered where it was deployed
	if err := r.trials.begin(rev.ID, first, ask, forced); err != nil {
		return err
	}
	if state, _ := r.trials.state(rev.ID); state == perigee.Trying && len(r.gossip.View().Observed.Nodes) > 1 {
		r.tell()
		control.Pause(ctx, HeadStart)
	}
	err := r.runtime.Load(ctx, rev.ID, spec)
	if errors.Is(err, runtime.ErrQuarantined) {
		r.trials.fail(rev.ID, err.Error())
	}
	r.trials.loaded(rev.ID, err)
	return err
}

// Room returns an error, which says what to do, unless a revision's bundle is here or has its place.
func (r *Replicator) Room(rev *perigee.Revision) error {
	if r.store.Has(rev.Bundle) {
		return nil
	}
	return r.disk.room(rev.Size)
}

// Holders lists the other nodes that say they have a revision, nearest first.
func (r *Replicator) Holders(id perigee.RevisionID) []perigee.NodeID {
	var out []perigee.NodeID
	self := r.self().ID
	for node, p := range r.gossip.View().Observed.Nodes {
		if node != self && p.Revisions[id] >= perigee.Held && (p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect) {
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
		if d, ok := r.rtt(id); ok {
			distance[id] = d
		}
	}
	return slices.SortedFunc(slices.Values(ids), func(a, b perigee.NodeID) int {
		return cmp.Or(cmp.Compare(distance[a], distance[b]), cmp.Compare(a, b))
	})
}
