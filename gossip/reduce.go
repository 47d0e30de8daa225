package gossip

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// maxRevisionHistory limits the revisions listed per function in the View, and the past revisions kept for inspection
// and rollback. At this limit a function's records take about 40 KiB.
const maxRevisionHistory = 20

// reducedState is the state computed from a record set. It is immutable, and readers obtain it with one atomic load.
type reducedState struct {
	desired         *perigee.Desired
	auth            *authState
	backups         []Backup
	functions       map[string]*functionState // by function, removed ones included
	obsoleteRecords []*recordEntry            // entries to garbage-collect, excluding those of functions whose state was reused

	lastPreviewEnd, nextPreviewExpiry time.Time // the state is valid between these times; zero = no limit
	domainClock                       time.Time // the day by which the removals of domains were collected
}

// functionState is the state computed from one function's records.
type functionState struct {
	auth               *authState
	revisions          map[perigee.Digest]*recordEntry // the function's valid revisions, by record ID
	digestByRevisionID map[perigee.RevisionID]perigee.Digest
	history            *deployHistory
	secrets            map[string]*perigee.Secret
	liveFunction       *perigee.Function // nil if removed or never deployed; Contested is not filled in
	obsoleteRecords    []*recordEntry    // entries to garbage-collect, excluded from the fields above
	previewEndedAt     time.Time         // when the function expired or was removed as a preview; otherwise zero
}

// reduceRecords computes the desired state from a record set. The result does not depend on the order in which records
// arrived. If old has the same authorization state, the states of untouched functions are reused.
func reduceRecords(s *recordSet, auth *authState, old *reducedState, touched map[string]bool) *reducedState {
	f := &reducedState{auth: auth, functions: make(map[string]*functionState, len(s.deployPointers))}
	if old != nil && old.auth == auth {
		maps.Copy(f.functions, old.functions)
		for name := range touched {
			delete(f.functions, name)
		}
	}

	var names []string
	for _, lists := range []map[string][]*recordEntry{s.revisions, s.deployPointers, s.secrets} {
		for name := range lists {
			if _, has := f.functions[name]; !has {
				// The placeholder keeps a name that is in several lists from being reduced twice.
				f.functions[name], names = nil, append(names, name)
			}
		}
	}
	fresh := make([]*functionState, len(names))
	parallelFor(len(names), func(i int) { fresh[i] = newFunctionState(names[i], s, auth) })
	for i, l := range fresh {
		f.functions[names[i]] = l
		f.obsoleteRecords = append(f.obsoleteRecords, l.obsoleteRecords...)
	}

	f.obsoleteRecords = append(f.obsoleteRecords, obsoleteSharedRecords(s, auth)...)
	functions := resolveRouteConflicts(f.functions, auth.genesis.Domain)
	web, purges := s.tlsRecords, s.cachePurges

	// Orphans are the purges of removed functions and the expired certificates of unserved hosts.
	if s.collectOrphans {
		// The first argument is the part to search, which here is the whole set.
		ended := orphanedSharedRecords(s, s, f.functions, functions, auth.genesis.Domain)
		web, purges = withoutEntries(web, ended), withoutEntries(purges, ended)
		f.obsoleteRecords = append(f.obsoleteRecords, ended...)
	}

	f.backups = reduceBackups(s.backups, auth)
	primaries, cellPrimaries := reduceStoragePrimaryClaims(s.storagePrimaryClaims, auth)

	// summarizePreviews also sets f.lastPreviewEnd and f.nextPreviewExpiry.
	f.desired = perigee.NewDesired(perigee.Desired{
		Cluster:       auth.genesis.Cluster,
		Domain:        auth.genesis.Domain,
		Functions:     functions,
		Regions:       reduceRegions(s.regions, auth),
		Revoked:       auth.revokedNodes(),
		Web:           reduceTLSRecords(web, auth),
		Purges:        reduceCachePurges(purges, s.maxCachePurges, auth),
		Secrets:       secretsByFunction(f.functions),
		Primaries:     primaries,
		CellPrimaries: cellPrimaries,
		DeletedGroups: reduceDeletedGroups(s.storagePrimaryClaims, auth),
		Digest:        s.merkle.root,
		EndedPreviews: f.summarizePreviews(s.now),
	})
	return f
}

