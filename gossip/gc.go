package gossip

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// filterObsolete returns the entries that would not be garbage-collected immediately if they were added to the set.
func (c *Core) filterObsolete(entries []*recordEntry) (list []*recordEntry) {
	if len(entries) == 0 {
		return nil
	}
	some := &recordSet{maxRevisions: c.records.maxRevisions, maxPurges: c.records.maxPurges, collectOrphans: c.records.collectOrphans, purges: map[string][]*recordEntry{}, primaryClaims: map[string][]*recordEntry{}, revisions: map[string][]*recordEntry{}, pointers: map[string][]*recordEntry{}, secrets: map[string][]*recordEntry{}, tlsRecords: map[perigee.WebName][]*recordEntry{}}
	for _, e := range entries {
		some.insertWithRelated(c.records, e)
	}
	gone := obsoleteSharedRecords(some, c.state.auth)
	if c.records.collectOrphans {
		gone = append(gone, orphanedSharedRecords(some, c.records, c.state.functions, c.state.desired.Functions, c.state.desired.Domain)...)
	}
	for name := range some.pointers {
		gone = append(gone, newFunctionState(name, some, c.state.auth).obsolete...)
	}
	list = excludeEntries(entries, gone)
	c.rememberObsolete(excludeEntries(entries, list))
	return list
}

// insertWithRelated inserts e into a partial set, after copying the records on the same subject from s.
func (part *recordSet) insertWithRelated(s *recordSet, e *recordEntry) {
	switch body := e.body.(type) {
	case *record.Region:
		if part.regions == nil {
			part.regions = slices.Clone(s.regions)
		}
	case *record.Purge:
		if part.purges[body.Function] == nil {
			part.purges[body.Function] = slices.Clone(s.purges[body.Function])
		}
	case *record.Home:
		if part.primaryClaims[body.Function] == nil {
			part.primaryClaims[body.Function] = slices.Clone(s.primaryClaims[body.Function])
		}
	case *record.SharedTLSData:
		name := perigee.WebName{Item: body.Item, Name: body.Name}
		if part.tlsRecords[name] == nil {
			part.tlsRecords[name] = slices.Clone(s.tlsRecords[name])
		}
	}
	name := e.functionName()
	if _, there := part.pointers[name]; !there && name != "" {
		part.revisions[name], part.pointers[name], part.secrets[name] = slices.Clone(s.revisions[name]), slices.Clone(s.pointers[name]), slices.Clone(s.secrets[name])
	}
	part.insertByKind(e)
}

// collectGarbage removes the records that reduceRecords found to be obsolete from the set.
func (c *Core) collectGarbage(f *reducedState) {
	c.records.remove(f.obsolete)
	c.rememberObsolete(f.obsolete)
	f.desired.Digest = c.records.tree.root
	c.effects.Counts.add(f.obsolete)
	c.gcTotals.add(f.obsolete)
	f.obsolete = nil
}

// rememberObsolete caches the IDs of obsolete records to avoid fetching them repeatedly. This is only an optimization:
// an evicted record is found to be obsolete again.
func (c *Core) rememberObsolete(gone []*recordEntry) {
	if len(c.obsoleteIDs)+len(gone) > maxCachedRecordIDs {
		clear(c.obsoleteIDs)
	}
	for _, e := range gone[:min(len(gone), maxCachedRecordIDs)] {
		c.obsoleteIDs[e.id] = true
	}
}

// invalidateObsolete clears the cache of obsolete IDs when pointers or revisions arrive. A new pointer may be a
// conflicting head that refers to a collected record, and a new revision may make such a pointer effective.
func (c *Core) invalidateObsolete(entries []*recordEntry) {
	if slices.ContainsFunc(entries, func(e *recordEntry) bool {
		return e.rec.Kind == record.KindPointer || e.rec.Kind == record.KindRevision
	}) {
		clear(c.obsoleteIDs)
	}
}
