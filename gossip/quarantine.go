package gossip

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// Every node processes every record, so a record that triggers a crash could take down the whole cluster. The first
// node to receive a record therefore reduces it and passes the result to Config.Read before replicating it. A record
// that causes a panic is quarantined: it is left out of the set and never replicated, but stays in the log and is
// copied to aside/ for inspection. A record that kills the process is detected at the next start; see crashMarker.
// Unlike revisions, records need no staged rollout, because they fail immediately and in the same way on all nodes of a
// release.

// QuarantinedRecord describes a quarantined record, which is stored but not processed.
type QuarantinedRecord struct {
	Record perigee.Digest `json:"record"`
	Why    string         `json:"why"`

	raw []byte
}

// addOrQuarantine inserts entries, reduces the set and returns the entries that it accepted. Entries that cause a panic
// are found by bisection and quarantined.
func (c *Core) addOrQuarantine(entries []*recordEntry) (good []*recordEntry) {
	if len(entries) == 0 {
		return nil
	}
	why := c.tryAdd(entries)
	switch {
	case why == nil:
		for _, e := range entries {
			c.clock.observe(e.rec.HLC)
		}
		c.invalidateObsoleteCache(entries)
		return entries
	case len(entries) == 1:
		c.quarantine(entries[0].id, entries[0].raw, fmt.Sprint(why))
		return nil
	}
	half := len(entries) / 2
	return slices.Concat(c.addOrQuarantine(entries[:half]), c.addOrQuarantine(entries[half:]))
}

// tryAdd adds all entries or, if processing panics, adds none and returns the panic value.
func (c *Core) tryAdd(entries []*recordEntry) (why any) {
	c.unarchiveIfNeeded(entries)
	fold := c.state
	defer func() {
		if why = recover(); why != nil {
			c.records, c.state = c.records.without(entries), fold
		}
	}()
	c.records.add(entries...)
	c.updateDesiredState(entries)
	return nil
}

func (c *Core) quarantine(id perigee.Digest, raw []byte, why string) {
	if len(c.quarantined) >= maxCachedRecordIDs {
		return // the record will be fetched and tried again
	}
	a := QuarantinedRecord{id, why, raw}
	c.quarantined[id] = a
	c.effects.Aside = append(c.effects.Aside, a)
}

// shouldSkipFetchingRecord reports whether a missing record is quarantined, obsolete or pending, and so need not be
// fetched.
func (c *Core) shouldSkipFetchingRecord(id perigee.Digest) bool {
	_, aside := c.quarantined[id]
	return aside || c.obsoleteIDs[id] || c.deferredRecords.has(id)
}

// quarantineErr returns an error if the record is quarantined.
func (c *Core) quarantineErr(id perigee.Digest) *RefusedError {
	a, ok := c.quarantined[id]
	if !ok {
		return nil
	}
	return newRefusedError(RuleShape, "this release crashes when it processes the record, so %s quarantined it and will not apply or replicate it: submit a new record and report this bug (%s)", c.self, a.Why).withRecord(id)
}

// checkMayStoreNoPanic calls authState.checkMayStore and converts a panic into a rejection.
func checkMayStoreNoPanic(auth *authState, e *recordEntry) (err *RefusedError) {
	defer func() {
		if r := recover(); r != nil {
			err = newRefusedError(RuleShape, "panic while processing the record: %v", r).withRecord(e.id)
		}
	}()
	return auth.checkMayStore(e)
}

// without returns a copy of the set that omits the given entries.
func (s *recordSet) without(bad []*recordEntry) *recordSet {
	var rest []*recordEntry
	for _, e := range s.byID {
		if !slices.Contains(bad, e) {
			rest = append(rest, e)
		}
	}
	slices.SortFunc(rest, compareEntries)
	out := newRecordSet()
	out.maxRevisions, out.maxCachePurges, out.collectOrphans, out.now = s.maxRevisions, s.maxCachePurges, s.collectOrphans, s.now
	out.attachArchive(s.archivedLogins)
	out.add(rest...)
	return out
}

// Asides returns the quarantined records, sorted by ID.
func (g *Gossip) Asides() []QuarantinedRecord {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.SortedFunc(maps.Values(g.core.quarantined), func(a, b QuarantinedRecord) int { return compareDigests(a.Record, b.Record) })
}

const (
	quarantineDir           = "aside"
	crashMarkerFileName     = "reading.json"
	maxCrashMarkerBytes     = 1 << 20
	crashesBeforeQuarantine = 2 // a record is quarantined after this many crashes
)

