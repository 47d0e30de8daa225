package group

import (
	"context"
	"math"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Replace puts a staged database into service in place of a function's state, if it has any, with this node as the primary.
// If keep is set, the present replicas are set aside, and aside is the AsideCopy.ID of the one on this node. Otherwise they
// are deleted. Replacing cell 0 takes all further cells out of service until they are replaced too; see cellfork.go.
func (s *Service) Replace(ctx context.Context, st *Storage, key Key, db *store.DB, keep bool) (aside string, err error) {
	if err := key.checkConfined(s.cfg.View(), db); err != nil {
		return "", err
	}

	origin := key.replacedOrigin(s.cfg.View(), keep)
	g := s.CellReplica(s.cfg.View(), key)
	repeatsRestore := func() bool { return g != nil && g.Status().Origin.Restored && s.OnHold(s.cfg.View(), g) }
	if keep && repeatsRestore() {
		origin = g.Status().Origin // the undo of a repeated restore returns to the data from before its first attempt
	}
	if err := s.Reserve(ctx, key, db); err != nil {
		return "", err
	}

	generation := s.nextGeneration(st, key)
	if err := db.View(func(tx *store.Tx) error {
		generation = max(generation, tx.Settings().Number%GenerationLimit)
		return nil
	}); err != nil {
		return "", err
	}

	if err := s.createGroup(st, key, generation, db, origin); err != nil {
		return "", err
	}
	s.AnnounceNewGroup(context.WithoutCancel(ctx), key)

	for _, stored := range setAsideCopies(st, key.String()) {
		if origin.Restored && stored.Note().Group == origin.Group {
			aside = AsideID(stored)
		}
	}
	return aside, nil
}

// replacedOrigin returns the origin of a group that takes the place of the last announced one, if there is any.
func (key Key) replacedOrigin(v *perigee.View, keep bool) replica.Origin {
	if claims := key.allClaims(v); len(claims) > 0 {
		return replica.Origin{Group: IDOf(claims[0]), Index: math.MaxInt64, Complete: !keep, Restored: keep}
	}
	return replica.Origin{}
}
