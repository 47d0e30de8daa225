package blob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// A move copies all objects while the store stays in use, and then the keys that were written meanwhile. For the last few,
// it pauses writes. Its progress is replicated, so any node can continue or cancel a move that was interrupted.

// MoveOptions are the options of Service.Move.
type MoveOptions struct {
	AbortUploads bool                       // go on although multipart uploads are unfinished
	Progress     func(objects, bytes int64) // called after each object, never concurrently; optional
}

const (
	parallelCopies      = 32 // see maxSmallBytes
	parallelLargeCopies = 4

	// Writes are paused once fewChanges are left, or after maxCatchUpRounds.
	fewChanges       = 16
	maxCatchUpRounds = 10
)

var (
	errMoveConflict = &Error{http.StatusConflict, codeUnavailable, "another move of this store has taken over"}
	errLargeObject  = errors.New("the object is large")
	errChangesLeft  = errors.New("keys have changed")
)

type mover struct {
	*located
	MoveOptions
	id           string
	from         *place
	source, dest Store

	mu             sync.Mutex // guards the counts
	objects, bytes int64
}

// Move brings a store's objects to a location, which is "" for the nodes or s3:NAME, and deletes them where they were. No
// acknowledged write is lost. A move to the present location cancels an unfinished move.
func (s *Service) Move(ctx context.Context, function, name, to string, o MoveOptions) (err error) {
	m := &mover{located: s.open(function, name, nil), MoveOptions: o, id: newToken()}
	if perigee.CheckLabel(function) != nil || perigee.CheckLabel(name) != nil {
		return m.errNoSuchStore()
	}
	if err := s.checkOperatorAccess(function, name); err != nil {
		return err
	}
	if err := group.Allows(s.cfg.View(), function, s.cfg.Self); err != nil {
		return err
	}
	if m.from, err = m.finishCleaning(ctx); err != nil {
		return err
	}
	switch copying := m.from.Phase == store.Copying; {
	case to == m.from.Location && copying:
		err = m.step(ctx, store.OpBlobMove, store.BlobOp{Step: store.CancelMove})
	case to == m.from.Location:
		return nil
	case copying && to != m.from.Other:
		return fmt.Errorf("a move to %s is unfinished: repeat it, or cancel it by moving the store to %s", LocationName(m.from.Other), LocationName(m.from.Location))
	case to != "" && s.isPreview(function):
		return invalid("%s is a preview, whose objects would stay in %s after it has ended: use a named environment", function, to)
	default:
		err = m.moveTo(ctx, to)
	}
	if err == nil {
		_, err = m.finishCleaning(ctx)
	}
	return err
}

func (s *Service) isPreview(function string) bool {
	fn := s.cfg.View().Desired.Functions[function]
	return fn != nil && fn.Live.Manifest.Environment.IsPreview()
}

// LocationName returns the word for a location in commands and messages.
func LocationName(location string) string { return cmp.Or(location, "embedded") }

// ParseLocation reverses LocationName.
func ParseLocation(name string) (string, error) {
	if name == LocationName("") {
		return "", nil
	}
	if service, ok := strings.CutPrefix(name, s3Scheme); !ok || perigee.CheckLabel(service) != nil {
		return "", fmt.Errorf("invalid location %.80q: use embedded or s3:NAME", name)
	}
	return name, nil
}

// StatusOf returns the HTTP status for an error of Move.
func StatusOf(err error) int {
	if p, ok := errors.AsType[*group.StatusError](err); ok && p.Status == http.StatusForbidden {
		return p.Status
	}
	return http.StatusConflict
}

// reach is at without the placement rules, which must not prevent data from leaving a service.
func (m *mover) reach(location string) (Store, error) {
	if location == "" {
		return embedded{located: m.located}, nil
	}
	service, err := m.service(location)
	if err != nil {
		return nil, err
	}
	return service.open(m.storeID), nil
}

// moveTo begins or resumes a move, copies the objects, and switches the store's location.
func (m *mover) moveTo(ctx context.Context, to string) (err error) {
	resumed := m.from.Phase == store.Copying
	if m.source, err = m.reach(m.from.Location); err != nil {
		return err
	}
	if err := m.openDestination(ctx, to, resumed); err != nil {
		return err
	}
	if err := m.checkUploads(ctx); err != nil {
		return err
	}

	// From this commit on, the primary collects the written keys for catchUp, and m.id replaces any earlier mover. Epoch
	// makes the step fail if the store has changed its location since m.from was read.
	if err := m.step(ctx, store.OpBlobMove, store.BlobOp{
		Step:     store.BeginMove,
		Location: to,
		Epoch:    m.from.Epoch,
		Mover:    m.id,
	}); err != nil {
		return err
	}

	// Until their leases end, nodes write to a service without reporting the keys.
	if m.from.Location != "" && !backoff.Sleep(ctx, m.cfg.Lease+m.cfg.Lease/10) {
		return context.Cause(ctx)
	}

	copyKeys := func(keys []string) error { return m.copyKeys(ctx, keys, resumed) }
	if err = eachPage(ctx, m.source, copyKeys); err == nil && resumed { // the changes are missing after a salvage
		err = eachPage(ctx, m.dest, copyKeys)
	}
	if err == nil {
		err = m.catchUp(ctx)
	}

	if isInvalid(err) {
		err = fmt.Errorf("%w; replace or delete that object", err)
	}
	if err != nil {
		return fmt.Errorf("%w; repeat the command to continue, or cancel the move with --to %s", err, LocationName(m.from.Location))
	}
	return nil
}

