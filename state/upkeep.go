package state

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/replica"
	"github.com/perigee-edge/perigee/internal/storage/store"
)

const (
	// removedBucketRetention is how long a bucket is kept after it is removed from the manifest. Declaring it again in
	// that time restores it.
	removedBucketRetention = 30 * 24 * time.Hour
	// expirySweepDelay batches the deletion of expired entries, so that a steady trickle of them does not cause
	// constant Raft writes.
	expirySweepDelay = 10 * time.Second
	// damagedCopyRetention is how long a damaged database is kept on a node that does not receive a replacement.
	damagedCopyRetention = 7 * 24 * time.Hour
)

// startUpkeep starts a job that updates a function's bucket settings and deletes expired entries, if either is due. It
// runs on the primary.
func (r *reconciler) startUpkeep(v *perigee.View, g *replica.Group, now time.Time, last upkeepState) upkeepState {
	function := g.Name()
	next := upkeepState{appliedLogIndex: g.Status().Applied, rollingOut: r.fallbackManifest(v, v.Desired.Functions[function]) != nil}
	if last.rollingOut && !next.rollingOut { // no record marks the end of a rollout, which may change the replication mode
		if st := r.storage.Load(); st != nil {
			st.replicaHost.Replan()
		}
	}
	summary, err := g.Summary()
	if err != nil {
		return next // the replica reports its own faults
	}
	if !summary.NextSweep.IsZero() {
		next.nextCheckAt = summary.NextSweep.Add(expirySweepDelay)
	}
	if len(r.bucketChanges(v, function, summary.Buckets, now)) == 0 && (next.nextCheckAt.IsZero() || now.Before(next.nextCheckAt)) {
		return next
	}
	r.jobs.start("upkeep", function, func(ctx context.Context) {
		if err := r.applyUpkeep(ctx, g, now); err != nil && ctx.Err() == nil && !errors.Is(err, replica.ErrNotLeader) {
			r.log.Warn("cannot update buckets or delete expired keys; retrying", "function", function, "err", err)
		}
	})
	next.nextCheckAt = now // check again on the next pass whether the job succeeded
	return next
}

func (s *Service) applyUpkeep(ctx context.Context, g *replica.Group, now time.Time) error {
	for {
		summary, err := g.Summary()
		if err != nil {
			return err
		}
		ops := s.bucketChanges(s.cfg.View(), g.Name(), summary.Buckets, now)
		if !summary.NextSweep.IsZero() && summary.NextSweep.Before(now) && summary.NextSweep.Before(time.Now()) {
			ops = append(ops, store.Op{Kind: store.OpSweep})
		}
		if len(ops) == 0 {
			return nil
		}
		if err := propose(ctx, g, ops...); err != nil {
			return err
		}
	}
}

// bucketChanges returns the operations that make a function's buckets match its manifest.
func (s *Service) bucketChanges(v *perigee.View, function string, buckets []*store.Bucket, now time.Time) (ops []store.Op) {
	for _, b := range buckets {
		limits, declared := b.Limits, false
		if m, frozen := s.manifestFor(v, function, b.Name); m != nil {
			if limits, declared = s.declaredLimits(m, b.Name); frozen {
				limits = b.Limits
			}
		}
		switch {
		case declared && (limits != b.Limits || !b.Removed.IsZero()):
			ops = append(ops, store.Op{Kind: store.OpConfigure, Bucket: b.Name, Limits: limits})
		case declared:
		case b.Created.Before(v.Desired.EndedPreviews[function]):
			ops = append(ops, store.Op{Kind: store.OpDrop, Bucket: b.Name})
		case b.Removed.IsZero():
			ops = append(ops, store.Op{Kind: store.OpRetire, Bucket: b.Name})
		case now.Sub(b.Removed) > removedBucketRetention:
			ops = append(ops, store.Op{Kind: store.OpDrop, Bucket: b.Name})
		}
	}
	if fn := v.Desired.Functions[function]; fn != nil && s.fallbackManifest(v, fn) == nil {
		for name := range fn.Live.Manifest.State { // create declared buckets now, so that they are listed before their first write
			limits, declared := s.declaredLimits(&fn.Live.Manifest, name)
			if declared && !slices.ContainsFunc(buckets, func(b *store.Bucket) bool { return b.Name == name }) {
				ops = append(ops, store.Op{Kind: store.OpConfigure, Bucket: name, Limits: limits})
			}
		}
	}
	return ops
}

// cleanUp deletes damaged copies that are no longer needed, and starts the databases of an offline restore.
func (s *Service) cleanUp(ctx context.Context, st *storage) {
	unused, err := st.replicaHost.Unused()
	v := s.cfg.View()
	for _, stored := range unused {
		h := latestHome(v, stored.Name)
		_, allowed := mayStore(v, stored.Name, s.cfg.Self)
		if stored.Damaged && h != nil && h.Node != s.cfg.Self.ID && (!allowed || time.Since(stored.Since) > damagedCopyRetention) {
			err = errors.Join(err, st.replicaHost.Delete(stored.Dir))
		}
	}
	if err := errors.Join(err, s.startRestoredGroups(ctx, st)); err != nil && ctx.Err() == nil {
		s.log.Warn("maintenance of the state directory failed; retrying", "err", err)
	}
}
