package backup

import (
	"context"
	"crypto/md5"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/storage/blob"
)

// tally is a checksum of what a listing should show for a set of objects. Each segment has the tally of everything that it
// builds on, so any node can check a thousand objects with one request, without having written them.
type tally struct {
	Sizes uint64 `json:"sizes"` // a checksum of their names and sizes
	ETags uint64 `json:"etags"` // a checksum of their names and MD5 digests
}

func (t tally) plus(other tally) tally { return tally{t.Sizes + other.Sizes, t.ETags + other.ETags} }

func tallyOf(key string, data []byte) tally {
	return tallyOfEntry(key, blob.BucketEntry{Size: int64(len(data)), ETag: fmt.Sprintf("%x", md5.Sum(data))})
}

func tallyOfEntry(key string, e blob.BucketEntry) tally {
	hash := func(value any) uint64 {
		sum := digest.Sum(fmt.Appendf(nil, "%s %v", withoutClaim(key), value))
		return binary.BigEndian.Uint64(sum[:])
	}
	return tally{hash(e.Size), hash(e.ETag)}
}

// through returns the tally of the segments up to and including s.
func (s *Segment) through() tally { return s.Before.plus(s.own) }

// HasTally reports whether Audit can compare sizes and ETags. It cannot if a release before 0.6 has written since the copy.
func (s *Segment) HasTally() bool { return s.Copy.Parts != tally{} }

// Audit lists the objects that a restore up to a segment needs. It returns a DamageError if one is missing, archived or changed.
// The segment must have a copy, and be a result of Head, Append, Adopt or Earlier.
func (st Stream) Audit(ctx context.Context, last *Segment) error {
	if st.history != FirstHistory { // a reader finds the stream only through this mark
		if _, err := st.site.fetch(ctx, st.forkKey(forkBegan), maxHeaderBytes); errors.Is(err, errMissing) || (err != nil && asDamage(err) == nil) {
			return err
		}
	}
	dir := st.copyDir(last.Copy.ID)
	entries, err := st.site.bucket.List(ctx, dir, "", 0)
	if err != nil {
		return err
	}
	segments, err := st.listRange(ctx, last.Copy.From, last.Number)
	if err != nil {
		return err
	}
	found, parts := findings{tally: last.Copy.Before}, byKey(dir, entries)
	for number := range partCount(last.Copy.Bytes) {
		found.add(partKey(dir, number), parts[partKey(dir, number)])
	}
	for _, e := range segments {
		found.add(st.claimedKey(e.number, e.claim), e.BucketEntry)
	}
	want := last.through().plus(last.Copy.Parts)
	if found.damage != nil || !last.HasTally() || found.tally == want {
		return found.damage
	}
	// An ETag is no MD5 digest in some buckets, such as those with SSE-KMS. An object that is known to be intact tells.
	if e := segments[len(segments)-1]; tallyOfEntry(st.segmentKey(e.number), e.BucketEntry) != last.own {
		if _, err := st.verifySegment(ctx, e); err != nil {
			return err
		}
		found.opaque = true
	}
	if found.opaque && found.Sizes == want.Sizes {
		return nil
	}
	return &DamageError{Object: dir, Err: errors.New("a part of it, or a segment after it, has the wrong size or ETag")}
}

// findings sums up a listing.
type findings struct {
	tally
	opaque bool // some ETag is no MD5 digest
	damage error
}

func (f *findings) add(key string, e blob.BucketEntry) {
	switch {
	case f.damage != nil:
	case e.Name == "":
		f.damage = &DamageError{Object: key, Err: errMissing}
	case e.Archived:
		f.damage = &DamageError{Object: key, Err: blob.ErrArchived}
	}
	f.tally, f.opaque = f.plus(tallyOfEntry(key, e)), f.opaque || len(e.ETag) != 2*md5.Size
}

// Listing has objects by their keys.
type Listing map[string]blob.BucketEntry

func byKey(dir string, entries []blob.BucketEntry) Listing {
	l := Listing{}
	for _, e := range entries {
		l[dir+e.Name] = e
	}
	return l
}

// Earlier takes a segment that has passed Audit, and returns the first time that a restore from its copy can reach. If the
// period before that can be restored too, it also returns the last segment of that period.
func (st Stream) Earlier(ctx context.Context, last *Segment) (from time.Time, before *Segment, err error) {
	if last.Copy.Adopted == 1 {
		return last.Copy.Time, nil, nil
	}
	pair, err := st.listRange(ctx, last.Copy.Adopted-1, last.Copy.Adopted)
	if err != nil {
		return from, nil, err
	}
	adoption, err := st.verifySegment(ctx, pair[1])
	if asDamage(err) != nil { // it has expired since the audit
		return last.Time, nil, nil
	} else if err != nil {
		return from, nil, err
	}
	if adoption.Gap {
		return adoption.Time, nil, nil
	}
	if before, err = st.verifySegment(ctx, pair[0]); err == nil {
		err = st.Audit(ctx, before)
	}
	if asDamage(err) != nil {
		return adoption.Time, nil, nil
	}
	return adoption.Time, before, err
}