// newFunctionState computes one function's state and identifies its obsolete records.
func newFunctionState(name string, s *recordSet, auth *authState) *functionState {
	if l := stateOfRemoval(name, s, auth); l != nil {
		return l
	}

	revisions, pointers, secrets := s.revisions[name], s.deployPointers[name], s.secrets[name]
	statements := s.goodRevisions[name]
	obsolete := obsoleteSecrets(secrets, auth)
	good, superseded := reduceGoodRevisions(statements, auth)
	l := reduceFunction(name, revisions, pointers, secrets, good, auth)
	keep := s.maxRevisions
	if l.liveFunction != nil && isExpired(l.liveFunction, s.now) {
		keep = expiredPreviewRevisions
	}
	if gone := l.history.obsoleteRecords(keep, revisions, l.revisions); len(gone) > 0 {
		obsolete = append(obsolete, gone...)
		l = reduceFunction(name, excludeEntries(revisions, gone), excludeEntries(pointers, gone), secrets, good, auth)
	}
	obsolete = slices.Concat(obsolete, superseded, l.recordsBeforeRemoval(excludeEntries(statements, superseded)))
	if ended := l.recordsBeforeRemoval(secrets); len(ended) > 0 {
		if s.collectOrphans {
			obsolete = append(obsolete, ended...)
		}
		l.secrets = reduceSecrets(excludeEntries(secrets, ended), auth)
	}
	l.obsoleteRecords = append(obsolete, l.endPreview(s.now, excludeEntries(secrets, obsolete), auth)...)
	return l
}

// stateOfRemoval returns the small state of a function whose only record is its removal, or nil. In an old cluster, most
// functions are like that.
func stateOfRemoval(name string, s *recordSet, auth *authState) *functionState {
	pointers := s.deployPointers[name]
	if len(pointers) != 1 || len(s.revisions[name])+len(s.secrets[name])+len(s.goodRevisions[name]) > 0 {
		return nil
	}
	e := pointers[0]
	if !e.body.(*record.Pointer).Revision.IsZero() || (recordValidator{auth: auth}).validate(e) != nil {
		return nil
	}

	l := &functionState{history: &deployHistory{latestDeploys: []*recordEntry{e}}}
	l.previewEndedAt = l.previewEnd(s.now)
	return l
}

// reduceFunction computes one function's state from its records, ignoring the invalid ones. The result has no
// liveFunction if the function was never deployed or has been removed.
func reduceFunction(name string, revisions, pointers, secrets []*recordEntry, good goodRevisions, auth *authState) *functionState {
	l := &functionState{
		auth:               auth,
		revisions:          map[perigee.Digest]*recordEntry{},
		digestByRevisionID: map[perigee.RevisionID]perigee.Digest{},
		secrets:            reduceSecrets(secrets, auth),
	}
	judge := recordValidator{auth: auth, findRevision: func(_ string, id perigee.Digest) *recordEntry { return l.revisions[id] }}
	for _, e := range revisions {
		if judge.validate(e) != nil {
			continue
		}
		l.revisions[e.id] = e
		// Short IDs collide with probability 2^-48; the older revision keeps the ID.
		if _, taken := l.digestByRevisionID[e.revision.ID]; !taken {
			l.digestByRevisionID[e.revision.ID] = e.id
		}
	}

	// A pointer is a deployment record. One from a key that may only change the placement ranks by the time of its parents,
	// so that such a key cannot bring back old code.
	l.history = newDeployHistory(pointers, revisions, func(h *deployHistory, e *recordEntry) bool {
		judge.findDeployPointer = func(_ string, id perigee.Digest) *recordEntry { return h.validDeploy(id) }
		return judge.validate(e) == nil
	}, auth.isPlacementOnly)

	// Nodes have reported these revisions as having passed their canary, so they are retained even when they are old.
	l.history.good = good

	win := l.history.winningDeploy()
	if win == nil {
		return l
	}
	live := l.revisions[win.body.(*record.Pointer).Revision]
	if live == nil { // the deployment removes the function
		return l
	}

	kept, predecessors := l.retainedRevisions(live)
	l.liveFunction = &perigee.Function{
		Name:      name,
		Live:      live.revision,
		Head:      win.id,
		Placement: win.body.(*record.Pointer).Placement,
		Rollout:   win.body.(*record.Pointer).Rollout,
		History:   l.recentRevisions(revisions, live.revision, kept[:predecessors]),
		Kept:      kept,
		Timeline:  l.recentDeployments(),
		Split:     l.splitOf(win),
		Expires:   l.previewDeadline(win),
		Pauses:    reducePauses(secrets, auth),
	}

	// The last head has won. The others are concurrent deployments, which are reported as conflicts.
	heads := l.history.latestDeploys
	for _, e := range heads[:len(heads)-1] {
		c := perigee.Conflict{Pointer: e.id, Author: e.rec.Key, Created: e.rec.HLC.Time().UTC()}
		if rev := l.revisions[e.body.(*record.Pointer).Revision]; rev != nil {
			c.Revision = rev.revision.ID
		}
		l.liveFunction.Conflicts = append(l.liveFunction.Conflicts, c)
	}
	return l
}

