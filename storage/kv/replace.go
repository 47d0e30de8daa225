package kv

import (
	"context"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// Replace is like Restore, but also replaces state that is in use. The function keeps using that state until the whole dump is
// on disk. It is then set aside, and Reinstate with the returned ID undoes the replacement. The ID is "" if this node had no
// copy. The function's further cells are set aside with it, and each then needs its own call.
func (s *Service) Replace(ctx context.Context, function string, next func() ([]byte, error)) (aside string, err error) {
	st, err := s.groups.AwaitStorage(ctx)
	if err != nil {
		return "", err
	}
	key := group.KeyNamed(function)
	s.awaitVacancy(ctx, key)
	if err := s.checkReplaceable(function); err != nil {
		return "", err
	}
	db, err := s.stageDump(st, function, partsOf(next))
	if err != nil {
		return "", err
	}
	defer st.Replicas.Discard(db)
	if err := s.checkReplaceable(function); err != nil {
		return "", err
	}
	err = db.Update(store.NoSync, func(tx *store.Tx) error {
		if g := st.Replicas.Group(function); g != nil { // no ETag or bookmark of the present state may be issued again
			tx.Fork(g.Status().Settings.Number+1, time.Now())
			settings := tx.Settings()
			settings.Chooser = g.Status().Settings.Chooser
			tx.SetSettings(settings)
		}
		if _, ended := s.cfg.View().Desired.EndedPreviews[key.Function]; ended {
			renew(tx, time.Now())
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	return s.groups.Replace(ctx, st, key, db, true)
}

// checkReplaceable requires the primary, because only its copy is sure to have every write that an undo must bring back.
func (s *Service) checkReplaceable(function string) error {
	v, key := s.cfg.View(), group.KeyNamed(function)
	if rule, ok := key.MayStore(v, s.cfg.Self); !ok {
		return fmt.Errorf("%s may not store the state of %s (%s)", s.cfg.Self.ID, function, rule)
	}
	switch h := key.LatestPrimary(v); {
	case key.Cell != 0 && !key.AwaitsRestore(v):
		return fmt.Errorf("%s can only be replaced together with the rest of %s: use `perigee restore --function %[2]s`", key, key.Function)
	case h == nil || group.KeyNamed(function).Lost(v):
	case h.Node != s.cfg.Self.ID:
		return fmt.Errorf("the state of %s was not replaced, because its primary is %s: try again, or if that node is down, run `perigee state promote %[1]s` first", function, h.Node)
	case group.IsLegacyPrimary(h):
		return fmt.Errorf("the state of %s is still in the format of an earlier release: finish the upgrade first", function)
	}
	return nil
}
