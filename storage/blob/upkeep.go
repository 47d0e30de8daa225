package blob

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// removedStoreRetention is how long a store is kept after it is removed from the manifest, as a bucket is.
const removedStoreRetention = 30 * 24 * time.Hour

// startUpkeep starts a job that makes a function's stores match its manifest, if that is necessary. It implements
// group.Kind.Upkeep. Expired uploads and old garbage need no job here, because they are part of store.OpSweep.
func (s *Service) startUpkeep(v *perigee.View, g *replica.Group, now time.Time) (next time.Time) {
	function := g.Name()
	summary, err := g.Summary()
	if err != nil {
		return next // the replica reports its own faults
	}
	if notices := s.noticesOf(v.Desired.Functions[function], summary.BlobStores); len(notices) > 0 {
		s.notices.Store(function, notices)
	} else {
		s.notices.Delete(function)
	}
	if len(s.storeChanges(v, function, summary.BlobStores, now)) == 0 {
		for _, b := range summary.BlobStores {
			at := b.Removed.Add(removedStoreRetention)
			if b.Garbage > 0 {
				at = now.Add(time.Minute) // the disk may fill up
			} else if b.Removed.IsZero() {
				continue
			}
			if next.IsZero() || at.Before(next) {
				next = at
			}
		}
		return next
	}
	s.cfg.Groups.StartJob("blob upkeep", function, func(ctx context.Context) {
		if err := s.applyUpkeep(ctx, g, now); err != nil && ctx.Err() == nil && !errors.Is(err, replica.ErrNotLeader) {
			s.log.Warn("cannot update blob stores; retrying", "function", function, "err", err)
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
		ops := s.storeChanges(s.cfg.View(), g.Name(), summary.BlobStores, now)
		if len(ops) == 0 {
			return nil
		}

		ops = slices.DeleteFunc(ops, func(op store.Op) bool {
			return op.Kind == store.OpBlobSweep && s.sweepShouldWait(ctx, g, op.Bucket)
		})
		if len(ops) == 0 {
			backoff.Sleep(ctx, downloadPollInterval) // the next pass starts another job
			return nil
		}

		if err := s.writeUpkeep(ctx, g, ops[0]); err != nil {
			return err
		}
	}
}

// writeUpkeep commits an operation that needs no space.
func (s *Service) writeUpkeep(ctx context.Context, g *replica.Group, op store.Op) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := s.cfg.Groups.Write(ctx, g, &store.Command{ID: store.NewRequestID(g.Now()), Ops: []store.Op{op}}, false)
	return err
}

// storeChanges returns the operations that a function's stores need.
func (s *Service) storeChanges(v *perigee.View, function string, stores []*store.BlobStore, now time.Time) (ops []store.Op) {
	var live, fallback map[string]perigee.BlobStore
	if fn := v.Desired.Functions[function]; fn != nil {
		if live = s.storesOwnedBy(&fn.Live.Manifest); len(live)+len(stores) == 0 {
			return nil
		}
		if m := s.cfg.Groups.Fallback(v, fn); m != nil {
			fallback = s.storesOwnedBy(m)
		}
	}
	step := func(name string, step store.BlobStep) {
		ops = append(ops, store.Op{
			Kind:   store.OpBlobLifecycle,
			Bucket: name,
			Blob:   &store.BlobOp{Step: step, Location: live[name].Store},
		})
	}
	for _, b := range stores {
		_, isLive := live[b.Name]
		_, isFallback := fallback[b.Name]
		switch declared := isLive || isFallback; {
		case declared && !b.Removed.IsZero():
			step(b.Name, store.DeclareBlobStore)
		case !declared && !s.cfg.Groups.MayExpire(v):
		case !declared && b.Created.Before(v.Desired.EndedPreviews[function]), !declared && !b.Removed.IsZero() && now.Sub(b.Removed) > removedStoreRetention:
			step(b.Name, store.DropBlobStore)
		case !declared && b.Removed.IsZero():
			step(b.Name, store.RetireBlobStore)
		case b.Garbage > SizeLimit(live[b.Name]), b.Garbage > 0 && s.cfg.Groups.NeedsSpaceOf(b.Garbage):
			ops = append(ops, store.Op{Kind: store.OpBlobSweep, Bucket: b.Name, Blob: &store.BlobOp{}})
		}
	}
	for name := range live { // create declared stores now, so that they are listed and have a location before their first write
		if !slices.ContainsFunc(stores, func(b *store.BlobStore) bool { return b.Name == name }) {
			step(name, store.DeclareBlobStore)
		}
	}
	return ops
}

// noticesOf returns what only the primary knows about a function's stores. fn may be nil.
func (s *Service) noticesOf(fn *perigee.Function, stores []*store.BlobStore) (notices []string) {
	if fn == nil {
		return nil
	}
	for _, b := range stores {
		command := fmt.Sprintf("perigee blob move %s %s --to", fn.Name, b.Name)
		switch declared, ok := s.storesOwnedBy(&fn.Live.Manifest)[b.Name]; {
		case b.Move.Phase == store.Copying:
			notices = append(notices, fmt.Sprintf("blob store %s of %s is being moved: if that command has stopped, continue with `%s %s`", b.Name, fn.Name, command, LocationName(b.Move.Other)))
		case b.Move.Phase == store.Cleaning:
			notices = append(notices, fmt.Sprintf("blob store %s of %s has old objects in %s: if no move is running, delete them with `%s %s`", b.Name, fn.Name, b.Move.Other, command, LocationName(b.Location)))
		case ok && declared.Store != b.Location:
			notices = append(notices, fmt.Sprintf("blob store %s of %s is in %s, but its manifest says %s: correct blob.%[1]s.store and deploy", b.Name, fn.Name, LocationName(b.Location), LocationName(declared.Store)))
		}
	}
	return notices
}

// tick forgets old places and keys, and checks the services that are due. It implements group.Kind.Expire.
func (s *Service) tick(now time.Time) {
	s.sending.expire(now)
	s.proposing.expire(now)
	for id, p := range s.places.Range {
		if now.Sub(p.(*place).leaseEnd) > time.Hour {
			s.places.Delete(id)
		}
	}
	for id, key := range s.signingKeys.Range {
		if now.After(key.(leasedKey).end) {
			s.signingKeys.Delete(id)
		}
	}
	for location, service := range s.services {
		if due, _ := service.health(now); due && !s.isOnlyForBackups(location) {
			s.cfg.Groups.StartJob("check "+location, "", func(ctx context.Context) { _ = service.verifyCapabilities(ctx) }) // warnings reports the result
		}
	}
}