// reduceSecrets returns the latest value of each secret, or nil if there are none.
func reduceSecrets(list []*recordEntry, auth *authState) map[string]*perigee.Secret {
	var out map[string]*perigee.Secret
	for _, e := range list {
		if auth.checkAuthorized(e) != nil {
			continue
		}
		if out == nil {
			out = map[string]*perigee.Secret{}
		}
		body := e.body.(*record.Secret)
		delete(out, body.Name)
		if len(body.Sealed) > 0 {
			out[body.Name] = &perigee.Secret{
				Name:    body.Name,
				Version: uint64(e.rec.HLC),
				Author:  e.rec.Key,
				Created: e.rec.HLC.Time().UTC(),
				Sealed:  body.Sealed,
			}
		}
	}
	return out
}

func secretsByFunction(lineages map[string]*functionState) map[string]map[string]*perigee.Secret {
	out := map[string]map[string]*perigee.Secret{}
	for name, l := range lineages {
		if len(l.secrets) > 0 {
			out[name] = l.secrets
		}
	}
	return out
}

// maxRetainedRevisions is the number of previously live revisions that replicas retain, besides the good ones.
const maxRetainedRevisions = 2

// retainedRevisions returns the revisions that replicas keep besides the live one: its latest and its good
// predecessors since the last removal, newest first, and then the revisions of conflicting deploys.
func (l *functionState) retainedRevisions(live *recordEntry) (out []*perigee.Revision, predecessors int) {
	add := func(pointer *recordEntry) {
		rev := l.revisions[pointer.body.(*record.Pointer).Revision]
		if rev != nil && rev != live && !slices.Contains(out, rev.revision) {
			out = append(out, rev.revision)
		}
	}
	next := l.history.winningDeploy()
	for _, e := range l.history.effectiveAncestors(next) {
		id := e.body.(*record.Pointer).Revision
		if id.IsZero() || l.expiredBefore(e, next) {
			break
		}
		if len(out) < maxRetainedRevisions || l.history.good.has(id) {
			add(e)
		}
		next = e
	}
	predecessors = len(out)
	for _, e := range slices.Backward(l.history.latestDeploys) {
		add(e)
	}
	return out, predecessors
}

// recentRevisions returns up to maxRevisionHistory revision IDs, newest first. They always include the live revision
// and the retained predecessors, however old those are.
func (l *functionState) recentRevisions(revisions []*recordEntry, live *perigee.Revision, kept []*perigee.Revision) []perigee.RevisionID {
	required := append([]*perigee.Revision{live}, kept...)
	others := maxRevisionHistory - len(required)
	out := make([]perigee.RevisionID, 0, min(len(revisions), maxRevisionHistory))
	for _, e := range slices.Backward(revisions) {
		switch {
		case l.revisions[e.id] == nil:
		case slices.Contains(required, e.revision):
			out = append(out, e.revision.ID)
		case others > 0:
			out = append(out, e.revision.ID)
			others--
		}
	}
	return out
}

