package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"
)

// Most segments are small, so a restore waits mainly for round trips. It reads only the start of each segment ahead, which
// bounds its memory.
const (
	segmentsAhead     = 16
	segmentAheadBytes = 256 << 10
)

// contents is the result of replaying a stream.
type contents interface {
	// load replaces the contents with a full copy.
	load(c Copy, r io.Reader) error
	// apply adds the changes of a segment. Unless until is zero, it stops at the first change after that time.
	apply(changes []byte, until time.Time) error
}

// span is the part of a stream that a Reader needs.
type span struct {
	Stream
	last *Segment // the last segment that applies as a whole
	more bool     // the next segment may begin before the Reader's time
}

func (r *Reader) locate(ctx context.Context, st Stream) (*span, error) {
	last, newest, err := st.search(ctx, r.at)
	switch {
	case err != nil:
		return nil, err
	case newest == 0:
		return nil, ErrNoCopy
	case last == nil:
		return nil, st.tooEarly(ctx, r.at, newest)
	}
	return &span{st, last, last.Number < newest && !last.Time.Equal(r.at)}, nil
}

// tooEarly returns the error for a time before the first intact segment.
func (st Stream) tooEarly(ctx context.Context, at time.Time, newest uint64) error {
	var oldest *Segment
	for low, high := uint64(1), newest; low <= high; {
		middle := (low + high) / 2
		switch s, _, err := st.intactUpTo(ctx, middle); {
		case err != nil:
			return err
		case s == nil:
			low = middle + 1
		default:
			oldest, high = s, s.Number-1
		}
	}
	if oldest == nil {
		return &DamageError{Object: st.segmentKey(newest), Err: errors.New("it is damaged, and no earlier segment is intact")}
	}
	return fmt.Errorf("%w as old as %s: it begins at %s", ErrNoCopy, formatTime(at), formatTime(oldest.Time))
}

// replay fills c. It returns the damaged copies in whose place it has used an earlier one.
func (r *Reader) replay(ctx context.Context, sp *span, c contents) (bypassed []*DamageError, err error) {
	for base := sp.last.Copy; ; {
		parts := r.site.readParts(ctx, r.key, sp.copyDir(base.ID), base.Bytes)
		err := c.load(base, parts)
		parts.Close()
		if err == nil {
			return bypassed, r.replaySegments(ctx, sp, base, c)
		}
		damage := asDamage(err)
		if damage == nil {
			return nil, err
		}
		before, _, err := sp.intactUpTo(ctx, base.Adopted-1)
		if err != nil {
			return nil, err
		}
		if before != nil {
			damage.LastGood = before.Time
		}
		bypassed = append(bypassed, damage)
		if before == nil || !base.Continues {
			bypassed[0].LastGood = damage.LastGood
			return nil, bypassed[0]
		}
		base = before.Copy
	}
}

func (r *Reader) replaySegments(ctx context.Context, sp *span, base Copy, c contents) error {
	end := sp.last.Number
	if sp.more {
		end++
	}
	entries, err := sp.listRange(ctx, base.From, end)
	if err != nil {
		return err
	}
	segments := newReadAhead(ctx, int64(len(entries)), segmentsAhead, func(ctx context.Context, i int64) (*object, error) {
		return sp.fetchSegment(ctx, entries[i], segmentAheadBytes)
	})
	defer segments.Close()
	var previous *Segment
	for number := base.From; number <= end; number++ {
		o, err := segments.next()
		if err == nil && o.partial {
			o, err = sp.fetchSegment(ctx, entries[number-base.From], maxObjectBytes)
		}
		if err == nil {
			err = r.applySegment(o, previous, number > sp.last.Number, c)
		}
		if damage := asDamage(err); damage != nil {
			if good, _, _ := sp.intactUpTo(ctx, number-1); good != nil { // the damage matters more than a failure here
				damage.LastGood = good.Time
			}
		}
		if err != nil {
			return err
		}
		previous = o.Segment
	}
	return nil
}

func (r *Reader) applySegment(o *object, previous *Segment, partly bool, c contents) error {
	var until time.Time
	if partly {
		until = r.at
	}
	switch s := o.Segment; {
	case previous == nil:
	case s.Gap:
		return &DamageError{Object: o.Key, Err: fmt.Errorf("it follows a gap in the backup, which ends at %s", formatTime(s.Time))}
	case s.Previous != previous.ID:
		return &DamageError{Object: o.Key, Err: errors.New("it does not continue the segment before it")}
	}
	if o.Segment.Copy.Adopted == o.Segment.Number && partly { // it has no changes, and may be for other keys
		return nil
	}
	changes, err := o.open(r.key)
	if err != nil {
		return err
	}
	if err := c.apply(changes, until); err != nil {
		return fmt.Errorf("apply %s: %w", o.Key, err)
	}
	return nil
}
