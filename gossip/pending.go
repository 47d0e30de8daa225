package gossip

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	maxWaiting      = 4096             // maximum number of pending records
	maxWaitingBytes = 16 << 20         // 1/16 of DefaultMaxState
	maxWaitingTime  = 10 * time.Minute // how long a record waits for its author's key to arrive
	maxRemembered   = 4096             // limit for each cache of rejected, obsolete or quarantined record IDs
)

// pending holds records that cannot be stored yet because their author is unknown or their timestamp is far in the
// future. Its size is bounded, and anti-entropy fetches evicted records again. Records from this node's own log, which
// wait because their author's record was lost, are never evicted.
type pending struct {
	waiting map[perigee.Digest]*waiting
	bytes   int
	refused map[perigee.Digest]time.Time // records recently rejected as invalid
}

type waiting struct {
	entry  *entry
	since  time.Time
	stored bool // the record is in this node's log
	author bool // true for an unknown author, false for a future timestamp
}

func newPending() *pending {
	return &pending{waiting: map[perigee.Digest]*waiting{}, refused: map[perigee.Digest]time.Time{}}
}

// add queues an entry, evicting the oldest ones if the queue is full.
func (p *pending) add(w *waiting) {
	if p.waiting[w.entry.id] != nil {
		return
	}
	for !w.stored && (len(p.waiting) >= maxWaiting || p.bytes+len(w.entry.raw) > maxWaitingBytes) {
		if !p.evict() {
			return
		}
	}
	p.waiting[w.entry.id] = w
	p.bytes += len(w.entry.raw)
}

func (p *pending) evict() bool {
	var oldest *waiting
	for _, w := range p.waiting {
		if !w.stored && (oldest == nil || cmp.Or(w.since.Compare(oldest.since), compareDigests(w.entry.id, oldest.entry.id)) < 0) {
			oldest = w
		}
	}
	if oldest != nil {
		p.drop(oldest)
	}
	return oldest != nil
}

func (p *pending) drop(w *waiting) {
	delete(p.waiting, w.entry.id)
	p.bytes -= len(w.entry.raw)
}

// has reports whether a record is pending or was recently rejected, and so need not be fetched.
func (p *pending) has(id perigee.Digest) bool {
	if p.waiting[id] != nil {
		return true
	}
	_, ok := p.refused[id]
	return ok
}

// takeDue removes and returns the entries whose timestamps are now acceptable, and drops expired entries. present is
// the result of clock.clampToEpoch.
func (p *pending) takeDue(now, present time.Time) (due []*waiting) {
	for id, at := range p.refused {
		if now.Sub(at) > maxWaitingTime {
			delete(p.refused, id)
		}
	}
	for _, w := range p.waiting {
		switch {
		case !w.author && ahead(w.entry.rec.HLC, present) <= maxFuture:
			p.drop(w)
			due = append(due, w)
		case w.author && !w.stored && now.Sub(w.since) > maxWaitingTime:
			p.drop(w)
		}
	}
	return sortWaiting(due)
}

// takeUnknownAuthors removes and returns the entries that wait for their author. It is called when permissions change,
// so it also clears the cache of rejections.
func (p *pending) takeUnknownAuthors() (orphans []*waiting) {
	clear(p.refused)
	for _, w := range p.waiting {
		if w.author {
			p.drop(w)
			orphans = append(orphans, w)
		}
	}
	return sortWaiting(orphans)
}

// sortWaiting sorts entries so that results do not depend on map iteration order.
func sortWaiting(list []*waiting) []*waiting {
	slices.SortFunc(list, func(a, b *waiting) int { return compareEntries(a.entry, b.entry) })
	return list
}

// refuse remembers that a record was rejected.
func (p *pending) refuse(id perigee.Digest, now time.Time) {
	if len(p.refused) < maxRemembered {
		p.refused[id] = now
	}
}

// stored returns the encoded pending records that are in this node's log.
func (p *pending) stored() (raws [][]byte) {
	for _, w := range p.waiting {
		if w.stored {
			raws = append(raws, w.entry.raw)
		}
	}
	return raws
}

func (p *pending) len() int { return len(p.waiting) }
