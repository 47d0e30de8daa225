package group

import (
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// damagedCopyRetention is how long a damaged database is kept on a node that does not receive a replacement.
const damagedCopyRetention = 7 * 24 * time.Hour

// upkeepState says when a function's data needs attention again.
type upkeepState struct {
	appliedLogIndex uint64 // log index at the last check
	nextCheckAt     time.Time
	rollingOut      bool
}

// isDue reports whether the data needs attention now that the log is applied up to an index.
func (u upkeepState) isDue(applied uint64, now time.Time) bool {
	timerExpired := !u.nextCheckAt.IsZero() && now.After(u.nextCheckAt)
	return u.rollingOut || u.appliedLogIndex != applied || timerExpired
}

// startUpkeep lets each Kind maintain its part of a function's data. It runs on the primary.
func (r *reconciler) startUpkeep(v *perigee.View, g *replica.Group, now time.Time, last upkeepState) upkeepState {
	next := upkeepState{appliedLogIndex: g.Status().Applied, rollingOut: r.Fallback(v, v.Desired.Functions[KeyOf(g).Function]) != nil}
	if last.rollingOut && !next.rollingOut { // no record marks the end of a rollout, which may change the replication mode
		if st := r.storage.Load(); st != nil {
			st.Replicas.Replan()
		}
	}

	if r.needsLaterRelease(v, KeyOf(g)) { // a store may only seem to be undeclared
		return next
	}

	if g.Status().Settings.Restore.Pending {
		if !r.OnHold(v, g) {
			r.finishRestore(g)
		}
		next.nextCheckAt = now
		return next
	}

	var ending bool
	next.nextCheckAt, ending = r.cells.maintainCells(v, g, now)
	if ending {
		return next
	}

	for _, k := range r.kinds {
		if k.Upkeep == nil || !k.isIn(KeyOf(g)) || !KeyOf(g).isReady(v) {
			continue
		}
		if at := k.Upkeep(v, g, now); !at.IsZero() && (next.nextCheckAt.IsZero() || at.Before(next.nextCheckAt)) {
			next.nextCheckAt = at
		}
	}
	return next
}

// needsLaterRelease reports whether this release cannot read one of the manifests that apply to a group's data.
func (s *Service) needsLaterRelease(v *perigee.View, key Key) bool {
	fn := v.Desired.Functions[key.Function]
	fallback := s.Fallback(v, fn)
	return feature.TooNew(fn) || (fallback != nil && fallback.FeatureLevel > feature.Level)
}

// maintainStateDirectory deletes damaged copies that are no longer needed, and lets each Kind clean up.
func (s *Service) maintainStateDirectory(ctx context.Context, st *Storage) {
	unused, err := st.Replicas.Unused()
	v := s.cfg.View()
	for _, stored := range unused {
		if s.needsLaterRelease(v, KeyNamed(stored.Name)) {
			continue
		}
		if s.isExpiredDamagedCopy(v, stored) || s.isRedundant(v, stored) ||
			isAbandonedAttempt(stored) || isVacantPredecessor(v, stored) || isDeletedPredecessor(v, stored) {
			s.log.Info("deleting a copy of the state that is no longer needed", "function", stored.Name, "copy", AsideID(stored))
			err = errors.Join(err, st.Replicas.DeleteUnused(stored))
		}
	}

	for _, k := range s.kinds {
		if k.CleanUp != nil {
			err = errors.Join(err, k.CleanUp(ctx, st))
		}
	}

	if err != nil && ctx.Err() == nil {
		s.log.Warn("maintenance of the state directory failed; retrying", "err", err)
	}
}

// isExpiredDamagedCopy reports whether a copy is damaged and may be deleted. The primary keeps its own, because promote can
// still salvage it.
func (s *Service) isExpiredDamagedCopy(v *perigee.View, stored replica.Stored) bool {
	key := KeyNamed(stored.Name)
	h := key.LatestPrimary(v)
	isServedElsewhere := h != nil && h.Node != s.cfg.Self.ID
	if !stored.Damaged || (!isServedElsewhere && !key.IsGone(v)) {
		return false
	}

	_, allowed := key.MayStore(v, s.cfg.Self)
	return !allowed || (s.cfg.Clock.Trusted() && time.Since(stored.Since) > damagedCopyRetention)
}

// scrubPeriodically finds damage in pages that no request reads, while other replicas can still repair it.
func (s *Service) scrubPeriodically(ctx context.Context) {
	for delay := scrubInterval / 24; backoff.Sleep(ctx, delay); delay = scrubInterval { // nodes that restart daily are scrubbed too
		st := s.storage.Load()
		if st == nil {
			continue
		}
		for _, g := range st.Replicas.Groups() {
			verified := make(chan error, 1)
			go func() { verified <- g.Verify() }() // it only reads, so shutdown need not wait for it
			select {
			case err := <-verified:
				if err != nil && !errors.Is(err, store.ErrClosed) { // a replica may be deleted or moved meanwhile
					s.log.Warn("verification of state failed", "function", g.Name(), "err", err)
				}
			case <-ctx.Done():
				return
			}
		}
	}
}
