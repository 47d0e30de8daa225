package gossip

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
	"github.com/perigee-edge/perigee/internal/vfs"
)

// load opens the log and restores the Core's state. A bad record never prevents startup: it is logged, kept on disk,
// and fetched again if a peer has it.
func (g *Gossip) load(fsys vfs.FS, dir string, logger *slog.Logger) error {
	l, f, err := openLog(fsys, dir, snapshotMACKey(g.conf.Identity.Key()), g.recordsToPersist)
	if err != nil {
		return err
	}
	g.log, l.splitRecords = l, g.packedRecords
	if f.corruption.found() {
		g.metrics.Damage.Add(float64(f.Bytes + f.Torn))
		logger.Warn("cluster metadata on disk is corrupt; lost records will be fetched from peers", "stretches", f.Skipped, "bytes", f.Bytes, "torn", f.Torn, "unsealed", f.Unsealed, "kept_in", corruptFileName)
	}
	if f.Quarantine != nil {
		logger.Warn("failed to save a copy of the corrupt state log bytes", "err", f.Quarantine)
	}
	g.diskWriter.crashMarker = openCrashMarker(fsys, dir, perigee.Version, g.conf.Boot)
	sealed, held := g.diskWriter.crashMarker.splitSuspects(f.sealed)
	records, more := g.diskWriter.crashMarker.splitSuspects(f.records)
	if g.unreadableRecords, err = g.core.load(time.Now(), f.logins, sealed, records); err != nil {
		return fmt.Errorf("open state in %s: %w", dir, err)
	}
	g.loadCrashSuspects(append(held, more...))
	for _, a := range g.core.effects.Aside {
		g.saveQuarantined(a)
	}
	if n := len(g.unreadableRecords) + g.core.pending.len(); n > 0 {
		logger.Warn("some records in the state log could not be applied", "unreadable", len(g.unreadableRecords), "without_author", g.core.pending.len())
	}
	l.garbageBytes = g.core.effects.Counts.OutlivedBytes
	if err := errors.Join(l.repair(), l.compactIfNeeded()); err != nil {
		logger.Warn("failed to write the cluster metadata log", "err", err)
	}
	return nil
}

// recordsToPersist returns all records that must stay on disk, split into verified and unverified.
func (g *Gossip) recordsToPersist() (verified, others [][]byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.core.verifiedRecords(), append(g.core.unappliedRecords(), g.unreadableRecords...)
}

// packedRecords returns the verified records as a table of archived logins and a list of the rest.
func (g *Gossip) packedRecords() (logins *loginTable, rest [][]byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	logins = g.core.records.archiveLogins(g.core.state.auth)
	return logins, g.core.unarchivedRecords(logins)
}

// Load initializes the Core with records from disk. Call it once, before the first Step. Records in sealed come from an
// authenticated snapshot and are not verified again. Load returns the records that this release cannot use, which must
// stay on disk. It fails if the records belong to another cluster.
func (c *Core) Load(now time.Time, sealed, others [][]byte) (opaque [][]byte, err error) {
	return c.load(now, nil, sealed, others)
}

// load is like Load, but also takes archived logins.
func (c *Core) load(now time.Time, logins *loginTable, sealed, others [][]byte) (opaque [][]byte, err error) {
	entries, opaque, err := c.parseStored(sealed, others)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(entries, func(e *recordEntry) bool { return !e.fromSnapshot && logins.invalidatedBy(e) }) {
		entries, logins = append(entries, logins.parseAll(c.parser)...), nil
	}
	c.clock.observe(logins.newestTimestamp())
	c.records.attachArchive(logins)
	rest, why := c.tryReplay(entries)
	if why != nil {
		rest = c.replayIncrementally(entries)
	}
	return append(opaque, c.deferUnknownAuthors(now, rest)...), nil
}

// tryReplay replays the whole log in one pass and returns the panic value, if any.
func (c *Core) tryReplay(entries []*recordEntry) (rest []*recordEntry, why any) {
	defer func() { why = recover() }()
	rest, auth := c.replayLog(entries)
	c.reduceAll(auth)
	return rest, nil
}

// reduceAll recomputes the state of every function using the given authority.
func (c *Core) reduceAll(auth *authState) {
	c.state = &reducedState{auth: auth}
	c.updateState(nil)
}

// replayIncrementally replays a log incrementally after tryReplay panicked, and quarantines the records that cause the
// panic.
func (c *Core) replayIncrementally(entries []*recordEntry) (rest []*recordEntry) {
	history, logins := c.records.maxRevisions, c.records.logins
	c.records, c.state = newRecordSet(), nil
	c.records.maxRevisions = history
	c.records.attachArchive(logins)
	c.records.add(c.genesisRecords...)
	c.updateState(nil)
	slices.SortFunc(entries, compareEntries)
	for progress := true; progress; {
		progress, rest = false, nil
		for _, e := range entries {
			if e.isAuthRecord() && !c.Holds(e.id) && checkAdmissibleNoPanic(c.state.auth, e) == nil {
				progress = len(c.addOrQuarantine([]*recordEntry{e})) > 0 || progress
			} else if !c.Holds(e.id) {
				rest = append(rest, e)
			}
		}
		entries = rest
	}
	var admitted []*recordEntry
	rest = slices.DeleteFunc(rest, func(e *recordEntry) bool {
		if e.isAuthRecord() || checkAdmissibleNoPanic(c.state.auth, e) != nil {
			return false
		}
		admitted = append(admitted, e)
		return true
	})
	c.addOrQuarantine(admitted)
	return rest
}

