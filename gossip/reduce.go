package gossip

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// maxHistory limits the revisions listed per function in the View, and the past revisions kept for inspection and
// rollback. At this limit a function's records take about 40 KiB.
const maxHistory = 20

// reducedState is the state computed from a record set. It is immutable, and readers obtain it with one atomic load.
type reducedState struct {
	desired  *perigee.Desired
	auth     *authority
	lineages map[string]*lineage // by function, removed ones included
	obsolete []*entry            // entries to garbage-collect, excluding those of reused lineages
}

// lineage is the state computed from one function's records.
type lineage struct {
	revisions map[perigee.Digest]*entry // effective revisions
	named     map[perigee.RevisionID]perigee.Digest
	history   *history
	secrets   map[string]*perigee.Secret
	fn        *perigee.Function // nil if removed or never deployed; Contested is not filled in
	obsolete  []*entry          // entries to garbage-collect, excluded from the fields above
}

// reduce computes the desired state from a record set. The result does not depend on the order in which records
// arrived. If old has the same authority, the lineages of untouched functions are reused.
func reduce(s *recordSet, auth *authority, old *reducedState, touched map[string]bool) *reducedState {
	f := &reducedState{auth: auth, lineages: make(map[string]*lineage, len(s.pointers))}
	if old != nil && old.auth == auth {
		maps.Copy(f.lineages, old.lineages)
		for name := range touched {
			delete(f.lineages, name)
		}
	}
	var names []string
	for _, lists := range []map[string][]*entry{s.revisions, s.pointers, s.secrets} {
		for name := range lists {
			if _, has := f.lineages[name]; !has {
				f.lineages[name], names = nil, append(names, name)
			}
		}
	}
	fresh := make([]*lineage, len(names))
	parallel(len(names), func(i int) { fresh[i] = newLineage(names[i], s, auth) })
	for i, l := range fresh {
		f.lineages[names[i]] = l
		f.obsolete = append(f.obsolete, l.obsolete...)
	}
	f.obsolete = append(f.obsolete, obsoleteShared(s, auth)...)
	functions := resolveRouteConflicts(f.lineages, auth.genesis.Domain)
	web, purges := s.web, s.purges
	if s.collectOrphans {
		ended := orphanedShared(s, s, f.lineages, functions, auth.genesis.Domain)
		web, purges = withoutEntries(web, ended), withoutEntries(purges, ended)
		f.obsolete = append(f.obsolete, ended...)
	}
	f.desired = perigee.NewDesired(perigee.Desired{
		Cluster: auth.genesis.Cluster, Domain: auth.genesis.Domain, Functions: functions,
		Regions: reduceRegions(s.regions, auth), Revoked: auth.revokedNodes(), Web: reduceWeb(web, auth), Purges: reducePurges(purges, s.maxPurges, auth), Secrets: secretsOf(f.lineages),
		Homes: reduceHomes(s.homes, auth), Digest: s.tree.root,
	})
	return f
}

// newLineage computes one function's state and identifies its obsolete records.
func newLineage(name string, s *recordSet, auth *authority) *lineage {
	revisions, pointers, secrets := s.revisions[name], s.pointers[name], s.secrets[name]
	if len(pointers) == 1 && len(revisions)+len(secrets) == 0 { // fast path: in an old cluster, most names have only a removal
		if e := pointers[0]; e.body.(*record.Pointer).Revision.IsZero() && (validator{auth: auth}).validate(e) == nil {
			return &lineage{history: &history{heads: []*entry{e}}}
		}
	}
	outlived := obsoleteSecrets(secrets, auth)
	l := reduceLineage(name, revisions, pointers, secrets, auth)
	if gone := l.history.obsoleteRecords(s.history, revisions, l.revisions); len(gone) > 0 {
		outlived = append(outlived, gone...)
		l = reduceLineage(name, without(revisions, gone), without(pointers, gone), secrets, auth)
	}
	if s.collectOrphans {
		if ended := l.beforeRemoval(secrets); len(ended) > 0 {
			outlived = append(outlived, ended...)
			l.secrets = reduceSecrets(without(secrets, ended), auth)
		}
	}
	l.obsolete = outlived
	return l
}

