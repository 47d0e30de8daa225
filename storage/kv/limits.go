package kv

import (
	"context"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// limitSource identifies the manifests from which the limits of a function's buckets follow.
type limitSource struct {
	live    perigee.RevisionID
	head    perigee.Digest // differs after a rollback to the same revision
	stopped bool
}

// applyNewLimits updates the limits of a function's buckets before the first write after a deploy. Upkeep does the same,
// but in the background.
func (s *Service) applyNewLimits(ctx context.Context, g *replica.Group) error {
	v := s.cfg.View()
	fn := v.Desired.Functions[g.Name()]
	if fn == nil || len(fn.Kept) == 0 || s.groups.OnHold(v, g) {
		return nil
	}
	source := limitSource{fn.Live.ID, fn.Head, s.rolloutStopped(v, fn)}
	if applied, _ := s.appliedLimits.Load(fn.Name); applied == source {
		return nil
	}
	summary, err := g.Summary()
	if err != nil {
		return err
	}
	ops := slices.DeleteFunc(s.bucketChanges(v, fn.Name, summary.Buckets, time.Now()), func(op store.Op) bool { return op.Kind != store.OpConfigure })
	if len(ops) > 0 {
		if err := group.Propose(ctx, g, ops...); err != nil {
			return err
		}
	}
	s.appliedLimits.Store(fn.Name, source)
	return nil
}

// sizeDuringRollout returns the size limit of a bucket for which the previous revision declares fallback. Unlike the other
// limits, a lower size deletes no value, so the new revision's applies unless its rollout has failed.
func (s *Service) sizeDuringRollout(v *perigee.View, function, bucket string, fallback int64) int64 {
	fn := v.Desired.Functions[function]
	if live, ok := s.declaredLimits(&fn.Live.Manifest, bucket); ok && !s.rolloutStopped(v, fn) {
		return live.Size
	}
	return fallback
}

func (s *Service) rolloutStopped(v *perigee.View, fn *perigee.Function) bool {
	if s.cfg.Rollout == nil {
		return false
	}
	r := s.cfg.Rollout(v, fn)
	return r != nil && r.Stage == placement.StageStopped
}
