package gossip

import (
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// recordSource describes where records came from and how far to forward them.
type recordSource struct {
	fromNode          perigee.NodeID // empty for this node
	fromUntrustedPeer bool           // the peer is not a known member, or was dialed by address only
	submittedLocally  bool           // the records were submitted to this node
	alreadyInLog      bool           // the records are already in this node's log
	forwardScope      Reach
}

// writeBatch is a group of records being written to disk.
type writeBatch struct {
	entries []*recordEntry
	bytes   int64
	source  recordSource
	waiters []*writeWaiter
}

// writeWaiter runs a callback once all batches that it joined have been written.
type writeWaiter struct {
	pendingBatches int
	err            error
	onDone         func(now time.Time, err error)
}

func (w *writeWaiter) waitFor(b *writeBatch) {
	if !slices.Contains(b.waiters, w) {
		b.waiters = append(b.waiters, w)
		w.pendingBatches++
	}
}

// quotaReserveDivisor sets the reserve for essential records to 1/16 of the size limit; see mayExceedQuota.
const quotaReserveDivisor = 16

// receiveRecords validates records from a peer and stores the acceptable ones, leaving out deferred and rejected
// records. It then invokes the callback, with an error if storage failed.
func (c *Core) receiveRecords(now time.Time, raws [][]byte, src recordSource, then func(time.Time, error)) {
	var entries []*recordEntry
	var unknown [][]byte
	for _, raw := range raws {
		id := record.ID(raw)
		if b := c.writesInFlight[id]; b != nil {
			entries = append(entries, b.entry(id))
		} else if !c.Holds(id) && !c.shouldSkipFetchingRecord(id) {
			unknown = append(unknown, raw)
		}
	}
	parsed := c.parseAll(now, unknown)
	if src.fromUntrustedPeer && len(c.state.auth.nodeKeys) > 0 { // a removed signer can still forge any node's certificate
		parsed = slices.DeleteFunc(parsed, (*recordEntry).isNodeRecord)
	}
	c.storeEntries(now, append(entries, c.withoutObsolete(c.acceptOrDeferRecords(now, parsed, false))...), src, then)
}

func (b *writeBatch) entry(id perigee.Digest) *recordEntry {
	return b.entries[slices.IndexFunc(b.entries, func(e *recordEntry) bool { return e.id == id })]
}

// storeEntries requests an atomic write of the new entries, which must be admitted. It invokes the callback once all
// entries are on disk.
func (c *Core) storeEntries(now time.Time, entries []*recordEntry, src recordSource, then func(time.Time, error)) {
	b := &writeBatch{source: src}
	w := &writeWaiter{onDone: then}
	for _, e := range entries {
		other := c.writesInFlight[e.id]
		switch {
		case c.Holds(e.id) || slices.Contains(b.entries, e):
		case other != nil:
			w.waitFor(other)
		default:
			b.entries = append(b.entries, e)
			b.bytes += int64(len(e.raw))
			c.writesInFlight[e.id] = b
		}
	}

	if c.exceedsQuota(b) && !src.alreadyInLog {
		for _, e := range b.entries {
			delete(c.writesInFlight, e.id)
		}
		w.onDone = func(time.Time, error) {} // drop the callback, so that batches still being written do not invoke it a second time
		then(now, c.stateFullError())
		return
	}

	if len(b.entries) > 0 {
		c.lastRequestID++
		c.pendingWriteBatches[c.lastRequestID] = b
		w.waitFor(b)
		raws := make([][]byte, len(b.entries))
		for i, e := range b.entries {
			raws[i] = e.raw
		}
		c.effects.Store = append(c.effects.Store, Batch{c.lastRequestID, raws})
	}
	if w.pendingBatches == 0 {
		then(now, nil)
	}
}

// exceedsQuota reports whether a new batch does not fit beside the stored records and those that are being written.
func (c *Core) exceedsQuota(b *writeBatch) bool {
	used := c.records.bytes
	for _, other := range c.pendingWriteBatches {
		used += other.bytes
	}

	// A batch may use the reserve only if each of its records frees space or must never be blocked.
	limit := c.maxStateBytes
	if !slices.ContainsFunc(b.entries, func(e *recordEntry) bool { return !c.records.mayExceedQuota(e) }) {
		limit += c.maxStateBytes / quotaReserveDivisor
	}
	return b.bytes > 0 && used+b.bytes > limit
}

func (e Stored) apply(c *Core, now time.Time) {
	b := c.pendingWriteBatches[e.Number]
	if b == nil {
		return
	}
	delete(c.pendingWriteBatches, e.Number)
	for _, e := range b.entries {
		delete(c.writesInFlight, e.id)
	}
	var err error
	if e.Err != nil && !b.source.alreadyInLog { // records from the log are already durable
		err = newRefusedError(RuleStorage, "this node cannot write cluster metadata to disk, so nothing was stored; it keeps serving requests: make room on its disk, or run the command on another node").withCause(e.Err)
	} else {
		c.mergeBatch(now, b)
	}
	for _, w := range b.waiters {
		w.pendingBatches--
		if err != nil {
			w.err = err
		}
		if w.pendingBatches == 0 {
			w.onDone(now, w.err)
		}
	}
}

// mergeBatch adds stored entries to the set, forwards them to peers, and retries the records that were waiting for
// them.
func (c *Core) mergeBatch(now time.Time, b *writeBatch) {
	good := c.addOrQuarantine(b.entries)
	if b.source.submittedLocally {
		c.effects.Counts.FromPeople += len(good)
	} else {
		c.effects.Counts.FromPeers += len(good)
		c.forwardUpdates(now, slices.DeleteFunc(slices.Clone(good), func(e *recordEntry) bool { return !c.Holds(e.id) }), nil, b.source)
	}
	if slices.ContainsFunc(good, (*recordEntry).isAuthRecord) {
		clear(c.obsoleteIDs) // permission changes affect which records are obsolete
		c.retryPending(now, c.deferredRecords.takeAwaitingAuthor())
	}
}

// updateDesiredState recomputes the desired state after entries were added. It rebuilds the authorization state only if
// they include authorization records.
func (c *Core) updateDesiredState(fresh []*recordEntry) {
	old := c.state
	var auth *authState
	if old != nil && !slices.ContainsFunc(fresh, (*recordEntry).isAuthRecord) {
		auth = old.auth
	} else {
		auth = newAuthState(c.parser.currentEpoch().Genesis, c.records.authRecords, c.records.archivedLogins)
	}
	touched := map[string]bool{}
	for _, e := range fresh {
		touched[e.functionName()] = true
	}
	f := reduceRecords(c.records, auth, old, touched)
	c.records.updateDomains(old, f, fresh)
	if c.dryRunConsumer != nil {
		if old == nil || old.functions == nil { // treat every function as changed
			touched = map[string]bool{}
			for name := range f.desired.Functions {
				touched[name] = true
			}
		}
		c.dryRunConsumer(f.desired, slices.Sorted(maps.Keys(touched)))
	}
	c.reportApplied(old, f, fresh)
	c.collectGarbage(f)
	c.state = f
	c.effects.Desired = true
}

// retryPending validates deferred records again and stores those that are now acceptable.
func (c *Core) retryPending(now time.Time, list []*pendingRecord) {
	var mine, others []*recordEntry
	for _, w := range list {
		if w.alreadyOnDisk {
			mine = append(mine, w.entry)
		} else {
			others = append(others, w.entry)
		}
	}
	nothing := func(time.Time, error) {}
	c.storeEntries(now, c.acceptOrDeferRecords(now, mine, true), recordSource{alreadyInLog: true}, nothing)
	others = c.withoutObsolete(c.acceptOrDeferRecords(now, others, false))
	c.storeEntries(now, others, recordSource{forwardScope: batchForwardingScope(len(others))}, nothing)
}

// batchForwardingScope returns the forwarding scope for a batch. Large batches are not forwarded, because they mean
// that this node is catching up.
func batchForwardingScope(records int) Reach {
	if records > maxForwardedRecords {
		return ReachOne
	}
	return ReachAll
}

// acceptOrDeferRecords returns the entries that may be stored now, and defers those with an unknown author or a future
// timestamp. stored means that the entries come from this node's log and were admitted before.
func (c *Core) acceptOrDeferRecords(now time.Time, entries []*recordEntry, stored bool) (admitted []*recordEntry) {
	auth, present := c.state.auth, c.clock.clampToEpochStart(now)
	verdicts := make([]*RefusedError, len(entries))
	parallelFor(len(entries), func(i int) { verdicts[i] = checkMayStoreNoPanic(auth, entries[i]) })
	for i, e := range entries {
		switch err := verdicts[i]; {
		case err == nil && (stored || durationAhead(e.rec.HLC, present) <= maxReplicatedClockSkew):
			admitted = append(admitted, e)
		case err == nil:
			c.deferredRecords.add(&pendingRecord{entry: e, queuedAt: now, alreadyOnDisk: stored})
		case err.Rule == RuleAuthor:
			c.deferredRecords.add(&pendingRecord{entry: e, queuedAt: now, alreadyOnDisk: stored, unknownAuthor: true})
		default:
			c.countRejection(err.Rule)
			c.deferredRecords.markRejected(e.id, now)
		}
	}
	return admitted
}

// parseAll decodes records and drops the malformed ones.
func (c *Core) parseAll(now time.Time, raws [][]byte) (entries []*recordEntry) {
	parsed := make([]*recordEntry, len(raws))
	errs := make([]error, len(raws))
	parallelFor(len(raws), func(i int) { parsed[i], errs[i] = c.parser.parseUnverified(raws[i]) })
	for i, e := range parsed {
		if errs[i] != nil {
			c.countRejection(RuleOf(errs[i]))
			c.deferredRecords.markRejected(record.ID(raws[i]), now)
			continue
		}
		entries = append(entries, e)
	}
	return entries
}

func (c *Core) countRejection(rule Rule) {
	if c.effects.Counts.Refused == nil {
		c.effects.Counts.Refused = map[Rule]int{}
	}
	c.effects.Counts.Refused[rule]++
}
