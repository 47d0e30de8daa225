package group

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	reconcileInterval = time.Second
	// fullCheckInterval is how often all functions are checked, including those for which no change was reported.
	fullCheckInterval = 15 * time.Second
	reopenDelay       = 10 * time.Second
	scrubInterval     = 24 * time.Hour
	// missingReplicaDelay gives this node's View time to catch up before the node concludes that its replica is
	// missing.
	missingReplicaDelay = 3 * time.Second
)

// Run keeps the replicas in line with the cluster until ctx is canceled. It announces new primaries, calls the
// maintenance functions of each Kind, and converts the data of earlier releases.
func (s *Service) Run(ctx context.Context) error {
	var scrubbing sync.WaitGroup
	defer scrubbing.Wait()
	scrubbing.Go(func() { s.scrubPeriodically(ctx) })
	r := reconciler{
		Service:             s,
		seed:                maphash.MakeSeed(),
		upkeep:              map[Key]upkeepState{},
		replicaMissingSince: map[Key]time.Time{},
	}
	viewChanged := s.cfg.Watch(ctx)
	ticker := time.NewTicker(reconcileInterval)
	defer ticker.Stop()
	for ticked := true; ctx.Err() == nil; {
		r.reconcile(time.Now(), ticked)
		var locked <-chan time.Time
		if r.dirLockedByOldProcess {
			locked = time.After(lockPollInterval)
		}
		select {
		case <-viewChanged:
			ticked = false
		case <-s.changedFunctions.signal:
			ticked = false
		case <-ticker.C:
			ticked = true
		case <-locked:
		case <-ctx.Done():
		}
	}
	return nil
}

// reconciler holds what Service.Run remembers between its passes over the replicas.
type reconciler struct {
	*Service
	seed                  maphash.Seed
	desired               *perigee.Desired // the desired state seen in the last pass
	nodesFingerprint      uint64           // fingerprint of the nodes in the last pass
	fullCheckAt           time.Time
	nextOpenAttemptAt     time.Time // when to try again to open the directory
	dirLockedByOldProcess bool      // the previous process still has the directory

	upkeep              map[Key]upkeepState // when each function's data next needs maintenance
	replicaMissingSince map[Key]time.Time   // since when this node has been the primary without a replica

	unusedSince       map[*replica.Group]time.Time // see closeUnusedGroups
	groupMissingSince map[string]time.Time         // see foundSubstitutes
}

// reconcile makes one pass over this node's replicas. ticked is set if the timer has caused the pass.
func (r *reconciler) reconcile(now time.Time, ticked bool) {
	if ticked {
		r.admission.expire(now) // forgets unused write windows
	}

	if now.Before(r.nextOpenAttemptAt) {
		return
	}
	st, err := r.OpenExisting()
	r.dirLockedByOldProcess = errors.Is(err, ErrLocked)
	if r.dirLockedByOldProcess || r.jobs.ctx.Err() != nil {
		return
	}
	if err != nil {
		r.nextOpenAttemptAt = now.Add(reopenDelay)
		r.log.Error("cannot open the state directory; retrying", "err", err)
		return
	}

	// The records and the nodes can affect every group. Otherwise, only the changed groups need a full check.
	v, changed := r.cfg.View(), r.changedFunctions.take()
	nodes := r.fingerprintNodes(v)
	cachesExpired := ticked && r.returning.update(v, now)
	fullCheck := v.Desired != r.desired || nodes != r.nodesFingerprint || cachesExpired || now.After(r.fullCheckAt)
	if fullCheck {
		r.desired, r.nodesFingerprint, r.fullCheckAt = v.Desired, nodes, now.Add(fullCheckInterval)
		r.notifyLocalReadersOfView()
		for _, k := range r.kinds {
			// Expire drops only cached data.
			if k.Expire != nil {
				k.Expire(now)
			}
		}
	}

	awaitsReplicas := func() bool { return r.legacy.Pending() || len(r.replicaMissingSince) > 0 }
	mayHaveChanged := fullCheck || len(changed) > 0
	if mayHaveChanged || (ticked && awaitsReplicas()) {
		r.findMissingReplicas(v, st, now)
	}
	r.reservations.expire(v, now)
	if fullCheck || len(r.groupMissingSince) > 0 {
		r.foundSubstitutes(v, now)
	}
	if st == nil { // this node has never stored any state
		return
	}

	if fullCheck {
		// The groups that this node leads choose their members again.
		st.Replicas.Replan()
		r.jobs.start("review refusals", "", r.reviewRefusals)
		r.jobs.start("cleanup", "", func(ctx context.Context) { r.maintainStateDirectory(ctx, st) })
	}
	if r.legacy.Pending() && (fullCheck || ticked) {
		// This converts the buckets of all functions from the format of an earlier release, in the background.
		r.legacy.Convert("")
	}
	if ticked && !cachesExpired { // a primary that has waited first plans its return
		r.followTraffic(v, now) // may move primaries toward their callers
	}
	if ticked {
		r.closeUnusedGroups(v, st, now)
	}

	for _, g := range st.Replicas.Running() {
		groupChanged := fullCheck || changed[g.Name()]
		if groupChanged || ticked {
			r.checkGroup(v, g, now, groupChanged)
		}
	}
}

