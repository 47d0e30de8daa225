package gossip

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	maxPendingRecords  = 4096             // maximum number of pending records
	maxPendingBytes    = 16 << 20         // total size limit of pending records: 1/16 of DefaultMaxState
	pendingRecordTTL   = 10 * time.Minute // how long a record waits for its author's key to arrive
	maxCachedRecordIDs = 4096             // limit for each cache of rejected, obsolete or quarantined record IDs
)

// pendingRecords holds records that cannot be stored yet because their author is unknown or their timestamp is far in
// the future. Its size is bounded, and anti-entropy fetches evicted records again. Records from this node's own log,
// which wait because their author's record was lost, are never evicted.
type pendingRecords struct {
	byID       map[perigee.Digest]*pendingRecord
	bytes      int
	rejectedAt map[perigee.Digest]time.Time // records recently rejected as invalid
}

type pendingRecord struct {
	entry         *recordEntry
	queuedAt      time.Time
	alreadyOnDisk bool // the record is in this node's log
	unknownAuthor bool // true for an unknown author, false for a future timestamp
}

func newPendingRecords() *pendingRecords {
	return &pendingRecords{byID: map[perigee.Digest]*pendingRecord{}, rejectedAt: map[perigee.Digest]time.Time{}}
}

// add queues an entry, evicting the oldest ones if the queue is full.
func (p *pendingRecords) add(w *pendingRecord) {
	if p.byID[w.entry.id] != nil {
		return
	}
	for !w.alreadyOnDisk && (len(p.byID) >= maxPendingRecords || p.bytes+len(w.entry.raw) > maxPendingBytes) {
		if !p.evict() {
			return
		}
	}
	p.byID[w.entry.id] = w
	p.bytes += len(w.entry.raw)
}

func (p *pendingRecords) evict() bool {
	var oldest *pendingRecord
	for _, w := range p.byID {
		if !w.alreadyOnDisk && (oldest == nil || cmp.Or(w.queuedAt.Compare(oldest.queuedAt), compareDigests(w.entry.id, oldest.entry.id)) < 0) {
			oldest = w
		}
	}
	if oldest != nil {
		p.drop(oldest)
	}
	return oldest != nil
}

func (p *pendingRecords) drop(w *pendingRecord) {
	delete(p.byID, w.entry.id)
	p.bytes -= len(w.entry.raw)
}

// has reports whether a record is pending or was recently rejected, and so need not be fetched.
func (p *pendingRecords) has(id perigee.Digest) bool {
	if p.byID[id] != nil {
		return true
	}
	_, ok := p.rejectedAt[id]
	return ok
}

// takeDue removes and returns the entries whose timestamps are now acceptable, and drops expired entries. present is
// the result of hybridClock.clampToEpochStart.
func (p *pendingRecords) takeDue(now, present time.Time) (due []*pendingRecord) {
	for id, at := range p.rejectedAt {
		if now.Sub(at) > pendingRecordTTL {
			delete(p.rejectedAt, id)
		}
	}
	for _, w := range p.byID {
		switch {
		case !w.unknownAuthor && durationAhead(w.entry.rec.HLC, present) <= maxReplicatedClockSkew:
			p.drop(w)
			due = append(due, w)
		case w.unknownAuthor && !w.alreadyOnDisk && now.Sub(w.queuedAt) > pendingRecordTTL:
			p.drop(w)
		}
	}
	return sortPending(due)
}

// takeAwaitingAuthor removes and returns the entries that wait for their author. It is called when permissions change,
// so it also clears the cache of rejections.
func (p *pendingRecords) takeAwaitingAuthor() (orphans []*pendingRecord) {
	clear(p.rejectedAt)
	for _, w := range p.byID {
		if w.unknownAuthor {
			p.drop(w)
			orphans = append(orphans, w)
		}
	}
	return sortPending(orphans)
}

// sortPending sorts entries so that results do not depend on map iteration order.
func sortPending(list []*pendingRecord) []*pendingRecord {
	slices.SortFunc(list, func(a, b *pendingRecord) int { return compareEntries(a.entry, b.entry) })
	return list
}

// markRejected remembers that a record was rejected.
func (p *pendingRecords) markRejected(id perigee.Digest, now time.Time) {
	if len(p.rejectedAt) < maxCachedRecordIDs {
		p.rejectedAt[id] = now
	}
}

// recordsOnDisk returns the encoded pending records that are in this node's log.
func (p *pendingRecords) recordsOnDisk() (raws [][]byte) {
	for _, w := range p.byID {
		if w.alreadyOnDisk {
			raws = append(raws, w.entry.raw)
		}
	}
	return raws
}

func (p *pendingRecords) len() int { return len(p.byID) }