// loadRecord loads one more record from the log. It returns the record if it is unusable.
func (c *Core) loadRecord(raw []byte) (opaque [][]byte) {
	e, err := c.parser.parse(raw)
	if err != nil || c.Holds(record.ID(raw)) {
		return [][]byte{raw}
	}
	if checkAdmissibleNoPanic(c.state.auth, e) != nil {
		return c.deferUnknownAuthors(time.Time{}, []*recordEntry{e})
	}
	c.addOrQuarantine([]*recordEntry{e})
	if e.isAuthRecord() { // pending records may have been waiting for this key
		for _, w := range c.pending.takeUnknownAuthors() {
			if checkAdmissibleNoPanic(c.state.auth, w.entry) == nil {
				c.addOrQuarantine([]*recordEntry{w.entry})
			} else {
				c.pending.add(w)
			}
		}
	}
	return nil
}

// parseStored parses and deduplicates records from disk. Unreadable records are returned in opaque.
func (c *Core) parseStored(sealed, others [][]byte) (entries []*recordEntry, opaque [][]byte, err error) {
	raws := slices.Concat(sealed, others)
	seen := make(map[perigee.Digest]bool, len(raws))
	parsed := make([]*recordEntry, len(raws))
	parallelFor(len(raws), func(i int) { parsed[i], _ = c.parser.parseRecord(raws[i], i < len(sealed)) })
	for i, e := range parsed {
		if e == nil {
			if c.isForeignGenesis(raws[i]) {
				return nil, nil, ErrForeign
			}
			if id := record.ID(raws[i]); !seen[id] {
				seen[id], opaque = true, append(opaque, raws[i])
			}
		} else if !seen[e.id] {
			seen[e.id], entries = true, append(entries, e)
		}
	}
	return entries, opaque, nil
}

// isForeignGenesis reports whether raw is the genesis record of another cluster.
func (c *Core) isForeignGenesis(raw []byte) bool {
	rec, err := record.Decode(raw)
	return err == nil && rec.Kind == record.KindGenesis && !slices.ContainsFunc(c.genesisRecords, func(g *recordEntry) bool { return bytes.Equal(raw, g.raw) })
}

// replayLog verifies entries from the log and adds them to the set. It processes authorization records until no more
// can be admitted, then all other records. It returns the rejected entries and the resulting authority.
func (c *Core) replayLog(entries []*recordEntry) (rest []*recordEntry, auth *authState) {
	c.records.add(c.genesisRecords...)
	var sealed, governing, others []*recordEntry
	for _, e := range entries {
		switch {
		case !e.isAuthRecord():
			others = append(others, e)
		case e.fromSnapshot:
			sealed = append(sealed, e)
		default:
			governing = append(governing, e)
		}
	}
	slices.SortFunc(sealed, compareEntries)
	slices.SortFunc(governing, compareEntries)
	markProofsVerified(sealed, governing)
	c.records.add(sealed...) // these were verified together before the snapshot was written
	auth = newAuthState(c.parser.currentEpoch().Genesis, c.records.authRecords, c.records.logins)
	if bad := c.replayAdmissible(auth, sealed); len(bad) > 0 { // a different release accepted these
		c.records.remove(bad)
		governing = append(governing, bad...)
		auth = newAuthState(auth.genesis, c.records.authRecords, c.records.logins)
	}
	for progress := true; progress && len(governing) > 0; {
		before := len(governing)
		governing = c.replayAdmissible(auth, governing)
		progress = len(governing) < before
		auth = newAuthState(auth.genesis, c.records.authRecords, c.records.logins)
	}
	return append(governing, c.replayAdmissible(auth, others)...), auth
}

// markProofsVerified sets the token key of each redemption from an authenticated snapshot, so that its proof is not
// verified again. Proofs are still verified if two tokens share a key ID.
func markProofsVerified(sealed, others []*recordEntry) {
	tokens := make(map[perigee.KeyID]ed25519.PublicKey, len(sealed)/2)
	for _, e := range slices.Concat(sealed, others) {
		if t, ok := e.body.(*record.Token); ok {
			if other, taken := tokens[e.subjectKeyID]; taken && !other.Equal(t.Public) {
				tokens[e.subjectKeyID] = nil
			} else {
				tokens[e.subjectKeyID] = t.Public
			}
		}
	}
	for _, e := range sealed {
		if r, ok := e.body.(*record.Redeem); ok {
			e.tokenKey = tokens[r.Token]
		}
	}
}

// deferUnknownAuthors queues the entries whose author is not known yet, and returns those that can never be admitted.
func (c *Core) deferUnknownAuthors(now time.Time, rest []*recordEntry) (opaque [][]byte) {
	for _, e := range rest {
		if err := checkAdmissibleNoPanic(c.state.auth, e); err != nil && err.Rule == RuleAuthor {
			c.pending.add(&pendingRecord{entry: e, queuedAt: now, inLog: true, unknownAuthor: true})
		} else {
			opaque = append(opaque, e.raw)
		}
	}
	return opaque
}

// replayAdmissible adds the entries that auth admits and returns the others.
func (c *Core) replayAdmissible(auth *authState, entries []*recordEntry) (rest []*recordEntry) {
	verdicts := make([]*RefusedError, len(entries))
	parallelFor(len(entries), func(i int) { verdicts[i] = checkAdmissibleNoPanic(auth, entries[i]) })
	var admitted []*recordEntry
	for i, e := range entries {
		if verdicts[i] != nil {
			rest = append(rest, e)
			continue
		}
		admitted = append(admitted, e)
		c.clock.observe(e.rec.HLC)
	}
	c.records.add(admitted...)
	return rest
}
