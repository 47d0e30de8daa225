package backup

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/storage/blob"
)

// listPage is the number of keys that S3 lists in one request.
const listPage = 1000

// segmentEntry is a segment in a listing. Of several objects with one number, only the first counts, which has the latest claim.
type segmentEntry struct {
	blob.BucketEntry
	number uint64
	claim  string
}

// pastSegment returns a name that sorts after all objects with a number, and before those with lower numbers.
func pastSegment(number uint64) string { return segmentName(number) + "z" }

// parseNumber is the inverse of segmentName. It returns 0 for a name that another tool has written.
func parseNumber(name string) uint64 {
	inverse, err := strconv.ParseUint(name, 10, 64)
	if err != nil || inverse >= maxSegment || segmentName(maxSegment-inverse) != name {
		return 0
	}
	return maxSegment - inverse
}

// scan passes the segments up to a number to visit, newest first, until that returns false.
func (st Stream) scan(ctx context.Context, limit uint64, page int, visit func(segmentEntry) bool) error {
	after := ""
	if limit < maxSegment {
		after = pastSegment(limit + 1)
	}
	for {
		entries, err := st.site.bucket.List(ctx, st.dir+logDir, after, page)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if e.Name <= after {
				return fmt.Errorf("the S3 service does not list %s in order", st.dir+logDir)
			}
			after = e.Name
			name, claim, claimed := strings.Cut(e.Name, claimSeparator)
			number := parseNumber(name)
			if number == 0 || number > limit || (claimed && termOf(claim) == 0) {
				continue
			}
			if !visit(segmentEntry{e, number, claim}) {
				return nil
			}
			limit = number - 1
		}
		if len(entries) < page {
			return nil
		}
	}
}

// lastUpTo returns the last segment up to a number, or the zero entry.
func (st Stream) lastUpTo(ctx context.Context, limit uint64) (last segmentEntry, err error) {
	err = st.scan(ctx, limit, 1, func(e segmentEntry) bool { last = e; return false })
	return last, err
}

// listRange returns one entry for each number from first to last. That of a missing segment has no Name.
func (st Stream) listRange(ctx context.Context, first, last uint64) ([]segmentEntry, error) {
	entries := make([]segmentEntry, last-first+1)
	for i := range entries {
		entries[i].number = first + uint64(i)
	}
	return entries, st.scan(ctx, last, min(len(entries), listPage), func(e segmentEntry) bool {
		if e.number >= first {
			entries[e.number-first] = e
		}
		return e.number > first
	})
}

// intactUpTo returns the last segment up to a number whose header is intact, or nil, and the last number that exists.
func (st Stream) intactUpTo(ctx context.Context, limit uint64) (s *Segment, newest uint64, err error) {
	for {
		e, err := st.lastUpTo(ctx, limit)
		if err != nil || e.number == 0 {
			return nil, newest, err
		}
		newest, limit = max(newest, e.number), e.number-1
		o, err := st.fetchSegment(ctx, e, maxHeaderBytes)
		if err == nil {
			return o.Segment, newest, nil
		} else if asDamage(err) == nil {
			return nil, newest, err
		}
	}
}

func (st Stream) fetchSegment(ctx context.Context, e segmentEntry, limit int) (*object, error) {
	o, err := st.site.fetch(ctx, st.claimedKey(e.number, e.claim), limit)
	if err != nil {
		return nil, err
	}
	if s := o.Segment; s == nil || s.Number != e.number || s.Copy.From == 0 || s.Copy.From > s.Copy.Adopted || s.Copy.Adopted > e.number {
		return nil, &DamageError{Object: o.Key, Err: errors.New("it is not a valid segment")}
	}
	o.Segment.claim, o.Segment.stored = e.claim, e.Modified
	return o, nil
}

// verifySegment downloads a whole segment, and returns its header.
func (st Stream) verifySegment(ctx context.Context, e segmentEntry) (*Segment, error) {
	o, err := st.fetchSegment(ctx, e, maxObjectBytes)
	if err != nil {
		return nil, err
	}
	o.Segment.own = tallyOf(o.Key, o.raw)
	return o.Segment, o.verify()
}
