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
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// load opens the log and restores the Core's state. A bad record never prevents startup: it is logged, kept on disk,
// and fetched again if a peer has it.
func (g *Gossip) load(fsys vfs.FS, dir string, logger *slog.Logger) error {
	l, f, err := openLog(fsys, dir, snapshotMACKey(g.conf.Identity.Key()), g.recordsToPersist)
	if err != nil {
		return err
	}
	g.log, l.recordsForPackFile = l, g.recordsForPackFile
	if f.corruption.found() {
		g.metrics.Damage.Add(float64(f.SkippedBytes + f.TornTailBytes))
		logger.Warn("cluster metadata on disk is corrupt; lost records will be fetched from peers", "stretches", f.SkippedRanges, "bytes", f.SkippedBytes, "torn", f.TornTailBytes, "unsealed", f.InvalidMAC, "kept_in", corruptFileName)
	}
	if f.SaveErr != nil {
		logger.Warn("failed to save a copy of the corrupt state log bytes", "err", f.SaveErr)
	}
	g.diskWriter.crashMarker = openCrashMarker(fsys, dir, perigee.Version, g.conf.Boot)
	sealed, held := g.diskWriter.crashMarker.splitCrashSuspects(f.verifiedRecords)
	records, more := g.diskWriter.crashMarker.splitCrashSuspects(f.unverifiedRecords)
	if g.unreadableRecords, err = g.core.load(time.Now(), f.archivedLogins, sealed, records); err != nil {
		return fmt.Errorf("open state in %s: %w", dir, err)
	}
	g.unknownRecords = countUndecodable(g.unreadableRecords)
	g.loadCrashSuspects(append(held, more...))
	g.core.expirePreviews(time.Now())
	for _, a := range g.core.effects.Aside {
		g.saveQuarantined(a)
	}
	if n := len(g.unreadableRecords) + g.core.deferredRecords.len(); n > 0 {
		logger.Warn("some records in the state log could not be applied", "unreadable", len(g.unreadableRecords), "without_author", g.core.deferredRecords.len())
	}
	l.garbageBytes = g.core.effects.Counts.OutlivedBytes
	if err := errors.Join(l.repair(), l.compactIfNeeded()); err != nil {
		logger.Warn("failed to write the cluster metadata log", "err", err)
	}
	return nil
}

func countUndecodable(raws [][]byte) (n int) {
	for _, raw := range raws {
		rec, err := record.Decode(raw)
		if err == nil {
			_, err = rec.Open()
		}
		if err != nil {
			n++
		}
	}
	return n
}

// UnknownRecords returns the number of stored records whose format or kind this release does not know. A later release has
// written them. It is safe for concurrent use.
func (g *Gossip) UnknownRecords() int { return g.unknownRecords }

// recordsToPersist returns all records that must stay on disk, split into verified and unverified.
func (g *Gossip) recordsToPersist() (verified, others [][]byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.core.verifiedRecords(), append(g.core.unappliedRecords(), g.unreadableRecords...)
}

// recordsForPackFile returns the verified records as a table of archived logins and a list of the rest.
func (g *Gossip) recordsForPackFile() (logins *loginArchive, rest [][]byte) {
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
func (c *Core) load(now time.Time, logins *loginArchive, sealed, others [][]byte) (opaque [][]byte, err error) {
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
	c.recomputeAllFunctions(auth)
	return rest, nil
}

// recomputeAllFunctions recomputes the state of every function with the permissions in auth.
func (c *Core) recomputeAllFunctions(auth *authState) {
	c.state = &reducedState{auth: auth}
	c.updateDesiredState(nil)
}

// replayIncrementally replays a log incrementally after tryReplay panicked, and quarantines the records that cause the
// panic.
func (c *Core) replayIncrementally(entries []*recordEntry) (rest []*recordEntry) {
	before := c.records
	c.records, c.state = newRecordSet(), nil
	c.records.maxRevisions, c.records.collectOrphans = before.maxRevisions, before.collectOrphans
	c.records.attachArchive(before.archivedLogins)
	c.records.add(c.genesisRecords...)
	c.updateDesiredState(nil)
	slices.SortFunc(entries, compareEntries)
	for progress := true; progress; {
		progress, rest = false, nil
		for _, e := range entries {
			if e.isAuthRecord() && !c.Holds(e.id) && checkMayStoreNoPanic(c.state.auth, e) == nil {
				progress = len(c.addOrQuarantine([]*recordEntry{e})) > 0 || progress
			} else if !c.Holds(e.id) {
				rest = append(rest, e)
			}
		}
		entries = rest
	}
	var admitted []*recordEntry
	rest = slices.DeleteFunc(rest, func(e *recordEntry) bool {
		if e.isAuthRecord() || checkMayStoreNoPanic(c.state.auth, e) != nil {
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
	e, err := c.parser.parseUnverified(raw)
	if err != nil || c.Holds(record.ID(raw)) {
		return [][]byte{raw}
	}
	if checkMayStoreNoPanic(c.state.auth, e) != nil {
		return c.deferUnknownAuthors(time.Time{}, []*recordEntry{e})
	}
	c.addOrQuarantine([]*recordEntry{e})
	if e.isAuthRecord() { // pending records may have been waiting for this key
		for _, w := range c.deferredRecords.takeAwaitingAuthor() {
			if checkMayStoreNoPanic(c.state.auth, w.entry) == nil {
				c.addOrQuarantine([]*recordEntry{w.entry})
			} else {
				c.deferredRecords.add(w)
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

// replayLog verifies records from the log and adds them to the set. It processes authorization records until no more
// can be accepted, then all other records. It returns the rejected records and the resulting permissions.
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
	auth = newAuthState(c.parser.currentEpoch().Genesis, c.records.authRecords, c.records.archivedLogins)
	if bad := c.replayStorableRecords(auth, sealed); len(bad) > 0 { // the snapshot was written by another release, which accepted these records
		c.records.remove(bad)
		governing = append(governing, bad...)
		auth = newAuthState(auth.genesis, c.records.authRecords, c.records.archivedLogins)
	}
	for progress := true; progress && len(governing) > 0; {
		before := len(governing)
		governing = c.replayStorableRecords(auth, governing)
		progress = len(governing) < before
		auth = newAuthState(auth.genesis, c.records.authRecords, c.records.archivedLogins)
	}
	return append(governing, c.replayStorableRecords(auth, others)...), auth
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
		if err := checkMayStoreNoPanic(c.state.auth, e); err != nil && err.Rule == RuleAuthor {
			c.deferredRecords.add(&pendingRecord{entry: e, queuedAt: now, alreadyOnDisk: true, unknownAuthor: true})
		} else {
			opaque = append(opaque, e.raw)
		}
	}
	return opaque
}

// replayStorableRecords adds the records that auth allows this node to store, and returns the others.
func (c *Core) replayStorableRecords(auth *authState, entries []*recordEntry) (rest []*recordEntry) {
	verdicts := make([]*RefusedError, len(entries))
	parallelFor(len(entries), func(i int) { verdicts[i] = checkMayStoreNoPanic(auth, entries[i]) })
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
