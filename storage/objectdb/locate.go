package objectdb

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb/objectmove"
	"github.com/perigee-edge/perigee/storage/store"
)

// The methods of this file work on any node that may handle the function.

const (
	// locateWait is how long Locate waits for an object that is between two cells.
	locateWait  = 10 * time.Second
	locatePause = 50 * time.Millisecond
)

// Location describes an object in the cell that owns it.
type Location struct {
	Cell uint16
	Ownership
}

// Locate asks an object's directory, and follows the answers until a cell confirms that it owns the object.
func (s *Service) Locate(ctx context.Context, ref Ref) (Location, error) {
	cell, err := s.Directory(ref)
	if err != nil {
		return Location{}, err
	}
	peers, request := s.peersOf(group.Main(ref.Function)), &objectmove.Request{Verb: objectmove.Locate, Object: ref.database()}
	for began, pause := time.Now(), time.Duration(0); time.Since(began) < locateWait; pause = locatePause {
		resp, err := peers.Send(ctx, cell, request)
		switch {
		case err != nil:
			return Location{}, err
		case resp.Owned != nil:
			return Location{cell, *resp.Owned}, nil
		case resp.Elsewhere != nil:
			cell = resp.Elsewhere.Cell
		}
		if !backoff.Sleep(ctx, pause) {
			return Location{}, context.Cause(ctx)
		}
	}
	return Location{}, group.Errorf(http.StatusServiceUnavailable, "the object is moving, and has not arrived after %v: see `perigee status`", locateWait)
}

// Hold keeps a cell from deleting sealed copies and from forgetting objects for some time. Snapshots of a function's cells
// contain every object if all cells were held from before the first snapshot until after the last.
func (s *Service) Hold(ctx context.Context, key group.Key, id string, d time.Duration) error {
	return s.hold(ctx, key, store.OpHold, id, d)
}

// RenewHold lets a hold last for some time from now. It fails if the hold has been broken.
func (s *Service) RenewHold(ctx context.Context, key group.Key, id string, d time.Duration) error {
	return s.hold(ctx, key, store.OpRenewHold, id, d)
}

// EndHold lets a hold lapse. It fails if the hold has been broken.
func (s *Service) EndHold(ctx context.Context, key group.Key, id string) error {
	return s.RenewHold(ctx, key, id, 0)
}

func (s *Service) hold(ctx context.Context, key group.Key, kind store.OpKind, id string, d time.Duration) error {
	op := store.Op{Kind: kind, Key: id, Delta: d.Milliseconds(), Owners: &store.OwnerOp{}}
	resp, err := s.peersOf(key).Send(ctx, key.Cell, &objectmove.Request{Verb: objectmove.Commit, Op: op})
	if err == nil {
		err = resp.Err()
	}
	if err != nil {
		return fmt.Errorf("hold the objects of %s for a backup: %w", key, err)
	}
	return nil
}
