package gossip

import (
	"cmp"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// withoutObsolete returns the entries that would not be garbage-collected immediately if they were added to the set.
func (c *Core) withoutObsolete(entries []*recordEntry) (list []*recordEntry) {
	if len(entries) == 0 {
		return nil
	}
	some := &recordSet{
		now:                  c.records.now,
		maxRevisions:         c.records.maxRevisions,
		maxCachePurges:       c.records.maxCachePurges,
		collectOrphans:       c.records.collectOrphans,
		cachePurges:          map[string][]*recordEntry{},
		storagePrimaryClaims: map[string][]*recordEntry{},
		revisions:            map[string][]*recordEntry{},
		deployPointers:       map[string][]*recordEntry{},
		secrets:              map[string][]*recordEntry{},
		goodRevisions:        map[string][]*recordEntry{},
		tlsRecords:           map[perigee.WebName][]*recordEntry{},
	}
	for _, e := range entries {
		some.insertWithRelated(c.records, e)
	}
	gone := append(obsoleteSharedRecords(some, c.state.auth), c.obsoleteDomainRecords(entries)...)
	if c.records.collectOrphans {
		gone = append(gone, orphanedSharedRecords(some, c.records, c.state.functions, c.state.desired.Functions, c.state.desired.Domain)...)
	}
	for name := range some.deployPointers {
		gone = append(gone, newFunctionState(name, some, c.state.auth).obsoleteRecords...)
	}
	list = excludeEntries(entries, gone)
	c.cacheObsoleteIDs(excludeEntries(entries, list))
	return list
}

// insertWithRelated inserts e into a partial copy of the record set s. It first copies the records of s that concern
// the same function or resource as e.
func (part *recordSet) insertWithRelated(s *recordSet, e *recordEntry) {
	switch body := e.body.(type) {
	case *record.Domain, *record.DomainState:
		return // see obsoleteDomainRecords
	case *record.Region:
		if part.regions == nil {
			part.regions = slices.Clone(s.regions)
		}
	case *record.Backup:
		if part.backups == nil {
			part.backups = slices.Clone(s.backups)
		}
	case *record.Purge:
		if part.cachePurges[body.Function] == nil {
			part.cachePurges[body.Function] = slices.Clone(s.cachePurges[body.Function])
		}
	case *record.Primary:
		if part.storagePrimaryClaims[body.Function] == nil {
			part.storagePrimaryClaims[body.Function] = slices.Clone(s.storagePrimaryClaims[body.Function])
		}
	case *record.SharedTLSData:
		name := perigee.WebName{Item: body.Item, Name: body.Name}
		if part.tlsRecords[name] == nil {
			part.tlsRecords[name] = slices.Clone(s.tlsRecords[name])
		}
	}
	name := e.functionName()
	if _, there := part.deployPointers[name]; !there && name != "" {
		part.revisions[name], part.deployPointers[name], part.secrets[name] = slices.Clone(s.revisions[name]), slices.Clone(s.deployPointers[name]), slices.Clone(s.secrets[name])
		part.goodRevisions[name] = slices.Clone(s.goodRevisions[name])
	}
	part.insertByKind(e)
}

// collectGarbage removes the records that reduceRecords found to be obsolete from the set.
func (c *Core) collectGarbage(f *reducedState) {
	c.records.remove(f.obsoleteRecords)
	c.cacheObsoleteIDs(f.obsoleteRecords)
	f.desired.Digest = c.records.merkle.root
	c.effects.Counts.add(f.obsoleteRecords)
	c.gcTotals.add(f.obsoleteRecords)

	// Later states reuse that of an unchanged function, which would keep its collected records in memory.
	for _, e := range f.obsoleteRecords {
		name := e.functionName()
		if l := f.functions[name]; l != nil && len(l.obsoleteRecords) > 0 {
			l.obsoleteRecords = nil
			f.functions[name] = cmp.Or(stateOfRemoval(name, c.records, f.auth), l)
		}
	}
	f.obsoleteRecords = nil
}

// cacheObsoleteIDs caches the IDs of obsolete records to avoid fetching them repeatedly. This is only an optimization:
// an evicted record is found to be obsolete again.
func (c *Core) cacheObsoleteIDs(gone []*recordEntry) {
	if len(c.obsoleteIDs)+len(gone) > maxCachedRecordIDs {
		clear(c.obsoleteIDs)
	}
	for _, e := range gone[:min(len(gone), maxCachedRecordIDs)] {
		c.obsoleteIDs[e.id] = true
	}
}

// invalidateObsoleteCache clears the cache of obsolete IDs when deployment records (pointers) or revisions arrive. A
// concurrent deployment may refer to a garbage-collected record, and a new revision may make such a deployment valid.
// A record.GoodRevision may also refer to one.
func (c *Core) invalidateObsoleteCache(entries []*recordEntry) {
	if slices.ContainsFunc(entries, func(e *recordEntry) bool {
		return e.rec.Kind == record.KindPointer || e.rec.Kind == record.KindRevision || e.rec.Kind == record.KindGood
	}) {
		clear(c.obsoleteIDs)
	}
}
