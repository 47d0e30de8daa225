package blob

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// On a short disk, an upload counts as abandoned after these times without progress. A client can continue a multipart upload
// after an interruption, so that gets longer.
const (
	abandonedUploadAge    = 5 * time.Minute
	abandonedMultipartAge = 24 * time.Hour

	// freeSpaceTimeout keeps a group without a majority from holding up the others.
	freeSpaceTimeout = 20 * time.Second
)

// FreeSpace deletes the abandoned uploads of the functions whose primary is this node, and the garbage that a short disk cannot
// spare.
func (s *Service) FreeSpace(ctx context.Context) (err error) {
	v := s.cfg.View()
	for _, key := range group.Keys(v) {
		g := s.cfg.Groups.CellReplica(v, key)
		if g == nil || !g.Status().IsLeader || g.Status().Settings.Uses&store.Blobs == 0 || s.cfg.Groups.OnHold(v, g) {
			continue
		}
		step, cancel := context.WithTimeout(ctx, freeSpaceTimeout)
		err = errors.Join(err, s.abortAbandoned(step, g), s.sweepEarly(step, g))
		cancel()
	}
	return err
}

func (s *Service) abortAbandoned(ctx context.Context, g *replica.Group) error {
	summary, err := g.Summary()
	if err != nil || !s.cfg.Groups.MayExpire(s.cfg.View()) {
		return err
	}

	for _, b := range summary.BlobStores {
		if b.Pending == 0 {
			continue
		}
		var aborts []store.Op
		err := g.View(func(tx *store.Tx) error {
			aborts = tx.IdleUploads(b, g.Now().Add(-abandonedUploadAge), g.Now().Add(-abandonedMultipartAge))
			return nil
		})
		if err != nil {
			return err
		}

		for _, op := range aborts {
			if err := s.writeUpkeep(ctx, g, op); err != nil {
				return err
			}
		}
		if len(aborts) > 0 {
			s.log.Warn("dropped abandoned uploads for a short disk", "function", g.Name(), "store", b.Name, "uploads", len(aborts))
		}
	}
	return nil
}

// sweepEarly does at once what the upkeep would do soon, so that no history is deleted in place of garbage.
func (s *Service) sweepEarly(ctx context.Context, g *replica.Group) error {
	for {
		summary, err := g.Summary()
		if err != nil {
			return err
		}
		i := slices.IndexFunc(summary.BlobStores, func(b *store.BlobStore) bool {
			return b.Garbage > 0 && s.cfg.Groups.NeedsSpaceOf(b.Garbage) && !s.sweepShouldWait(ctx, g, b.Name)
		})
		if i < 0 {
			return nil
		}

		sweep := store.Op{Kind: store.OpBlobSweep, Bucket: summary.BlobStores[i].Name, Blob: &store.BlobOp{}}
		if err := s.writeUpkeep(ctx, g, sweep); err != nil {
			return err
		}
	}
}