// fingerprintNodes summarizes the properties of the nodes that affect the choice of members, or upkeep.
func (r *reconciler) fingerprintNodes(v *perigee.View) (sum uint64) {
	type properties struct {
		id                   perigee.NodeID
		state                perigee.NodeState
		draining, full, twin bool
		level                uint32
		clockDiffers         bool
	}
	for id, p := range v.Observed.Nodes {
		sum += maphash.Comparable(r.seed, properties{id, p.State, p.Draining, p.Full, p.Twin != "", p.Manifests, clockDiffers(p)})
	}
	verdict, _ := r.cfg.Clock.Verdict()
	return sum + uint64(verdict)
}

// checkGroup compares a replica with the cluster's records, and starts the job that brings them into agreement.
func (r *reconciler) checkGroup(v *perigee.View, g *replica.Group, now time.Time, changed bool) {
	key, status := KeyOf(g), g.Status()
	h := key.LatestPrimary(v)
	isRecordedPrimary := h != nil && h.Node == r.cfg.Self.ID

	switch {
	case key.isDeleted(v, status), key.hasRetired(v, status.Group):
		// The group was deleted with its function, or is a cell that has closed.
		delete(r.upkeep, key)
		r.jobs.start("delete", key.String(), func(context.Context) { r.deleteReplica(g) })
	case r.isSuperseded(v, key, status):
		// A newer group has replaced this one. The replica stops, and its data is kept for export.
		r.jobs.start("set aside", key.String(), func(context.Context) { g.SetAside() })
	case !key.admits(v, status.Group): // the registry in this View is out of date
	case status.IsLeader && status.Settings.ClosedAt != 0:
		r.startMarking(key, status)
	case status.IsLeader && h != nil && IDOf(h) > status.Group:
		// The other group has the higher ID, yet has not superseded this one; see outweighs.
		// That happens if a lone node drew its ID in the same generation, and this group has several nodes. This group then
		// takes an ID in the next generation.
		r.jobs.start("supersede", key.String(), func(ctx context.Context) {
			if err := r.supersedeLoneRival(ctx, g); err != nil && ctx.Err() == nil {
				r.log.Warn("cannot supersede state that a lone node has founded; retrying", "function", key.String(), "err", err)
			}
		})
	case status.Orphaned && h != nil && namesOnlyMembers(h, status):
		// This learner's sole voter has turned out to be an old copy, so only a promotion revives the group.
		// If the record named a node that is not a member here, this replica might have been removed while it was away.
		r.jobs.start("take over", key.String(), func(ctx context.Context) {
			if err := r.Promote(ctx, key, false); err != nil && ctx.Err() == nil {
				r.log.Warn("cannot take over from an outdated primary; retrying", "function", key.String(), "err", err)
			}
		})
	case status.IsLeader:
		r.reportMove(key.String(), status) // the previous primary may be gone, so the new one reports an automatic move
		functionExists := v.Desired.Functions[key.Function] != nil
		needsRecord := h != nil || key.Cell != 0 || functionExists
		if claimIsOutdated(h, status, r.cfg.Self.ID) && needsRecord {
			r.startAnnouncement(key, g)
		}
		if last := r.upkeep[key]; changed || last.isDue(status.Applied, now) {
			r.upkeep[key] = r.startUpkeep(v, g, now, last)
		}
	case errors.Is(status.Fault, store.ErrDamaged) && isRecordedPrimary && h.Standby != "":
		// The primary's copy is too damaged for a normal leadership transfer.
		r.askStandbyToTakeOver(key, h.Standby, status.Applied)
	case status.Leader == "" && h != nil && changed && !status.AwaitsTurn:
		g.Ask(h.Node) // all members that the replica knows may have been replaced
		fallthrough
	default:
		delete(r.upkeep, key)
	}
}