func reduceLineage(name string, revisions, pointers, secrets []*entry, auth *authority) *lineage {
	l := &lineage{
		revisions: map[perigee.Digest]*entry{}, named: map[perigee.RevisionID]perigee.Digest{}, secrets: reduceSecrets(secrets, auth),
	}
	judge := validator{auth: auth, revision: func(_ string, id perigee.Digest) *entry { return l.revisions[id] }}
	for _, e := range revisions {
		if judge.validate(e) != nil {
			continue
		}
		l.revisions[e.id] = e
		// Short IDs collide with probability 2^-48; the older revision keeps the ID.
		if _, taken := l.named[e.revision.ID]; !taken {
			l.named[e.revision.ID] = e.id
		}
	}
	l.history = newHistory(pointers, revisions, func(h *history, e *entry) bool {
		judge.pointer = func(_ string, id perigee.Digest) *entry { return h.pointer(id) }
		return judge.validate(e) == nil
	}, auth.placesOnly)
	win := l.history.winner()
	if win == nil {
		return l
	}
	live := l.revisions[win.body.(*record.Pointer).Revision]
	if live == nil {
		return l
	}
	l.fn = &perigee.Function{
		Name: name, Live: live.revision, Head: win.id, Placement: win.body.(*record.Pointer).Placement, Rollout: win.body.(*record.Pointer).Rollout,
		History: l.recentRevisions(revisions, live.revision.ID), Kept: l.retainedRevisions(live), Timeline: l.timeline(),
	}
	heads := l.history.heads
	for _, e := range heads[:len(heads)-1] {
		c := perigee.Conflict{Pointer: e.id, Author: e.rec.Key, Created: e.rec.HLC.Time().UTC()}
		if rev := l.revisions[e.body.(*record.Pointer).Revision]; rev != nil {
			c.Revision = rev.revision.ID
		}
		l.fn.Conflicts = append(l.fn.Conflicts, c)
	}
	return l
}

// reduceSecrets returns the latest value of each secret, or nil if there are none.
func reduceSecrets(list []*entry, auth *authority) map[string]*perigee.Secret {
	var out map[string]*perigee.Secret
	for _, e := range list {
		if auth.allows(e) != nil {
			continue
		}
		if out == nil {
			out = map[string]*perigee.Secret{}
		}
		body := e.body.(*record.Secret)
		if delete(out, body.Name); len(body.Sealed) > 0 {
			out[body.Name] = &perigee.Secret{
				Name: body.Name, Version: uint64(e.rec.HLC), Author: e.rec.Key, Created: e.rec.HLC.Time().UTC(), Sealed: body.Sealed,
			}
		}
	}
	return out
}

func secretsOf(lineages map[string]*lineage) map[string]map[string]*perigee.Secret {
	out := map[string]map[string]*perigee.Secret{}
	for name, l := range lineages {
		if len(l.secrets) > 0 {
			out[name] = l.secrets
		}
	}
	return out
}

// maxServed is the number of previously live revisions that replicas retain.
const maxServed = 2

// retainedRevisions returns the revisions that replicas keep besides the live one: its predecessors since the last
// removal, newest first, and the revisions of conflicting deploys.
func (l *lineage) retainedRevisions(live *entry) (out []*perigee.Revision) {
	add := func(pointer *entry) {
		rev := l.revisions[pointer.body.(*record.Pointer).Revision]
		if rev != nil && rev != live && !slices.Contains(out, rev.revision) {
			out = append(out, rev.revision)
		}
	}
	for _, e := range l.history.replacedBy(l.history.winner()) {
		if len(out) == maxServed || e.body.(*record.Pointer).Revision.IsZero() {
			break
		}
		add(e)
	}
	for _, e := range slices.Backward(l.history.heads) {
		add(e)
	}
	return out
}

// recentRevisions returns up to maxHistory revision IDs, newest first, always including the live one.
func (l *lineage) recentRevisions(revisions []*entry, live perigee.RevisionID) []perigee.RevisionID {
	out := make([]perigee.RevisionID, 0, min(len(revisions), maxHistory))
	for _, e := range slices.Backward(revisions) {
		if l.revisions[e.id] == nil {
			continue
		}
		if len(out) == maxHistory {
			if !slices.Contains(out, live) {
				out[maxHistory-1] = live
			}
			break
		}
		out = append(out, e.revision.ID)
	}
	return out
}

