package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/storage/replica"
)

// Stream is a numbered sequence of segments. Each names the full copy that it builds on. Two writers cannot both
// continue a segment, and neither can replace what the other has saved (claim.go).
type Stream struct {
	site    *Site
	dir     string
	name    string // such as groups/shop
	history int
}

// Segment is the header of a segment.
type Segment struct {
	Number   uint64         `json:"number"` // from 1
	Time     time.Time      `json:"time"`   // the time of its last change; it rises with Number
	Previous perigee.Digest `json:"previous"`
	Copy     Copy           `json:"copy"`
	Cost     int64          `json:"cost,omitempty"` // the work of replaying the segments since Copy, in bytes
	Gap      bool           `json:"gap,omitempty"`  // the changes between the previous segment and Copy were not saved

	Position replica.Position `json:"position,omitzero"` // the state of a group after this segment
	Records  perigee.Digest   `json:"records,omitzero"`  // identifies the records of a node after this segment
	Changed  record.HLC       `json:"changed,omitempty"` // the time of the newest of those records that a user wrote

	// Dated is the writer's own time for the segment, if an earlier one from a clock that was ahead has forced Time past it.
	Dated time.Time `json:"dated,omitzero"`

	Before tally `json:"before,omitzero"` // the segments before this one

	// Contested is set by Head if a delayed upload may still replace the segment. Appending to it prevents that.
	Contested bool `json:"-"`

	own    tally          // this segment, if it was written or wholly read
	claim  string         // the end of its name; "" if it was written conditionally
	stored time.Time      // when the service received it; zero in the results of Append and Adopt
	ID     perigee.Digest `json:"-"`
	Author perigee.NodeID `json:"-"` // "" in the results of Append and Adopt
}

// Copy describes a complete full copy. It counts only once a segment names it.
type Copy struct {
	ID      string    `json:"id"` // IDs sort by the length of the stream when the upload began
	Edition string    `json:"edition"`
	Time    time.Time `json:"time"`
	Bytes   int64     `json:"bytes"`
	Index   uint64    `json:"index,omitempty"` // the last log entry that the copy of a group includes
	From    uint64    `json:"from"`            // the first segment that may have later changes
	Adopted uint64    `json:"adopted"`         // the first segment that names the copy; it has no changes
	// Continues is set if the previous copy and its segments lead to the same contents.
	Continues bool `json:"continues,omitempty"`

	// Releases before 0.6 omit these fields, also when they continue a stream.
	Parts  tally `json:"parts,omitzero"`
	Before tally `json:"before,omitzero"` // the segments before From
}

const (
	logDir    = "log/"
	copiesDir = "copies/"

	// maxSegment minus its number is a segment's name, because S3 can only list in ascending order.
	maxSegment = 999_999_999_999
	// segmentCost stands for the request that a restore makes for each segment.
	segmentCost = 16 << 10
	// minCopyCost keeps a small stream from being copied again and again.
	minCopyCost = 64 << 20
)

// ErrConflict means that the stream has a segment that the writer has not seen.
var ErrConflict = errors.New("another writer has continued the backup")

// Group returns the stream of a group's state.
func (s *Site) Group(name string) Stream { return s.stream(groupsDir+name, FirstHistory) }

// Node returns the stream of a node's records.
func (s *Site) Node(id perigee.NodeID) Stream { return s.stream(nodesDir+string(id), FirstHistory) }

func (s *Site) stream(name string, history int) Stream {
	if history == FirstHistory {
		return Stream{s, s.dir + name + "/", name, history}
	}
	return Stream{s, fmt.Sprintf("%s%s%d/%s/", s.dir, historiesDir, history, name), name, history}
}

// History returns the number of the history that the stream belongs to.
func (st Stream) History() int { return st.history }

// In returns the stream of the same node or group in a history.
func (st Stream) In(history int) Stream { return st.site.stream(st.name, history) }

func segmentName(number uint64) string            { return fmt.Sprintf("%012d", maxSegment-number) }
func (st Stream) segmentKey(number uint64) string { return st.dir + logDir + segmentName(number) }
func (st Stream) copyDir(id string) string        { return st.dir + copiesDir + id + "/" }

// HasCopy reports whether the segment can be continued.
func (s *Segment) HasCopy() bool { return s.Copy.ID != "" }

// CopyDue returns when the stream needs a new full copy, or false if it needs none without further changes. New copies bound
// the time of a restore, and let deleted data expire.
func (s *Segment) CopyDue(edition string, retention time.Duration) (time.Time, bool) {
	if s.Copy.Edition != edition || !s.HasTally() || s.Cost > max(s.Copy.Bytes, minCopyCost) {
		return time.Time{}, true
	}
	return s.Copy.Time.Add(retention), s.Cost > 0
}

// Head returns the newest segment. The result has no copy if the stream is empty or visibly damaged.
func (st Stream) Head(ctx context.Context) (*Segment, error) {
	newest, err := st.lastUpTo(ctx, maxSegment)
	if err != nil {
		return nil, err
	} else if newest.number == 0 {
		return new(Segment), nil
	}
	head, err := st.verifySegment(ctx, newest)
	if err == nil {
		_, err = st.site.fetch(ctx, partKey(st.copyDir(head.Copy.ID), 0), maxHeaderBytes)
	}
	if err == nil {
		head.Contested, err = st.isContested(ctx, head)
	}
	if asDamage(err) == nil {
		return head, err
	}
	if head, _, err = st.intactUpTo(ctx, newest.number); err != nil {
		return nil, err
	} else if head == nil {
		head = new(Segment)
	}
	head.Number, head.claim, head.Copy = newest.number, newest.claim, Copy{}
	return head, nil
}

