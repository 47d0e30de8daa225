package blob

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/store"
)

// The primary refuses a request for objects that it no longer has. A service cannot do that, so a node uses one only under
// a lease. A move grants no leases, and waits for the earlier ones to end before it reads anything. A request that ends
// without a lease asks the primary afterwards whether the store is still there, and reports the keys that it has written.

// place says where a store's objects are.
type place struct {
	Location string          `cbor:"1,keyasint,omitempty"` // "" for the embedded store
	Epoch    int64           `cbor:"2,keyasint,omitempty"`
	Phase    store.MovePhase `cbor:"3,keyasint,omitempty"`
	Other    string          `cbor:"4,keyasint,omitempty"`
	Mover    string          `cbor:"5,keyasint,omitempty"`
	Paused   bool            `cbor:"6,keyasint,omitempty"`

	leaseEnd time.Time
}

func (p *place) leased() bool { return p.Phase != store.Copying && time.Now().Before(p.leaseEnd) }

// located is the Store that callers get. It validates their arguments, and passes them to the implementation that has the
// objects.
type located struct {
	*Service
	storeID
	declaration perigee.BlobStore
	declared    bool
	policy      *perigee.Policy // nil if the function was removed
}

func (l *located) errNoSuchStore() error {
	return &Error{http.StatusBadRequest, codeNoSuchStore, fmt.Sprintf("%s has no blob store %q: write [blob.%[2]s] in its perigee.toml", l.function, l.name)}
}

// locateAtPrimary asks the primary. It creates a declared store that does not exist.
func (l *located) locateAtPrimary(ctx context.Context) (*place, error) {
	for range 2 {
		began := time.Now()
		out, err := l.call(ctx, l.storeID, &request{Read: readPlace})
		if err != nil {
			return nil, err
		}
		if p := out.Place; p != nil {
			p.leaseEnd = began.Add(l.cfg.Lease)
			l.places.Store(l.storeID, p)
			return p, nil
		}
		if !l.declared {
			break
		}
		if err := l.step(ctx, store.OpBlobLifecycle, store.BlobOp{Step: store.DeclareBlobStore, Location: l.declaration.Store}); err != nil {
			return nil, err
		}
	}
	return nil, l.errNoSuchStore()
}

func (l *located) step(ctx context.Context, kind store.OpKind, args store.BlobOp) error {
	out, err := l.call(ctx, l.storeID, &request{Op: &store.Op{Kind: kind, Blob: &args}})
	if err != nil {
		return err
	}
	return l.errorOf(out.Failure)
}

// knownPlace returns the place at which a request may start without asking the primary, or nil.
func (l *located) knownPlace() *place {
	entry, ok := l.places.Load(l.storeID)
	switch p, _ := entry.(*place); {
	case !l.declared:
	case !ok && l.declaration.Store == "":
		return &place{}
	case ok && p.Location == "":
		return p
	case ok && p.leased():
		if time.Until(p.leaseEnd) < l.cfg.Lease/2 {
			l.cfg.Groups.StartJob("locate blob store "+l.name, l.function, func(ctx context.Context) {
				_, _ = l.locateAtPrimary(ctx) // the request after the lease reports an error
			})
		}
		return p
	}
	return nil
}

// at returns the implementation for a location, if the function's placement allows it.
func (l *located) at(p *place) (Store, error) {
	if p.Location == "" {
		return embedded{located: l}, nil
	}
	if err := l.checkRegion(p.Location, l.policy); err != nil {
		return nil, unavailable("blob store %s: %v", l.name, err)
	}
	s := l.services[p.Location].open(l.storeID)
	s.moved = p.Epoch > 0
	return s, nil
}