// resolveRouteConflicts returns the live functions. A route claimed by several functions goes to the oldest claim and
// is marked as contested on the others.
func resolveRouteConflicts(lineages map[string]*lineage, domain string) map[string]*perigee.Function {
	functions := map[string]*perigee.Function{}
	wanted := map[perigee.Route][]string{}
	for name, l := range lineages {
		if l.fn == nil {
			continue
		}
		functions[name] = l.fn
		for _, r := range l.fn.Live.Manifest.FullRoutes(domain) {
			if !slices.Contains(wanted[r], name) {
				wanted[r] = append(wanted[r], name)
			}
		}
	}
	for route, names := range wanted {
		if len(names) < 2 {
			continue
		}
		owner := oldestClaim(lineages, names, route, domain)
		for _, name := range names {
			if name != owner {
				fn := *functions[name] // copy, because the lineage is immutable
				fn.Contested = append(slices.Clone(fn.Contested), perigee.ContestedRoute{Route: route, Owner: owner})
				slices.SortFunc(fn.Contested, func(a, b perigee.ContestedRoute) int {
					return cmp.Or(cmp.Compare(a.Route.Host, b.Route.Host), cmp.Compare(a.Route.Path, b.Route.Path))
				})
				functions[name] = &fn
			}
		}
	}
	return functions
}

func oldestClaim(lineages map[string]*lineage, names []string, route perigee.Route, domain string) (owner string) {
	var since stamp
	for _, name := range names {
		l := lineages[name]
		at := l.history.claimedSince(func(id perigee.Digest) bool {
			rev := l.revisions[id]
			return rev != nil && slices.Contains(rev.revision.Manifest.FullRoutes(domain), route)
		})
		if owner == "" || cmp.Or(cmp.Compare(at.hlc, since.hlc), compareDigests(at.id, since.id)) < 0 {
			owner, since = name, at
		}
	}
	return owner
}

// reduceRegions applies region records to the built-in catalogue. The latest record for each code wins.
func reduceRegions(list []*entry, auth *authority) *perigee.Regions {
	var infos []perigee.RegionInfo
	for _, e := range list {
		if auth.allows(e) == nil {
			infos = append(infos, e.body.(*record.Region).Info)
		}
	}
	if infos == nil {
		return perigee.BuiltinRegions()
	}
	return perigee.BuiltinRegions().With(infos...)
}

// reducePurges returns the effective cache purges by function.
func reducePurges(all map[string][]*entry, lately int, auth *authority) map[string][]*perigee.Purge {
	out := map[string][]*perigee.Purge{}
	for function, list := range all {
		for _, e := range without(list, obsoletePurges(list, lately, auth)) {
			if auth.allows(e) == nil {
				out[function] = append(out[function], &perigee.Purge{
					PurgeMatch: e.body.(*record.Purge).PurgeMatch, ID: e.id, Author: e.rec.Key, Created: e.rec.HLC.Time().UTC(),
				})
			}
		}
	}
	return out
}

// reduceHomes returns each node's latest claim to be the primary for a function's storage. Claims are sorted by
// descending number, then by node name. Timestamps cannot break ties, because they change when a primary announces its
// standby.
func reduceHomes(all map[string][]*entry, auth *authority) map[string][]*perigee.Home {
	out := make(map[string][]*perigee.Home, len(all))
	for function, list := range all {
		said := map[perigee.NodeID]bool{}
		for _, e := range slices.Backward(list) {
			if said[e.signer.ID] || auth.allows(e) != nil {
				continue
			}
			said[e.signer.ID] = true
			h := e.body.(*record.Home)
			out[function] = append(out[function], &perigee.Home{Node: e.signer.ID, Number: h.Number, Standby: h.Standby, Since: e.rec.HLC.Time().UTC()})
		}
		slices.SortFunc(out[function], func(a, b *perigee.Home) int {
			return cmp.Or(cmp.Compare(b.Number, a.Number), cmp.Compare(a.Node, b.Node))
		})
	}
	return out
}

// reduceWeb returns the latest effective version of each shared TLS item.
func reduceWeb(all map[perigee.WebName][]*entry, auth *authority) map[perigee.WebName]*perigee.WebEntry {
	out := make(map[perigee.WebName]*perigee.WebEntry, len(all))
	for name, list := range all {
		for _, e := range slices.Backward(list) {
			if auth.allows(e) != nil {
				continue
			}
			w := e.body.(*record.Web)
			out[name] = &perigee.WebEntry{WebName: name, Version: w.Version, Created: e.rec.HLC.Time().UTC(), By: e.signer.ID, Sealed: w.Sealed}
			if w.Expires > 0 {
				out[name].Expires = time.Unix(w.Expires, 0).UTC()
			}
			break
		}
	}
	return out
}

