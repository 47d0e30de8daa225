package kv

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// removedBucketRetention is how long a bucket is kept after it is removed from the manifest. Declaring it again in
	// that time restores it.
	removedBucketRetention = 30 * 24 * time.Hour
	// expirySweepDelay batches the deletion of expired entries, so that a steady trickle of them does not cause
	// constant Raft writes.
	expirySweepDelay = 10 * time.Second
)

// startUpkeep starts a job that updates a function's bucket settings and deletes expired entries, if either is due. It
// implements group.Kind.Upkeep.
func (s *Service) startUpkeep(v *perigee.View, g *replica.Group, now time.Time) (next time.Time) {
	function := g.Name()
	summary, err := g.Summary()
	if err != nil {
		return next // the replica reports its own faults
	}
	if !summary.NextSweep.IsZero() && s.cfg.Clock.Trusted() {
		next = summary.NextSweep.Add(expirySweepDelay)
	}
	if len(s.bucketChanges(v, function, summary.Buckets, now)) == 0 && (next.IsZero() || now.Before(next)) {
		return next
	}
	s.groups.StartJob("upkeep", function, func(ctx context.Context) {
		if err := s.applyUpkeep(ctx, g, now); err != nil && ctx.Err() == nil && !errors.Is(err, replica.ErrNotLeader) {
			s.log.Warn("cannot update buckets or delete expired keys; retrying", "function", function, "err", err)
		}
	})
	return now // check again on the next pass whether the job succeeded
}

func (s *Service) applyUpkeep(ctx context.Context, g *replica.Group, now time.Time) error {
	for {
		summary, err := g.Summary()
		if err != nil {
			return err
		}

		ops := s.bucketChanges(s.cfg.View(), g.Name(), summary.Buckets, now)
		sweepIsDue := !summary.NextSweep.IsZero() && summary.NextSweep.Before(now) && summary.NextSweep.Before(time.Now())
		if sweepIsDue && s.cfg.Clock.Trusted() {
			ops = append(ops, store.Op{Kind: store.OpSweep})
		}
		if len(ops) == 0 {
			return nil
		}

		if err := group.Propose(ctx, g, ops...); err != nil {
			return err
		}
	}
}

// bucketChanges returns the operations that make a function's buckets match its manifest.
func (s *Service) bucketChanges(v *perigee.View, function string, buckets []*store.Bucket, now time.Time) (ops []store.Op) {
	for _, b := range buckets {
		limits, declared := b.Limits, false
		if m, frozen := s.manifestFor(v, function, b.Name); m != nil {
			limits, declared = s.declaredLimits(m, b.Name)
			if frozen {
				size := s.sizeDuringRollout(v, function, b.Name, limits.Size)
				limits = b.Limits
				limits.Size = size
			}
		}
		if b.Limits.Age > 0 && !s.cfg.Clock.Trusted() { // a change of the TTL first deletes the values that are past the old one
			limits.Age = b.Limits.Age
		}
		switch {
		case declared && (limits != b.Limits || !b.Removed.IsZero()):
			ops = append(ops, store.Op{Kind: store.OpConfigure, Bucket: b.Name, Limits: limits})
		case declared, !s.groups.MayExpire(v):
		case b.Created.Before(v.Desired.EndedPreviews[function]):
			ops = append(ops, store.Op{Kind: store.OpDrop, Bucket: b.Name})
		case b.Removed.IsZero():
			ops = append(ops, store.Op{Kind: store.OpRetire, Bucket: b.Name})
		case now.Sub(b.Removed) > removedBucketRetention:
			ops = append(ops, store.Op{Kind: store.OpDrop, Bucket: b.Name})
		}
	}
	if fn := v.Desired.Functions[function]; fn != nil && s.groups.Fallback(v, fn) == nil {
		for name := range manifest.ByStoredName(fn.Live.Manifest.State) { // create declared buckets now, so that they are listed before their first write
			limits, declared := s.declaredLimits(&fn.Live.Manifest, name)
			if declared && !slices.ContainsFunc(buckets, func(b *store.Bucket) bool { return b.Name == name }) {
				ops = append(ops, store.Op{Kind: store.OpConfigure, Bucket: name, Limits: limits})
			}
		}
	}
	return ops
}