// resolveRouteConflicts returns the live functions. A route claimed by several functions goes to the oldest claim and
// is marked as contested on the others.
func resolveRouteConflicts(lineages map[string]*functionState, domain string) map[string]*perigee.Function {
	functions := map[string]*perigee.Function{}
	wanted := map[perigee.Route][]string{}
	for name, l := range lineages {
		if l.liveFunction == nil {
			continue
		}
		functions[name] = l.liveFunction
		for _, r := range l.liveFunction.Live.Manifest.FullRoutes(domain) {
			if !slices.Contains(wanted[r], name) {
				wanted[r] = append(wanted[r], name)
			}
		}
	}
	for route, names := range wanted {
		if len(names) < 2 {
			continue
		}
		owner := oldestRouteClaimant(lineages, names, route, domain)
		for _, name := range names {
			if name != owner {
				fn := *functions[name] // copy, because the functionState is immutable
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

func oldestRouteClaimant(lineages map[string]*functionState, names []string, route perigee.Route, domain string) (owner string) {
	var since recordOrder
	for _, name := range names {
		l := lineages[name]
		at := l.history.routeClaimedSince(func(id perigee.Digest) bool {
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
func reduceRegions(list []*recordEntry, auth *authState) *perigee.Regions {
	var infos []perigee.RegionInfo
	for _, e := range list {
		if auth.checkAuthorized(e) == nil {
			infos = append(infos, e.body.(*record.Region).Info)
		}
	}
	if infos == nil {
		return perigee.BuiltinRegions()
	}
	return perigee.BuiltinRegions().With(infos...)
}

// reduceCachePurges returns the effective cache purges by function.
func reduceCachePurges(all map[string][]*recordEntry, lately int, auth *authState) map[string][]*perigee.Purge {
	out := map[string][]*perigee.Purge{}
	for function, list := range all {
		for _, e := range excludeEntries(list, obsoletePurges(list, lately, auth)) {
			if auth.checkAuthorized(e) == nil {
				out[function] = append(out[function], &perigee.Purge{
					PurgeMatch: e.body.(*record.Purge).PurgeMatch,
					ID:         e.id,
					Author:     e.rec.Key,
					Created:    e.rec.HLC.Time().UTC(),
				})
			}
		}
	}
	return out
}

// reduceTLSRecords returns the latest effective version of each shared TLS item.
func reduceTLSRecords(all map[perigee.WebName][]*recordEntry, auth *authState) map[perigee.WebName]*perigee.WebEntry {
	out := make(map[perigee.WebName]*perigee.WebEntry, len(all))
	for name, list := range all {
		for _, e := range slices.Backward(list) {
			if auth.checkAuthorized(e) != nil {
				continue
			}
			w := e.body.(*record.SharedTLSData)
			out[name] = &perigee.WebEntry{
				WebName: name,
				Version: w.Version,
				Created: e.rec.HLC.Time().UTC(),
				By:      e.signer.ID,
				Sealed:  w.Sealed,
			}
			if w.Expires > 0 {
				out[name].Expires = time.Unix(w.Expires, 0).UTC()
			}
			break
		}
	}
	return out
}

// findRevision returns a function's revision record, or nil if it is missing or invalid.
func (f *reducedState) findRevision(function string, id perigee.Digest) *recordEntry {
	if l := f.functions[function]; l != nil {
		return l.revisions[id]
	}
	return nil
}

// findDeployPointer returns one of a function's deployment records, or nil if it is missing or invalid.
func (f *reducedState) findDeployPointer(function string, id perigee.Digest) *recordEntry {
	if l := f.functions[function]; l != nil {
		return l.history.validDeploy(id)
	}
	return nil
}

// latestDeployIDs returns the IDs of the function's deployment records that no later deployment has replaced.
func (f *reducedState) latestDeployIDs(function string) (ids []perigee.Digest) {
	if l := f.functions[function]; l != nil {
		for _, e := range l.history.latestDeploys {
			ids = append(ids, e.id)
		}
	}
	return ids
}

// ancestorIDs returns the IDs of earlier deployments that the function's next deployment record should list in its
// Past.
func (f *reducedState) ancestorIDs(function string) []perigee.Digest {
	if l := f.functions[function]; l != nil {
		return l.history.ancestorIDs()
	}
	return nil
}

// recordValidator decides whether records take effect, given the permissions and the valid revisions and deployments.
// Its lookup functions return nil for missing or invalid records.
type recordValidator struct {
	auth              *authState
	findRevision      func(function string, id perigee.Digest) *recordEntry
	findDeployPointer func(function string, id perigee.Digest) *recordEntry
}

// validate returns the reason why a stored record has no effect, or nil.
func (j recordValidator) validate(e *recordEntry) *RefusedError {
	if e.isAuthRecord() {
		return j.auth.rejectionByRecord[e.id]
	}
	if err := j.auth.checkAuthorized(e); err != nil {
		return err
	}
	switch body := e.body.(type) {
	case *record.Revision:
		if e.validationErr != nil {
			return newRefusedError(RuleManifest, "invalid manifest for function %s", body.Manifest.Name).withCause(e.validationErr)
		}
	case *record.Pointer:
		if e.validationErr != nil && j.checkLevel(e) == nil { // as in parseRevision, a later release may allow more
			return newRefusedError(RuleManifest, "invalid placement for function %s", body.Function).withCause(e.validationErr)
		}
		return j.validateDeployPointer(e, body)
	}
	return nil
}

// checkLevel returns an error if a record is, or deploys, a revision that needs a later release.
func (j recordValidator) checkLevel(e *recordEntry) *RefusedError {
	if p, ok := e.body.(*record.Pointer); ok {
		e = j.findRevision(p.Function, p.Revision)
	}
	if e == nil || e.revision == nil {
		return nil
	}
	if err := feature.CheckReadable(&e.revision.Manifest); err != nil {
		return newRefusedError(RuleManifest, "%v", err)
	}
	return nil
}

// validateDeployPointer checks that the revision being deployed is valid, belongs to the function and is within the
// scope of the deploying key.
func (j recordValidator) validateDeployPointer(e *recordEntry, p *record.Pointer) *RefusedError {
	if p.Revision.IsZero() {
		return nil
	}
	rev := j.findRevision(p.Function, p.Revision)
	if rev == nil {
		return newRefusedError(RuleReference, "%s is not known to this node as a revision of function %s: submit the revision before or together with the record that deploys it", p.Revision, p.Function)
	}
	m := rev.body.(*record.Revision).Manifest
	if p.Placement != nil {
		m.Placement = *p.Placement
	}
	return j.auth.checkMayDeploy(e, &m, func() *RefusedError { return j.checkPlacementOnly(e, p) })
}

// checkPlacementOnly checks that a deployment record changes only the placement. It must replace at least one
// deployment (its parents), all with the same revision and rollout mode. Its Past may list only IDs that those parents
// list; otherwise it could cancel deploys that are still replicating.
func (j recordValidator) checkPlacementOnly(e *recordEntry, p *record.Pointer) *RefusedError {
	var past []perigee.Digest
	for _, id := range e.rec.Parents {
		was := j.findDeployPointer(p.Function, id)
		if was == nil {
			return newRefusedError(RuleReference, "the deployment that this change replaces has not reached this node: try again in a moment")
		}
		if old := was.body.(*record.Pointer); old.Revision != p.Revision || old.Rollout != p.Rollout {
			return newRefusedError(RuleScope, "key %s may change where %s runs, and not its code: ask an operator for a wider token", e.rec.Key, p.Function)
		}
		past = append(past, replacedIDs(was)...)
	}
	if slices.ContainsFunc(p.Past, func(id perigee.Digest) bool { return !slices.Contains(past, id) }) {
		return newRefusedError(RuleScope, "key %s may only change the placement of %s, and this change would also cancel another deployment: ask an operator for a wider token", e.rec.Key, p.Function)
	}
	if len(e.rec.Parents) == 0 {
		return newRefusedError(RuleScope, "key %s may change where %s runs, but cannot deploy it: ask an operator for a wider token", e.rec.Key, p.Function)
	}
	return nil
}