// run calls attempt where the objects are. It calls it again if they have moved, unless it has changed something.
// written has the keys that a write changes, and is nil for a read.
func (l *located) run(ctx context.Context, written []string, attempt func(Store) error) (err error) {
	// The objects pass through this node, so the function's placement rules must allow it.
	if err := group.Allows(l.cfg.View(), l.function, l.cfg.Self); err != nil {
		return err
	}

	isWrite := written != nil
	if isWrite {
		defer func() { l.recordWrite(ctx, written, err) }()
	}

	for p, began := l.knownPlace(), time.Now(); time.Since(began) < maxPauseWait; p = nil {
		if p == nil {
			if p, err = l.locateAtPrimary(ctx); err != nil {
				return err
			}
		}

		// An external service, such as S3, knows nothing of a move, so this node must hold its writes back itself.
		inService := p.Location != ""
		if inService && isWrite && p.Paused {
			if !backoff.Sleep(ctx, pausePollInterval) {
				return context.Cause(ctx)
			}
			continue
		}

		s, err := l.at(p)
		if err != nil {
			return err
		}
		if inService && isWrite { // the write may depend on reads that only a leader's lease has confirmed
			if err := scope.From(ctx).AwaitLeases(ctx); err != nil {
				return unavailable("blob store %s: %v", l.name, err)
			}
		}

		err = attempt(s)
		if sc := scope.From(ctx); sc != nil && inService { // another service has answered
			sc.NoteInput() // the answer may have shown the guest another client's write
		}
		if _, moved := errors.AsType[*movedError](err); moved {
			continue
		}

		failedWrite := isWrite && err != nil
		if !inService || p.leased() || failedWrite {
			return err
		}

		// The attempt has ended without a lease, so the store may have moved meanwhile. If it has, a read is repeated.
		if isWrite {
			return l.confirmWrite(ctx, p, s, written)
		}
		if now, errLocate := l.locateAtPrimary(ctx); errLocate != nil || now.Epoch == p.Epoch {
			return cmp.Or(errLocate, err)
		}
	}
	return errPaused
}

// recordWrite notes the outcome of a write for `perigee status`. A multipart upload succeeds only with its last step.
func (l *located) recordWrite(ctx context.Context, written []string, err error) {
	succeeded := err == nil && len(written) > 0
	failed := err != nil && ErrorOf(err).Status >= http.StatusInternalServerError
	if succeeded || failed {
		l.cfg.Groups.WriteOutcomes().Record(ctx, group.StoreName{Function: l.function, Kind: "blob store", Name: l.name}, err)
	}
}

// confirmWrite makes sure that a move takes along a write to a service.
func (l *located) confirmWrite(ctx context.Context, p *place, s Store, keys []string) error {
	now, err := l.locateAtPrimary(ctx)
	if err == nil && now.Epoch == p.Epoch && now.Phase != store.Copying {
		return nil
	}

	if err == nil {
		err = l.step(ctx, store.OpBlobMove, store.BlobOp{Step: store.NoteChanges, Epoch: p.Epoch, Keys: keys})
	}
	if _, moved := errors.AsType[*movedError](err); moved {
		now, errLocate := l.locateAtPrimary(ctx)
		hasLeftService := errLocate == nil && now.Location != p.Location && now.Phase != store.Copying
		if hasLeftService && len(keys) > 0 {
			_ = s.Delete(ctx, keys...) // it would only take up space
		}
	}

	if err != nil {
		return unavailable("%v; the write may or may not have been applied", err)
	}
	return nil
}

// runUpload is run for a write with a body, which goes on where a refused attempt has left it.
func (l *located) runUpload(ctx context.Context, written []string, body io.Reader, attempt func(Store, io.Reader) error) error {
	return l.run(ctx, written, func(s Store) error {
		err := attempt(s, body)
		if moved, ok := errors.AsType[*movedError](err); ok {
			body = io.MultiReader(bytes.NewReader(moved.consumed), body)
		}
		return err
	})
}

func (l *located) Head(ctx context.Context, key string) (o *Object, err error) {
	if err = checkKeys(key); err == nil {
		err = l.run(ctx, nil, func(s Store) (err error) { o, err = s.Head(ctx, key); return err })
	}
	return o, err
}

func (l *located) Get(ctx context.Context, key string, options GetOptions) (o *Object, body io.ReadCloser, err error) {
	if err := checkKeys(key); err != nil {
		return nil, nil, err
	}
	discard := func() {
		if body != nil {
			body.Close()
			body = nil
		}
	}
	if err = l.run(ctx, nil, func(s Store) (err error) { discard(); o, body, err = s.Get(ctx, key, options); return err }); err != nil {
		discard()
	}
	return o, body, err
}