// openDestination sets m.dest. A service must have no objects of this store, unless the move is resumed.
func (m *mover) openDestination(ctx context.Context, to string, resumed bool) error {
	m.dest = embedded{m.located, m.id}
	if to == "" {
		return nil
	}

	if err := m.checkService(ctx, to, m.policy); err != nil {
		return err
	}
	m.dest = m.services[to].open(m.storeID)
	if resumed {
		return nil
	}

	return eachPage(ctx, m.dest, func([]string) error {
		return fmt.Errorf("%s already has objects below %s: delete or move them first", to, m.services[to].open(m.storeID).prefix)
	})
}

// isInvalid reports whether a store refuses a key or an object, so that another attempt would fail too.
func isInvalid(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Status == http.StatusBadRequest
}

// eachPage calls f with batches of keys that together include those of all objects.
func eachPage(ctx context.Context, s Store, f func(keys []string) error) error {
	for o := (ListOptions{Limit: maxKeys}); ; {
		page, err := s.List(ctx, o)
		if err != nil {
			return err
		}
		var keys []string
		for _, object := range page.Objects {
			keys = append(keys, object.Key)
		}
		if _, isService := s.(s3Store); isService {
			keys = append(keys, foldersOf(keys)...)
		}
		for batch := range slices.Chunk(keys, maxKeys) {
			if err := f(batch); err != nil {
				return err
			}
		}
		if o.Cursor = page.Cursor; o.Cursor == "" {
			return nil
		}
	}
}

// foldersOf returns the parts of keys before a slash. A service that is built on a file system may have an object with such
// a key, and not list it.
func foldersOf(keys []string) (folders []string) {
	seen := map[string]bool{}
	for _, key := range keys {
		seen[key] = true
		for i, c := range key {
			if c == '/' && i > 0 && !seen[key[:i]] {
				seen[key[:i]], folders = true, append(folders, key[:i])
			}
		}
	}
	return folders
}

// checkUploads refuses to leave multipart uploads behind, whose parts were acknowledged.
func (m *mover) checkUploads(ctx context.Context) error {
	if m.AbortUploads {
		return nil
	}
	var count int64
	if s, ok := m.source.(s3Store); ok {
		uploads, err := s.unfinishedUploads(ctx)
		count = int64(len(uploads))
		if err != nil {
			return err
		}
	} else if out, err := m.call(ctx, m.storeID, &request{Read: readChanges}); err != nil {
		return err
	} else {
		count = out.Uploads
	}
	if count > 0 {
		return fmt.Errorf("unfinished multipart uploads cannot be moved, and there are %d: wait for them, or discard them with --abort-uploads", count)
	}
	return nil
}

