package gossip

import (
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// source describes where records came from and how far to forward them.
type source struct {
	from      perigee.NodeID // empty for this node
	untrusted bool           // the peer is not a known member, or was dialed by address only
	submitted bool           // the records were submitted to this node
	logged    bool           // the records are already in this node's log
	reach     Reach
}

// batch is a group of records being written to disk.
type batch struct {
	entries []*entry
	bytes   int64
	source  source
	waiters []*waiter
}

// waiter runs a callback once all batches that it joined have been written.
type waiter struct {
	left int
	err  error
	then func(now time.Time, err error)
}

func (w *waiter) join(b *batch) {
	if !slices.Contains(b.waiters, w) {
		b.waiters = append(b.waiters, w)
		w.left++
	}
}

// reserveDivisor sets the reserve for essential records to 1/16 of the size limit; see mayUseReserve.
const reserveDivisor = 16

// receiveRecords validates records from a peer and stores the acceptable ones, leaving out deferred and rejected
// records. It then invokes the callback, with an error if storage failed.
func (c *Core) receiveRecords(now time.Time, raws [][]byte, src source, then func(time.Time, error)) {
	var entries []*entry
	var unknown [][]byte
	for _, raw := range raws {
		id := record.ID(raw)
		if b := c.storing[id]; b != nil {
			entries = append(entries, b.entry(id))
		} else if !c.Holds(id) && !c.skipFetch(id) {
			unknown = append(unknown, raw)
		}
	}
	parsed := c.parseAll(now, unknown)
	if src.untrusted && len(c.state.auth.nodes) > 0 { // a removed signer can still forge any node's certificate
		parsed = slices.DeleteFunc(parsed, func(e *entry) bool { return e.rec.Kind == record.KindWeb || e.rec.Kind == record.KindHome })
	}
	c.store(now, append(entries, c.filterObsolete(c.admitOrDefer(now, parsed, false))...), src, then)
}

func (b *batch) entry(id perigee.Digest) *entry {
	return b.entries[slices.IndexFunc(b.entries, func(e *entry) bool { return e.id == id })]
}

// store requests an atomic write of the new entries, which must be admitted. It invokes the callback once all entries
// are on disk.
func (c *Core) store(now time.Time, entries []*entry, src source, then func(time.Time, error)) {
	b := &batch{source: src}
	w := &waiter{then: then}
	for _, e := range entries {
		other := c.storing[e.id]
		switch {
		case c.Holds(e.id) || slices.Contains(b.entries, e):
		case other != nil:
			w.join(other)
		default:
			b.entries = append(b.entries, e)
			b.bytes += int64(len(e.raw))
			c.storing[e.id] = b
		}
	}
	used := c.set.bytes
	for _, other := range c.batches {
		used += other.bytes
	}
	limit := c.max
	if !slices.ContainsFunc(b.entries, func(e *entry) bool { return !c.set.mayUseReserve(e) }) {
		limit += c.max / reserveDivisor
	}
	if b.bytes > 0 && used+b.bytes > limit && !src.logged {
		for _, e := range b.entries {
			delete(c.storing, e.id)
		}
		w.then = func(time.Time, error) {} // keep the batches that w joined from invoking the callback again
		then(now, c.stateFullError())
		return
	}
	if len(b.entries) > 0 {
		c.number++
		c.batches[c.number] = b
		w.join(b)
		raws := make([][]byte, len(b.entries))
		for i, e := range b.entries {
			raws[i] = e.raw
		}
		c.out.Store = append(c.out.Store, Batch{c.number, raws})
	}
	if w.left == 0 {
		then(now, nil)
	}
}

func (e Stored) apply(c *Core, now time.Time) {
	b := c.batches[e.Number]
	if b == nil {
		return
	}
	delete(c.batches, e.Number)
	for _, e := range b.entries {
		delete(c.storing, e.id)
	}
	var err error
	if e.Err != nil && !b.source.logged { // records from the log are already durable
		err = refuse(RuleStorage, "this node can't write its state, and stored nothing; it keeps serving: make room on its disk, or ask another node").withCause(e.Err)
	} else {
		c.merge(now, b)
	}
	for _, w := range b.waiters {
		if w.left--; err != nil {
			w.err = err
		}
		if w.left == 0 {
			w.then(now, w.err)
		}
	}
}

// merge adds stored entries to the set, forwards them to peers, and retries the records that were waiting for them.
func (c *Core) merge(now time.Time, b *batch) {
	good := c.add(b.entries)
	if b.source.submitted {
		c.out.Counts.FromPeople += len(good)
	} else {
		c.out.Counts.FromPeers += len(good)
		c.spread(now, slices.DeleteFunc(slices.Clone(good), func(e *entry) bool { return !c.Holds(e.id) }), nil, b.source)
	}
	if slices.ContainsFunc(good, (*entry).isAuthRecord) {
		clear(c.obsolete) // permission changes affect which records are obsolete
		c.retryPending(now, c.pending.takeUnknownAuthors())
	}
}

// updateState recomputes the desired state after entries were added. It rebuilds the authority only if they include
// authorization records.
func (c *Core) updateState(fresh []*entry) {
	old := c.state
	var auth *authority
	if old != nil && !slices.ContainsFunc(fresh, (*entry).isAuthRecord) {
		auth = old.auth
	} else {
		auth = newAuthority(c.parser.currentEpoch().Genesis, c.set.authRecords, c.set.logins)
	}
	touched := map[string]bool{}
	for _, e := range fresh {
		touched[e.function()] = true
	}
	f := reduce(c.set, auth, old, touched)
	if c.try != nil {
		if old == nil || old.lineages == nil { // treat every function as changed
			touched = map[string]bool{}
			for name := range f.desired.Functions {
				touched[name] = true
			}
		}
		c.try(f.desired, slices.Sorted(maps.Keys(touched)))
	}
	c.collect(f)
	c.state = f
	c.out.Desired = true
}

// retryPending validates deferred records again and stores those that are now acceptable.
func (c *Core) retryPending(now time.Time, list []*waiting) {
	var mine, others []*entry
	for _, w := range list {
		if w.stored {
			mine = append(mine, w.entry)
		} else {
			others = append(others, w.entry)
		}
	}
	nothing := func(time.Time, error) {}
	c.store(now, c.admitOrDefer(now, mine, true), source{logged: true}, nothing)
	others = c.filterObsolete(c.admitOrDefer(now, others, false))
	c.store(now, others, source{reach: reachOf(len(others))}, nothing)
}

// reachOf returns the forwarding scope for a batch. Large batches are not forwarded, because they mean that this node
// is catching up.
func reachOf(records int) Reach {
	if records > maxSpread {
		return ReachOne
	}
	return ReachAll
}

// admitOrDefer returns the entries that may be stored now, and defers those with an unknown author or a future
// timestamp. stored means that the entries come from this node's log and were admitted before.
func (c *Core) admitOrDefer(now time.Time, entries []*entry, stored bool) (admitted []*entry) {
	auth, present := c.state.auth, c.clock.clampToEpoch(now)
	verdicts := make([]*RefusedError, len(entries))
	parallel(len(entries), func(i int) { verdicts[i] = admits(auth, entries[i]) })
	for i, e := range entries {
		switch err := verdicts[i]; {
		case err == nil && (stored || ahead(e.rec.HLC, present) <= maxFuture):
			admitted = append(admitted, e)
		case err == nil:
			c.pending.add(&waiting{entry: e, since: now, stored: stored})
		case err.Rule == RuleAuthor:
			c.pending.add(&waiting{entry: e, since: now, stored: stored, author: true})
		default:
			c.countRejection(err.Rule)
			c.pending.refuse(e.id, now)
		}
	}
	return admitted
}

// parseAll decodes records and drops the malformed ones.
func (c *Core) parseAll(now time.Time, raws [][]byte) (entries []*entry) {
	parsed := make([]*entry, len(raws))
	errs := make([]error, len(raws))
	parallel(len(raws), func(i int) { parsed[i], errs[i] = c.parser.parse(raws[i]) })
	for i, e := range parsed {
		if errs[i] != nil {
			c.countRejection(RuleOf(errs[i]))
			c.pending.refuse(record.ID(raws[i]), now)
			continue
		}
		entries = append(entries, e)
	}
	return entries
}

func (c *Core) countRejection(rule Rule) {
	if c.out.Counts.Refused == nil {
		c.out.Counts.Refused = map[Rule]int{}
	}
	c.out.Counts.Refused[rule]++
}