func (l *located) Put(ctx context.Context, key string, body io.Reader, size int64, options PutOptions) (o *Object, err error) {
	verified, err := verify(body, size, options.Checksums)
	if err = cmp.Or(checkKeys(key), options.check(), err); err == nil {
		err = l.runUpload(ctx, []string{key}, verified, func(s Store, body io.Reader) (err error) {
			o, err = s.Put(ctx, key, body, size, options)
			return err
		})
	}
	return o, err
}

func (l *located) Delete(ctx context.Context, keys ...string) error {
	if err := checkKeys(keys...); err != nil || len(keys) == 0 {
		return err
	}
	return l.run(ctx, keys, func(s Store) error { return s.Delete(ctx, keys...) })
}

func (l *located) List(ctx context.Context, o ListOptions) (page *Page, err error) {
	if o.Limit < 0 || o.Limit > maxKeys {
		return nil, &Error{http.StatusBadRequest, codeInvalidLimit, fmt.Sprintf("invalid limit %d: use 1 to %d", o.Limit, maxKeys)}
	}
	for _, text := range []string{o.Prefix, o.Delimiter, o.StartAfter} {
		if err := checkKeys(cmp.Or(text, "-")); err != nil {
			return nil, err
		}
	}
	o.Limit = cmp.Or(o.Limit, maxKeys)
	if o.HTTP || o.Custom {
		o.Limit = min(o.Limit, maxKeysWithDetails)
	}
	if err := l.run(ctx, nil, func(s Store) (err error) { page, err = s.List(ctx, o); return err }); err != nil {
		return nil, err
	}
	for _, object := range page.Objects {
		if !o.HTTP {
			object.HTTP = HTTPMetadata{}
		}
		if !o.Custom {
			object.Custom = nil
		}
	}
	page.Objects, page.Prefixes = append([]*Object{}, page.Objects...), append([]string{}, page.Prefixes...) // never null
	return page, nil
}

func (l *located) CreateUpload(ctx context.Context, key string, m Metadata) (id string, err error) {
	if len(m.Checksums) > 0 {
		return "", invalid("a multipart upload cannot have checksums")
	}
	if err = cmp.Or(checkKeys(key), m.check()); err == nil {
		err = l.run(ctx, []string{}, func(s Store) (err error) { id, err = s.CreateUpload(ctx, key, m); return err })
	}
	return id, err
}

func checkUpload(key, id string) error {
	if id == "" || len(id) > maxKeyBytes {
		return ErrNoSuchUpload
	}
	return checkKeys(key)
}

func (l *located) PutPart(ctx context.Context, key, id string, number int, body io.Reader, size int64) (part Part, err error) {
	if number < 1 || number > maxParts {
		return part, invalid("invalid part number %d: use 1 to %d", number, maxParts)
	}
	verified, err := verify(body, size, nil)
	if err = cmp.Or(checkUpload(key, id), err); err == nil {
		err = l.runUpload(ctx, []string{}, verified, func(s Store, body io.Reader) (err error) {
			part, err = s.PutPart(ctx, key, id, number, body, size)
			return err
		})
	}
	return part, err
}

func (l *located) CompleteUpload(ctx context.Context, key, id string, parts []Part) (o *Object, err error) {
	sorted := slices.SortedFunc(slices.Values(parts), func(a, b Part) int { return cmp.Compare(a.Number, b.Number) })
	if sorted = slices.CompactFunc(sorted, func(a, b Part) bool { return a.Number == b.Number }); len(sorted) != len(parts) || len(parts) == 0 {
		return nil, ErrInvalidPart
	}
	if err = checkUpload(key, id); err == nil {
		err = l.run(ctx, []string{key}, func(s Store) (err error) { o, err = s.CompleteUpload(ctx, key, id, sorted); return err })
	}
	return o, err
}

func (l *located) AbortUpload(ctx context.Context, key, id string) error {
	if err := checkUpload(key, id); err != nil {
		return err
	}
	return l.run(ctx, []string{}, func(s Store) error { return s.AbortUpload(ctx, key, id) })
}