// catchUp copies the changed keys, and switches the location when none is left.
func (m *mover) catchUp(ctx context.Context) error {
	step := func(s store.BlobStep, changes ...int64) error {
		return m.step(ctx, store.OpBlobMove, store.BlobOp{Step: s, Mover: m.id, Changes: changes})
	}

	for round, pausedAt := 0, (time.Time{}); ; round++ {
		out, err := m.call(ctx, m.storeID, &request{Read: readChanges, Limit: maxKeys})
		if err != nil {
			return err
		}
		var keys []string
		var ids []int64
		for _, c := range out.Changes {
			keys, ids = append(keys, c.Key), append(ids, c.ID)
		}

		paused := time.Since(pausedAt) < 3*time.Second                  // the primary ends a pause after five
		outOfRounds := round >= maxCatchUpRounds && len(keys) < maxKeys // a full page may not be all changes
		switch {
		case !paused && (len(keys) <= fewChanges || outOfRounds):
			pausedAt = time.Now()
			if err = step(store.PauseWrites); err == nil && m.from.Location != "" {
				backoff.Sleep(ctx, time.Second) // for the writes that the service is working on
			}
		case len(keys) > 0:
			if err = m.copyKeys(ctx, keys, false); err == nil {
				err = step(store.ClearChanges, ids...) // a key that was written again has a new ID, and so stays listed
			}
		default:
			if err = m.checkUploads(ctx); err == nil {
				err = step(store.SwitchOver) // fails with errChangesLeft if a write has come in since the read
			}
			if !errors.Is(err, errChangesLeft) {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}
	}
}

func (m *mover) copyKeys(ctx context.Context, keys []string, skipEqual bool) error {
	copies, ctx := errgroup.WithContext(ctx)
	copies.SetLimit(parallelCopies)
	largeSlots := semaphore.NewWeighted(parallelLargeCopies)

	for _, key := range keys {
		copies.Go(func() error {
			if err := m.copyKeyInTurn(ctx, key, skipEqual, largeSlots); err != nil {
				return fmt.Errorf("copy %.80q: %w", key, err)
			}
			return nil
		})
	}
	return copies.Wait()
}

// copyKeyInTurn copies a small object at once. A large one first waits for a slot, without keeping its download open.
func (m *mover) copyKeyInTurn(ctx context.Context, key string, skipEqual bool, largeSlots *semaphore.Weighted) error {
	if err := m.copyKey(ctx, key, skipEqual, maxSmallBytes); !errors.Is(err, errLargeObject) {
		return err
	}

	if err := largeSlots.Acquire(ctx, 1); err != nil {
		return err
	}
	defer largeSlots.Release(1)
	return m.copyKey(ctx, key, skipEqual, math.MaxInt64)
}

// copyKey makes a key in the destination equal to that in the source. It returns errLargeObject beyond maxSize.
func (m *mover) copyKey(ctx context.Context, key string, skipEqual bool, maxSize int64) error {
	// The embedded store itself refuses the writes of a mover that was replaced.
	stillMoving := func() error {
		if _, ok := m.dest.(embedded); ok {
			return nil
		}
		p, err := m.locateAtPrimary(ctx)
		if err == nil && (p.Phase != store.Copying || p.Mover != m.id) {
			return errMoveConflict
		}
		return err
	}

	o, body, err := m.source.Get(ctx, key, GetOptions{})
	if errors.Is(err, ErrNotFound) {
		if err := stillMoving(); err != nil {
			return err
		}
		if err := m.dest.Delete(ctx, key); !isInvalid(err) { // the destination cannot have a key that it refuses
			return err
		}
		return nil
	} else if err != nil {
		return err
	}
	defer body.Close()

	if skipEqual {
		if copied, err := headOrNil(ctx, m.dest, key); err != nil || copied.equals(o.ETag, o.Metadata) {
			return err
		}
	}
	if o.Size > maxSize {
		return errLargeObject
	}

	// The upload may take long, so the mover checks just before its end that it has not been replaced.
	verified, err := verify(body, o.Size, o.Checksums)
	if err != nil {
		return err
	}
	verified.beforeEnd = stillMoving

	// With original, the copy keeps the object's entity tag and upload time.
	if _, err := m.dest.Put(ctx, key, verified, o.Size, PutOptions{Metadata: o.Metadata, original: o}); err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.objects, m.bytes = m.objects+1, m.bytes+o.Size
	if m.Progress != nil {
		m.Progress(m.objects, m.bytes)
	}
	return nil
}

// equals reports whether o, which may be nil, has an entity tag and the same HTTP and custom metadata.
func (o *Object) equals(etag string, m Metadata) bool {
	if o == nil {
		return false
	}
	return o.ETag == etag && o.HTTP == m.HTTP && maps.Equal(o.Custom, m.Custom)
}

// finishCleaning empties the service that a move has left, if there is one, and returns the store's place.
func (m *mover) finishCleaning(ctx context.Context) (*place, error) {
	p, err := m.locateAtPrimary(ctx)
	if err != nil || p.Phase != store.Cleaning {
		return p, err
	}
	if err := m.clean(ctx, p); err != nil {
		return nil, fmt.Errorf("the store is in %s, but its old objects are still in %s: %w; repeat the command to delete them", LocationName(p.Location), p.Other, err)
	}
	if err := m.step(ctx, store.OpBlobMove, store.BlobOp{Step: store.EndMove, Epoch: p.Epoch}); err != nil {
		return nil, err
	}
	return m.locateAtPrimary(ctx)
}

func (m *mover) clean(ctx context.Context, p *place) error {
	service, err := m.service(p.Other)
	if err != nil {
		return err
	}
	old := service.open(m.storeID)
	if err := eachPage(ctx, old, func(keys []string) error {
		if now, err := m.locateAtPrimary(ctx); err != nil || now.Phase != store.Cleaning || now.Epoch != p.Epoch {
			return cmp.Or[error](err, errMoveConflict)
		}
		return old.Delete(ctx, keys...)
	}); err != nil {
		return err
	}
	uploads, err := old.unfinishedUploads(ctx)
	for _, u := range uploads {
		if key, ok := old.keyOf(u.Key); ok {
			err = cmp.Or(err, old.AbortUpload(ctx, key, u.UploadID))
		}
	}
	return err
}
