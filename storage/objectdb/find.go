package objectdb

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
)

const (
	// statusElsewhere answers an operator's command about an object that the cell does not own.
	statusElsewhere = http.StatusGone

	findTimeout = 10 * time.Second // how long a command waits for an object that is between two cells
	findPause   = 50 * time.Millisecond
)

// Owner is the cell in which an object lives, and the reason for that.
type Owner struct {
	group.Key
	Placement
}

// Jurisdiction returns the object's jurisdiction.
func (r Ref) Jurisdiction() objectid.Jurisdiction {
	_, j := r.origin()
	return j
}

// JurisdictionOf is Ref.Jurisdiction for a caller that does not know the namespace, and so cannot verify the ID.
func JurisdictionOf(id ID) objectid.Jurisdiction { return objectid.ID(id).ApparentJurisdiction() }

// CheckJurisdiction returns an error unless the names, IDs and data of a jurisdiction's objects may pass through this node.
func (s *Service) CheckJurisdiction(j objectid.Jurisdiction) error {
	self := s.groups.Self()
	if j == objectid.Anywhere || slices.Contains(s.view().Desired.Regions.Groups(self.Region), j.Group()) {
		return nil
	}
	return group.Errorf(http.StatusForbidden, "%s is outside the jurisdiction %q: connect to a node in %s", self.ID, j, j.Group())
}

// IsElsewhere reports whether a command has failed only because its cell does not own the object.
func IsElsewhere(err error) bool { return hasStatus(err, statusElsewhere) }

// CommandError converts an error about ownership into one for which IsElsewhere holds on any node.
func CommandError(err error) error {
	_, isElsewhere := errors.AsType[*ElsewhereError](err)
	if isElsewhere || errors.Is(err, ErrMoving) || errors.Is(err, ErrMoved) {
		return group.Errorf(statusElsewhere, "%v", err)
	}
	return err
}

func hasStatus(err error, status int) bool {
	e, ok := errors.AsType[*group.StatusError](err)
	return ok && e.Status == status
}

// FindOwner asks all cells that may own an object. Unlike Locate, it works while the object's directory is unreachable.
func (s *Service) FindOwner(ctx context.Context, ref Ref) (Owner, error) {
	return AtOwner(ctx, s, ref, func(o Owner) (Owner, error) { return o, nil })
}

// AtOwner runs a command with the owner of an object, and repeats it if the object has moved meanwhile.
func AtOwner[T any](ctx context.Context, s *Service, ref Ref, run func(Owner) (T, error)) (result T, err error) {
	if err := s.CheckJurisdiction(ref.Jurisdiction()); err != nil {
		return result, err
	}
	for began := time.Now(); ; {
		owner, err := s.askForOwner(ctx, ref)
		if err == nil {
			result, err = run(owner)
		}
		if !IsElsewhere(err) {
			return result, err
		}
		if time.Since(began) > findTimeout || !backoff.Sleep(ctx, findPause) {
			return result, group.Errorf(http.StatusServiceUnavailable, "no cell of %s serves the object at present: see `perigee status` (%v)", ref.Function, err)
		}
	}
}

// askForOwner asks the directory and all cells of the object's jurisdiction at once, and returns the first that owns it.
func (s *Service) askForOwner(ctx context.Context, ref Ref) (Owner, error) {
	// The directory is the cell that records where a jurisdiction's named objects are. Here it is only one more possible
	// owner, because each cell answers "owner" for itself, with an error unless it owns the object.
	v, j := s.view(), ref.Jurisdiction()
	directory, hasDirectory := group.Directory(v, ref.Function, j)
	cells := slices.DeleteFunc(group.Cells(v, ref.Function), func(c group.Cell) bool {
		return c.Key.Jurisdiction() != j && c.Cell != directory
	})

	// An ID may name the cell in which the object was created. If that cell is unknown, there is no object to find.
	origin, _ := ref.origin()
	_, hasOrigin := group.FindCell(v, group.Key{Function: ref.Function, Cell: origin})
	switch {
	case !hasDirectory || (origin != 0 && !hasOrigin):
		return Owner{}, errNotStored(ref)
	case len(cells) == 0: // the command explains why the function has no state
		return Owner{Key: group.Main(ref.Function)}, nil
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		Owner
		err error
	}
	answers := make(chan answer, len(cells))
	for _, c := range cells {
		go func() {
			placement, err := decode[Placement](s.send(ctx, c.Key, "owner", command{Namespace: ref.Namespace, ID: ref.ID}))
			answers <- answer{Owner{c.Key, placement}, err}
		}()
	}

	var failure error
	for range cells {
		a := <-answers
		if a.err == nil {
			return a.Owner, nil
		}
		if failure == nil || IsElsewhere(failure) { // an unreachable cell is the better explanation
			failure = a.err
		}
	}
	return Owner{}, failure
}

func (s *Service) sendToOwner(ctx context.Context, ref Ref, operation string, c command) (io.ReadCloser, error) {
	c.Namespace, c.ID = ref.Namespace, ref.ID
	return AtOwner(ctx, s, ref, func(o Owner) (io.ReadCloser, error) { return s.send(ctx, o.Key, operation, c) })
}

func errNotStored(ref Ref) error {
	return group.Errorf(http.StatusNotFound, "the object %s in the namespace %.140q of %s stores nothing", formatID(ref.ID), ref.Namespace, ref.Function)
}
