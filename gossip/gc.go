package gossip

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// filterObsolete returns the entries that would not be garbage-collected immediately if they were added to the set.
func (c *Core) filterObsolete(entries []*entry) (list []*entry) {
	if len(entries) == 0 {
		return nil
	}
	some := &recordSet{history: c.set.history, maxPurges: c.set.maxPurges, collectOrphans: c.set.collectOrphans, purges: map[string][]*entry{}, homes: map[string][]*entry{}, revisions: map[string][]*entry{}, pointers: map[string][]*entry{}, secrets: map[string][]*entry{}, web: map[perigee.WebName][]*entry{}}
	for _, e := range entries {
		some.insertWithRelated(c.set, e)
	}
	gone := obsoleteShared(some, c.state.auth)
	if c.set.collectOrphans {
		gone = append(gone, orphanedShared(some, c.set, c.state.lineages, c.state.desired.Functions, c.state.desired.Domain)...)
	}
	for name := range some.pointers {
		gone = append(gone, newLineage(name, some, c.state.auth).obsolete...)
	}
	list = without(entries, gone)
	c.rememberObsolete(without(entries, list))
	return list
}

// insertWithRelated inserts e into a partial set, after copying the records on the same subject from s.
func (part *recordSet) insertWithRelated(s *recordSet, e *entry) {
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
		if part.homes[body.Function] == nil {
			part.homes[body.Function] = slices.Clone(s.homes[body.Function])
		}
	case *record.Web:
		name := perigee.WebName{Item: body.Item, Name: body.Name}
		if part.web[name] == nil {
			part.web[name] = slices.Clone(s.web[name])
		}
	}
	name := e.function()
	if _, there := part.pointers[name]; !there && name != "" {
		part.revisions[name], part.pointers[name], part.secrets[name] = slices.Clone(s.revisions[name]), slices.Clone(s.pointers[name]), slices.Clone(s.secrets[name])
	}
	part.insert(e)
}

// collect removes the records that reduce found to be obsolete from the set.
func (c *Core) collect(f *reducedState) {
	c.set.remove(f.obsolete)
	c.rememberObsolete(f.obsolete)
	f.desired.Digest = c.set.tree.root
	c.out.Counts.add(f.obsolete)
	c.collected.add(f.obsolete)
	f.obsolete = nil
}

// rememberObsolete caches the IDs of obsolete records to avoid fetching them repeatedly. This is only an optimization:
// an evicted record is found to be obsolete again.
func (c *Core) rememberObsolete(gone []*entry) {
	if len(c.obsolete)+len(gone) > maxRemembered {
		clear(c.obsolete)
	}
	for _, e := range gone[:min(len(gone), maxRemembered)] {
		c.obsolete[e.id] = true
	}
}

// invalidateObsolete clears the cache of obsolete IDs when pointers or revisions arrive. A new pointer may be a
// conflicting head that refers to a collected record, and a new revision may make such a pointer effective.
func (c *Core) invalidateObsolete(entries []*entry) {
	if slices.ContainsFunc(entries, func(e *entry) bool { return e.rec.Kind == record.KindPointer || e.rec.Kind == record.KindRevision }) {
		clear(c.obsolete)
	}
}