// end returns the time of the newest segment, or zero if there is none.
func (st Stream) end(ctx context.Context) (time.Time, error) {
	head, _, err := st.intactUpTo(ctx, maxSegment)
	if head == nil {
		return time.Time{}, err
	}
	return head.Time, nil
}

// search returns the last intact segment that is not later than a time, or nil, and the last number that exists. The zero
// time has no limit.
func (st Stream) search(ctx context.Context, at time.Time) (found *Segment, newest uint64, err error) {
	head, newest, err := st.intactUpTo(ctx, maxSegment)
	if head == nil || at.IsZero() || !head.Time.After(at) {
		return head, newest, err
	}
	found, err = st.bisect(ctx, head, func(s *Segment) bool { return s.mayPrecede(at) })
	if found != nil && found.Time.After(at) && found.Dated.IsZero() { // no writer confirms it, so the service's clock may be the wrong one
		found, err = st.bisect(ctx, head, func(s *Segment) bool { return !s.Time.After(at) })
	}
	return found, newest, err
}

// mayPrecede reports whether a segment is not later than a time, allowing for a Time from a clock that was ahead. Otherwise one
// such segment would hide all writes after the correction of that clock.
func (s *Segment) mayPrecede(at time.Time) bool {
	switch {
	case !s.Time.After(at):
		return true
	case !s.Dated.IsZero():
		return !s.Dated.After(at) && s.stored.Sub(at) <= clustertime.Tolerance
	}
	return s.Time.Sub(s.stored) > clustertime.Tolerance && !s.stored.After(at)
}

// bisect returns the last intact segment that is early enough, or nil.
func (st Stream) bisect(ctx context.Context, head *Segment, isEarly func(*Segment) bool) (found *Segment, err error) {
	if isEarly(head) {
		return head, nil
	}
	for low, high := uint64(1), head.Number-1; low <= high; {
		middle := (low + high) / 2
		switch s, _, err := st.intactUpTo(ctx, middle); {
		case err != nil:
			return nil, err
		case s != nil && !isEarly(s):
			high = s.Number - 1
		default:
			found, low = s, middle+1
		}
	}
	return found, nil
}

// Append adds a segment with changes after head. The caller sets the Time of next, and its Position or Records. After an error,
// the segment may exist.
func (st Stream) Append(ctx context.Context, sealer *Sealer, head *Segment, next Segment, content []byte) (*Segment, error) {
	next.Copy, next.Cost = head.Copy, head.Cost
	if len(content) > 0 {
		next.Cost += int64(len(content)) + segmentCost
	}
	return st.put(ctx, sealer, head, next, content)
}

// Adopt is like Append for a segment that makes next.Copy the basis of the stream. The copy must have begun after
// that of head, because Prune deletes copies in this order.
func (st Stream) Adopt(ctx context.Context, sealer *Sealer, head *Segment, next Segment) (*Segment, error) {
	next.Time, next.Copy.Adopted = next.Copy.Time, head.Number+1
	if !next.Copy.Continues {
		next.Copy.From, next.Copy.Before = next.Copy.Adopted, head.through()
	}
	next.Cost = int64(next.Copy.Adopted-next.Copy.From) * segmentCost
	return st.put(ctx, sealer, head, next, nil)
}

func (st Stream) put(ctx context.Context, sealer *Sealer, head *Segment, next Segment, content []byte) (*Segment, error) {
	next.Number, next.Previous, next.Before = head.Number+1, head.ID, head.through()
	if time.Until(head.Time) > clustertime.Tolerance {
		next.Dated = time.Now().UTC()
		if len(content) > 0 && !next.Time.IsZero() {
			next.Dated = next.Time.UTC()
		}
	}
	next.Time = time.UnixMilli(max(next.Time.UnixMilli(), head.Time.UnixMilli()+1)).UTC()
	h := header{Key: st.segmentKey(next.Number), Segment: &next}
	data, err := sealer.seal(&h, content)
	if err == nil {
		next.claim, err = st.createAfter(ctx, head, data)
	}
	if err != nil {
		return nil, err
	}
	next.ID, next.own = h.Body, h.tally
	return &next, nil
}

// WriteCopy uploads a full copy, which must include all changes up to head. The stream may continue meanwhile.
func (st Stream) WriteCopy(ctx context.Context, sealer *Sealer, head *Segment, write func(io.Writer) error) (Copy, error) {
	c := Copy{
		ID:      fmt.Sprintf("%012d-%s", head.Number, strings.ToLower(rand.Text()[:16])),
		Edition: sealer.Edition,
		Time:    time.Now().UTC(),
		From:    head.Number + 1,
		Before:  head.through(),
	}
	w := &partWriter{put: func(number int64, content []byte) error {
		h := &header{Key: partKey(st.copyDir(c.ID), number)}
		err := st.site.putPart(ctx, sealer, h, content)
		c.Parts = c.Parts.plus(h.tally)
		return err
	}}
	err := write(w)
	if err == nil {
		err = w.flush()
	}
	if err != nil {
		_ = st.site.deleteDir(ctx, st.copyDir(c.ID)) // Prune deletes what remains
	}
	c.Bytes = w.size
	return c, err
}
