package legacy

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/nats"
	"github.com/perigee-edge/perigee/storage/store"
)

// A conversion writes a new database, reads it back, and compares counts and digests. One synced rename then puts it in
// service. The old buckets are deleted last, and recognized after a crash by their IDs, which the new buckets keep as
// their labels. Until the rename, a crash or a full disk leaves the old buckets as they were.

// ConvertNow converts or retires a function's buckets from an earlier release, depending on whether the
// cluster's records name this node as the primary.
func (s *Reader) ConvertNow(ctx context.Context, function string) error {
	st, err := s.groups.Open()
	if err != nil {
		return err
	}
	buckets, err := s.Buckets(function)
	if err != nil {
		return err
	}

	current := slices.DeleteFunc(slices.Clone(buckets), func(b *nats.Bucket) bool { return b.Info().Role == RoleSetAside })
	v := s.cfg.View()
	h := group.LatestPrimary(v, function)
	generation := group.NextGeneration(h)
	wasPrimary := slices.ContainsFunc(current, func(b *nats.Bucket) bool {
		return b.Info().Role == RolePrimary && (h == nil || b.Info().Number == h.Number)
	})
	isNamedPrimary := h != nil && h.Node == s.cfg.Self.ID

	switch {
	case s.groups.ReplicaOf(v, function) != nil: // a group has already replaced the buckets
	case h == nil && wasPrimary && v.Desired.Functions[function] != nil: // an earlier release restored a backup
		generation = current[0].Info().Number + 1
		fallthrough
	case isNamedPrimary && (group.IsLegacyPrimary(h) || wasPrimary):
		s.recordConversion(function, false, nil)
		if h != nil {
			if err := s.confirmPrimary(ctx, v, function, h); err != nil {
				return err
			}
		}
		if err := s.convertToGroup(ctx, st, function, generation, current); err != nil {
			return err
		}
	}

	return s.retireBuckets(ctx, st, function)
}

// convertToGroup converts buckets of an earlier release and starts a new Raft group with them.
func (s *Reader) convertToGroup(ctx context.Context, st *group.Storage, function string, generation uint64, buckets []*nats.Bucket) error {
	s.convertMu.Lock()
	began := time.Now()
	db, err := s.convertBuckets(ctx, st, buckets)
	if err == nil {
		defer st.Replicas.Discard(db)
		err = s.groups.CreateGroup(st, group.Main(function), generation, db)
	}
	s.convertMu.Unlock()
	if err != nil {
		return err
	}
	s.cfg.Logger.Info("converted state to the format of this release", "function", function, "buckets", len(buckets), "dur", time.Since(began))
	s.groups.AnnounceNewGroup(ctx, group.Main(function))
	return nil
}

// retireBuckets deletes the buckets of an earlier release that are converted or outdated. It keeps those with
// writes that exist nowhere else, and marks them as set aside.
func (s *Reader) retireBuckets(ctx context.Context, st *group.Storage, function string) error {
	s.convertMu.Lock()
	defer s.convertMu.Unlock()

	buckets, err := s.Buckets(function)
	v := s.cfg.View()
	h, g := group.LatestPrimary(v, function), s.groups.ReplicaOf(v, function)
	if err != nil || len(buckets) == 0 || h == nil {
		return err
	}
	if g != nil && g.Status().Group > group.IDOf(h) { // the new group is not announced yet
		return nil
	}

	converted, err := s.cfg.Converted(st, function) // the IDs of old buckets that have a copy here, in service or set aside
	if err != nil {
		return err
	}

	_, allowed := group.MayStore(v, function, s.cfg.Self)
	awaitsConversion := g == nil && h.Node == s.cfg.Self.ID
	isLegacyStandby := group.IsLegacyPrimary(h) && h.Standby == s.cfg.Self.ID // the primary has announced no conversion yet
	copyOutdated := false
	if !awaitsConversion && !isLegacyStandby {
		replaced := g != nil && g.Status().HasData
		copyOutdated = replaced || !allowed || s.retentionHasEnded(h.Since)
	}

	for _, b := range buckets {
		switch role := b.Info().Role; {
		case slices.Contains(converted, b.ID()):
		case role == RoleSetAside || (role == RolePrimary && !awaitsConversion):
			// The bucket of a former primary may have writes that never reached its successor.
			db, err := s.convertBuckets(ctx, st, []*nats.Bucket{b})
			if err != nil {
				return err
			}
			err = st.Replicas.KeepAside(function, db)
			st.Replicas.Discard(db) // removes only what is left in staging, not the copy that was set aside
			if err != nil {
				return err
			}
		case !copyOutdated:
			continue
		}

		if err := b.Delete(); err != nil {
			return err
		}
	}
	return nil
}

func (s *Reader) retentionHasEnded(since time.Time) bool {
	return s.groups.Clock().Trusted() && time.Since(since) > copyRetention
}