// crashMarker is a file that lists the records being processed, so that the next process knows which ones may have
// caused a crash. It is not fsynced, because it only has to survive a process exit. After a crash, the listed records
// are processed last and one at a time. This release permanently skips a record that is involved in a second crash. A
// reboot of the machine does not count as a crash.
type crashMarker struct {
	Records     []string       `json:"records,omitempty"` // IDs of the records being processed
	CrashCounts map[string]int `json:"deaths,omitempty"`  // crash count by record ID
	Release     string         `json:"release"`           // the release that crashed
	BootID      string         `json:"boot"`              // the machine's boot ID; empty disables crash tracking

	fs   vfs.FS
	name string
}

// openCrashMarker loads the previous process's marker and counts a crash for each record that it lists.
func openCrashMarker(fsys vfs.FS, dir, release, boot string) *crashMarker {
	r := &crashMarker{}
	name := filepath.Join(dir, crashMarkerFileName)
	b, err := vfs.ReadFile(fsys, name, maxCrashMarkerBytes)
	if err != nil || json.Unmarshal(b, r) != nil || r.Release != release {
		*r = crashMarker{Release: release}
	}
	r.fs, r.name = fsys, name
	if r.CrashCounts == nil {
		r.CrashCounts = map[string]int{}
	}
	if r.BootID == boot {
		for _, id := range r.Records {
			r.CrashCounts[id]++
		}
	} else {
		maps.DeleteFunc(r.CrashCounts, func(_ string, n int) bool { return n < crashesBeforeQuarantine })
	}
	r.Records, r.BootID = nil, boot
	if len(r.CrashCounts) > 0 {
		r.save()
	}
	return r
}

// crashStatus reports whether a record was involved in a crash, and whether it has reached crashesBeforeQuarantine and
// must be skipped.
func (r *crashMarker) crashStatus(id perigee.Digest) (suspect, skip bool) {
	n := r.CrashCounts[hex.EncodeToString(id[:])]
	return n > 0, n >= crashesBeforeQuarantine
}

// splitCrashSuspects separates the records that were involved in a crash from the rest.
func (r *crashMarker) splitCrashSuspects(raws [][]byte) (rest, held [][]byte) {
	if len(r.CrashCounts) == 0 {
		return raws, nil
	}
	for _, raw := range raws {
		if suspect, _ := r.crashStatus(record.ID(raw)); suspect {
			held = append(held, raw)
		} else {
			rest = append(rest, raw)
		}
	}
	return rest, held
}

// markProcessing saves the IDs of the records about to be processed. Processing continues even if the marker cannot be
// written.
func (r *crashMarker) markProcessing(raws [][]byte) {
	if r.BootID == "" {
		return
	}
	r.Records = r.Records[:0]
	for _, raw := range raws {
		id := record.ID(raw)
		r.Records = append(r.Records, hex.EncodeToString(id[:]))
	}
	r.save()
}

// clearProcessing clears the marker after successful processing. If a single record was processed, its crash count is
// reset.
func (r *crashMarker) clearProcessing() {
	if r.BootID == "" {
		return
	}
	if len(r.Records) == 1 {
		delete(r.CrashCounts, r.Records[0])
	}
	r.Records = nil
	if len(r.CrashCounts) == 0 {
		_ = r.fs.Remove(r.name)
		return
	}
	r.save()
}

func (r *crashMarker) save() {
	b, err := json.Marshal(r)
	if err != nil {
		return // encoding strings and numbers cannot fail
	}
	if f, err := r.fs.Create(r.name); err == nil {
		_, _ = f.Write(b)
		_ = f.Close()
	}
}

// loadCrashSuspects processes, one at a time, the records that may have crashed the previous process.
func (g *Gossip) loadCrashSuspects(raws [][]byte) {
	for _, raw := range raws {
		id := record.ID(raw)
		if _, skip := g.diskWriter.crashMarker.crashStatus(id); skip {
			g.core.quarantine(id, raw, fmt.Sprintf("the node crashed %d times while processing the record", crashesBeforeQuarantine))
			continue
		}
		g.diskWriter.crashMarker.markProcessing([][]byte{raw})
		g.unreadableRecords = append(g.unreadableRecords, g.core.loadRecord(raw)...)
		g.diskWriter.crashMarker.clearProcessing()
	}
}

// saveQuarantined logs a quarantined record and writes it to a file for inspection.
func (g *Gossip) saveQuarantined(a QuarantinedRecord) {
	g.metrics.Aside.Inc()
	dir := filepath.Join(g.conf.Dir, quarantineDir)
	name := filepath.Join(dir, hex.EncodeToString(a.Record[:])+".rec")
	err := g.conf.FS.MkdirAll(dir)
	if err == nil {
		err = vfs.Replace(g.conf.FS, name, a.raw)
	}
	g.logger.Error("record quarantined because it crashes this release; it will not be replicated", "digest", a.Record, "file", name, "why", a.Why, "err", err)
}