// startAnnouncement records this node as the primary in the background, unless the group is still being founded.
func (r *reconciler) startAnnouncement(key Key, g *replica.Group) {
	r.jobs.start("announce", key.String(), func(ctx context.Context) {
		if _, busy := r.founding.Load(key.String()); busy {
			return
		}
		if err := r.announcePrimary(ctx, g); err != nil && ctx.Err() == nil {
			r.log.Warn("cannot announce this node as the primary; retrying", "function", key.String(), "err", err)
		}
	})
}

// standbyOf returns the member to name as the standby in the Primary record. It keeps the current standby if possible.
func standbyOf(h *perigee.Primary, status replica.Status, self perigee.NodeID) (standby perigee.NodeID) {
	best := 0
	for _, m := range status.Members {
		named, score := h != nil && h.Standby == m.Node && IDOf(h) == status.Group, 0
		switch {
		case m.Node == self || m.Lost:
		case named && m.SilentSince.IsZero():
			score = 4
		case m.Current:
			score = 3
		case named:
			score = 2
		case m.Voter || (h != nil && h.Node == m.Node): // this member has had a complete copy of the state
			score = 1
		}
		if score > best {
			standby, best = m.Node, score
		}
	}
	return standby
}

func claimIsOutdated(h *perigee.Primary, status replica.Status, self perigee.NodeID) bool {
	if h == nil || h.Node != self || IDOf(h) != status.Group {
		return h == nil || IDOf(h) <= status.Group
	}
	return h.Standby != standbyOf(h, status, self) || versionOf(h.Cells) < versionOf(status.Settings.Cells)
}

// announcePrimary publishes a Primary record that names this node as the primary, if it leads the Raft group and the View
// does not show that yet. Report shows a failure.
func (s *Service) announcePrimary(ctx context.Context, g *replica.Group) (err error) {
	status, h, self := g.Status(), KeyOf(g).LatestPrimary(s.cfg.View()), s.cfg.Self.ID
	if s.cfg.Claim == nil || !status.IsLeader || !claimIsOutdated(h, status, self) {
		return nil
	}
	number := claimNumber(h, status.Group, leadershipTerm(status))
	contested := h != nil && h.Node != self && namesLaterLeader(h, status)
	if contested {
		if err := s.checkRivals(ctx, g, h); err != nil {
			return err
		}
		number = max(number, numberAfter(h))
	} else if h != nil && h.Node == self && IDOf(h) == status.Group {
		number = max(number, h.Number)
		if status.Voters() == 1 { // an old copy must not gain on its successor
			number = h.Number
		}
	}
	if contested || status.Term >= maxClaimTerm { // the number does not keep a deposed leader from winning
		probe, cancel := context.WithTimeout(ctx, failoverWait)
		defer cancel()
		if err := g.Barrier(probe); err != nil {
			return err
		}
	}
	if err = s.claim(ctx, g, number, standbyOf(h, status, self)); err != nil {
		s.claimErrors.Store(KeyOf(g), err)
	} else {
		s.claimErrors.Delete(KeyOf(g))
	}
	return err
}