// convertBuckets returns a staged database with verified copies of old buckets.
func (s *Reader) convertBuckets(ctx context.Context, st *group.Storage, buckets []*nats.Bucket) (*store.DB, error) {
	db, err := st.Replicas.Stage()
	if err != nil {
		return nil, err
	}
	var settings store.Settings
	for _, b := range buckets {
		var written *entryDigest
		if written, err = s.copyBucket(ctx, b, db); err == nil {
			settings.Number = max(settings.Number, b.Info().Number+1, written.maxGeneration+1)
			err = verifyBucket(db, b, written)
		}
		if err != nil {
			st.Replicas.Discard(db)
			return nil, fmt.Errorf("bucket %s: %w", b.Info().Name, err)
		}
	}
	if err := db.Update(store.NoSync, func(tx *store.Tx) error { tx.SetSettings(settings); return nil }); err != nil {
		st.Replicas.Discard(db)
		return nil, err
	}
	return db, nil
}

// MaxLowDiskBytes is the amount of a bucket's data that is converted even while free disk space is below the
// reserve.
const MaxLowDiskBytes = 16 << 20

// copyBucket copies all entries with their versions, times and positions, so that ETags and cursors stay valid.
func (s *Reader) copyBucket(ctx context.Context, from *nats.Bucket, to *store.DB) (*entryDigest, error) {
	info, digest, position, total := from.Info(), newEntryDigest(), uint64(1), 0
	limits := nats.DecodeLimits(info.Name, info.Limits)

	// Load calls this function for one page after another, until it returns io.EOF.
	return digest, to.Load(func(tx *store.Tx) (size int, err error) {
		b := tx.Bucket(info.Name)
		if b == nil {
			b = tx.CreateBucket(store.Bucket{
				Name:    info.Name,
				Label:   from.ID(),
				Limits:  limits,
				Created: time.Unix(info.Since, 0),
			})
			b.Limits.History = 1 << 10 // raised, so that no entry is evicted during the copy
			if info.Removed > 0 {
				b.Removed = time.Unix(info.Removed, 0)
			}
		}

		if position == 0 { // the previous page was the last
			size, err := from.Size()
			if err != nil {
				return 0, err
			}
			if size.Keys > digest.entries {
				return 0, fmt.Errorf("the bucket has %d keys, but only %d entries are readable", size.Keys, digest.entries)
			}
			b.Limits = limits
			b.AdvanceTo(size.Last + 1) // new entries must not reuse a position
			return 0, io.EOF
		}

		var page []*store.Entry
		if page, position, err = from.Log("", position, entriesPerPage); err != nil {
			return 0, err
		}
		for _, e := range page {
			tx.Import(b, *e)
			digest.add(e)
			size += len(e.Key) + e.Size + 64 // a rough size with overhead is enough for Load's batches and the disk check
		}

		total += size
		if total > MaxLowDiskBytes {
			err = s.cfg.Full()
		}
		return size, errors.Join(err, context.Cause(ctx))
	})
}

func verifyBucket(db *store.DB, original *nats.Bucket, written *entryDigest) error {
	read := newEntryDigest()
	err := db.View(func(tx *store.Tx) error {
		b := tx.Bucket(original.Info().Name)
		for position := uint64(1); position > 0 && b != nil; {
			var page []*store.Entry
			page, position = tx.Scan(b, store.Range{
				From:       position,
				Limit:      entriesPerPage,
				Values:     true,
				Tombstones: true,
				History:    true,
			})
			for _, e := range page {
				read.add(e)
			}
		}
		return nil
	})
	if err == nil && (read.entries != written.entries || !slices.Equal(read.hash.Sum(nil), written.hash.Sum(nil))) {
		err = fmt.Errorf("the copy differs from the original: the converted bucket has %d of %d entries", read.entries, written.entries)
	}
	return err
}

// entryDigest summarizes a sequence of entries.
type entryDigest struct {
	hash          hash.Hash
	entries       int
	maxGeneration uint64
}

func newEntryDigest() *entryDigest { return &entryDigest{hash: sha256.New()} }

func (d *entryDigest) add(e *store.Entry) {
	fmt.Fprintln(d.hash, e.Position)
	_ = nats.Write(d.hash, e) // a hash never fails
	d.entries, d.maxGeneration = d.entries+1, max(d.maxGeneration, e.Version.Number)
}

// Promote promotes a copy that this node made under an earlier release, or else empty buckets.
func (s *Reader) Promote(ctx context.Context, st *group.Storage, function string, h *perigee.Primary, force bool) error {
	self := s.cfg.Self.ID
	if h.Node == self && group.IsLegacyPrimary(h) {
		return nil // the copy is already being converted
	}
	buckets, err := s.Buckets(function)
	if err != nil {
		return err
	}
	buckets = slices.DeleteFunc(buckets, func(b *nats.Bucket) bool { return b.Info().Role == RoleSetAside })
	switch {
	case len(buckets) == 0 && (!force || h.Standby != self):
		return fmt.Errorf("%s has no copy of this state: if that node is the standby, --force starts with empty buckets", self)
	case !force:
		return fmt.Errorf("the copy on %s was made by an earlier release and lacks all writes since that node's upgrade: --force promotes it anyway", self)
	}
	return s.convertToGroup(ctx, st, function, group.NextGeneration(h)+1, buckets) // + 1 supersedes a conversion by the old primary
}