// revision returns a function's revision record, or nil if it is missing or ineffective.
func (f *reducedState) revision(function string, id perigee.Digest) *entry {
	if l := f.lineages[function]; l != nil {
		return l.revisions[id]
	}
	return nil
}

// pointer returns a function's pointer record, or nil if it is missing or ineffective.
func (f *reducedState) pointer(function string, id perigee.Digest) *entry {
	if l := f.lineages[function]; l != nil {
		return l.history.pointer(id)
	}
	return nil
}

// heads returns the IDs of the function's pointers that have not been replaced.
func (f *reducedState) heads(function string) (ids []perigee.Digest) {
	if l := f.lineages[function]; l != nil {
		for _, e := range l.history.heads {
			ids = append(ids, e.id)
		}
	}
	return ids
}

// past returns the ancestor IDs for a new pointer that replaces the function's heads.
func (f *reducedState) past(function string) []perigee.Digest {
	if l := f.lineages[function]; l != nil {
		return l.history.past()
	}
	return nil
}

// validator decides whether records are effective, given the permissions and the effective revisions and pointers. Its
// lookup functions return nil for missing or ineffective records.
type validator struct {
	auth     *authority
	revision func(function string, id perigee.Digest) *entry
	pointer  func(function string, id perigee.Digest) *entry
}

// validate returns the reason an admitted record is ineffective, or nil.
func (j validator) validate(e *entry) *RefusedError {
	if e.isAuthRecord() {
		return j.auth.verdicts[e.id]
	}
	if err := j.auth.allows(e); err != nil {
		return err
	}
	switch body := e.body.(type) {
	case *record.Revision:
		if e.broken != nil {
			return refuse(RuleManifest, "the manifest of %s breaks a rule", body.Manifest.Name).withCause(e.broken)
		}
	case *record.Pointer:
		if e.broken != nil {
			return refuse(RuleManifest, "the placement for %s breaks a rule", body.Function).withCause(e.broken)
		}
		return j.validatePointer(e, body)
	}
	return nil
}

// validatePointer checks that the revision is effective, belongs to the function and is within the scope of the
// pointer's author.
func (j validator) validatePointer(e *entry, p *record.Pointer) *RefusedError {
	if p.Revision.IsZero() {
		return nil
	}
	rev := j.revision(p.Function, p.Revision)
	if rev == nil {
		return refuse(RuleReference, "%s is not known here as a revision of function %s: submit the revision before or with its pointer", p.Revision, p.Function)
	}
	m := rev.body.(*record.Revision).Manifest
	if p.Placement != nil {
		m.Placement = *p.Placement
	}
	return j.auth.allowsLive(e, &m, func() *RefusedError { return j.checkPlacementOnly(e, p) })
}

// checkPlacementOnly checks that a pointer changes only the placement. It must have parents, all with the same revision
// and rollout mode. Its Past may list only IDs that those parents list; otherwise it could cancel deploys that are
// still replicating.
func (j validator) checkPlacementOnly(e *entry, p *record.Pointer) *RefusedError {
	var past []perigee.Digest
	for _, id := range e.rec.Parents {
		was := j.pointer(p.Function, id)
		if was == nil {
			return refuse(RuleReference, "the deployment that this change replaces has not reached this node: try again in a moment")
		}
		if old := was.body.(*record.Pointer); old.Revision != p.Revision || old.Rollout != p.Rollout {
			return refuse(RuleScope, "key %s may change where %s runs, and not its code: ask an operator for a wider token", e.rec.Key, p.Function)
		}
		past = append(past, replacedIDs(was)...)
	}
	if slices.ContainsFunc(p.Past, func(id perigee.Digest) bool { return !slices.Contains(past, id) }) {
		return refuse(RuleScope, "key %s may only replace the deployment of %s whose placement it changes: ask an operator for a wider token", e.rec.Key, p.Function)
	}
	if len(e.rec.Parents) == 0 {
		return refuse(RuleScope, "key %s may change where %s runs, but cannot deploy it: ask an operator for a wider token", e.rec.Key, p.Function)
	}
	return nil
}