// claim publishes a Primary record.
func (s *Service) claim(ctx context.Context, g *replica.Group, number uint64, standby perigee.NodeID) error {
	key := KeyOf(g)
	lock, _ := s.claiming.LoadOrStore(key, &sync.Mutex{})
	lock.(*sync.Mutex).Lock() // a node's last record wins, so it must have the latest registry
	defer lock.(*sync.Mutex).Unlock()
	if h := key.LatestPrimary(s.cfg.View()); h != nil && h.Node == s.cfg.Self.ID && IDOf(h) > g.Status().Group {
		return nil // this node has replaced the group in the meantime
	}
	switch registry := g.Status().Settings.Cells; {
	case key.Cell == 0 && registry == nil:
		return s.cfg.Claim(ctx, key.Function, number, standby)
	case s.cfg.ClaimCell == nil:
		return errors.New("the state service is configured without cells")
	default:
		return s.cfg.ClaimCell(ctx, perigee.CellKey(key), perigee.Primary{Number: number, Standby: standby, Cells: registry})
	}
}

// AnnounceNewGroup announces a group that this node has just made from existing data. That group has already replaced the
// previous one, so a failure here is not a failure of the operator's command: Run tries again, and Report shows the cause.
func (s *Service) AnnounceNewGroup(ctx context.Context, key Key) {
	if err := s.announceOnceLeader(ctx, key); err != nil {
		s.log.Warn("cannot announce this node as the primary; retrying", "function", key.String(), "err", err)
	}
}

func (s *Service) announceOnceLeader(ctx context.Context, key Key) error {
	g, err := s.awaitLeadership(ctx, key)
	if err != nil {
		if key.LatestPrimary(s.cfg.View()) != nil && s.primaryOf(s.cfg.View(), key) != s.cfg.Self.ID {
			return nil // another node has already become the primary
		}
		return err
	}
	return s.announcePrimary(ctx, g)
}

// awaitLeadership returns a function's replica once this node leads it.
func (s *Service) awaitLeadership(ctx context.Context, key Key) (*replica.Group, error) {
	for began := time.Now(); ; {
		g := s.CellReplica(s.cfg.View(), key)
		if g != nil && g.Status().IsLeader {
			return g, nil
		}
		if g != nil && g.Status().Fault != nil {
			return nil, g.Status().Fault
		}
		if time.Since(began) > failoverWait || !backoff.Sleep(ctx, minRetryPause) {
			return nil, fmt.Errorf("%s is not the primary of the state of %s", s.cfg.Self.ID, key)
		}
	}
}

// findMissingReplicas looks for functions that name this node as their primary although it has no replica.
func (r *reconciler) findMissingReplicas(v *perigee.View, st *Storage, now time.Time) {
	missing := map[Key]time.Time{}
	for _, key := range Keys(v) {
		h := key.LatestPrimary(v)
		if h == nil || h.Node != r.cfg.Self.ID {
			continue
		}
		if st != nil && (st.Replicas.IsUnopened(key.String()) || st.Replicas.Group(key.String()) != nil) {
			continue
		}

		missing[key] = r.replicaMissingSince[key]
		if missing[key].IsZero() {
			missing[key] = now
		}

		overdue := now.Sub(missing[key]) > missingReplicaDelay
		switch {
		case IsLegacyPrimary(h):
			if !r.Upgrading() { // the previous process may still create buckets
				r.legacy.Convert(key.Function)
			}
		case h.Standby != "" && overdue && !r.standbyMayBeBehind(v, key, h):
			r.askStandbyToTakeOver(key, h.Standby, 0)
		}
	}
	r.replicaMissingSince = missing
}

// askStandbyToTakeOver asks the standby to take over from this node, provided that it has the log up to an index.
func (r *reconciler) askStandbyToTakeOver(key Key, standby perigee.NodeID, applied uint64) {
	r.jobs.start("replace", key.String(), func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
		defer cancel()
		_, _ = RequestFromPeer(ctx, r.cfg.Control(standby), http.MethodPost, fmt.Sprintf("/state/replace/%s?applied=%d", key, applied), nil) // Warnings reports the outage
	})
}
