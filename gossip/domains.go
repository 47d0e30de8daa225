package gossip

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Customers' domains are reduced host by host, so that a change costs the same however many there are. A host's records
// are claims, removals and the issuers' states. A removal, or the removal of the function, ends all earlier claims and
// their states. Of several functions' claims, the one that was verified first wins.
//
// Strangers choose the hosts, so removals cannot be kept forever. They are collected after domainRemovalRetention. A node
// that returns after a longer absence can bring a removed domain back.

const (
	domainRemovalRetention = 30 * domainClockStep
	domainClockStep        = 24 * time.Hour // so that all nodes collect the same removals at the same time

	// staleDeploymentGrace is how long a node may still act on a deployment that has been replaced.
	staleDeploymentGrace = time.Minute

	// A function may have this many records for each domain that it is allowed, and spareDomainRecords more. A domain takes
	// two, and the rest is for removals.
	recordsPerDomain   = 5
	spareDomainRecords = 1000
)

// domainOf returns the function and the host of a domain's record. Both are empty for other records.
func (e *recordEntry) domainOf() (function, host string) {
	switch body := e.body.(type) {
	case *record.Domain:
		return body.Function, body.Host
	case *record.DomainState:
		return body.Function, body.Host
	}
	return "", ""
}

func (p *recordParser) parseDomain(e *recordEntry, d *record.Domain) error {
	if err := cmp.Or(perigee.CheckLabel(d.Function), perigee.CheckHost(d.Host)); err != nil || len(d.Chain) == 0 {
		return err
	}
	if len(d.Chain) > maxPayloadListEntries {
		return fmt.Errorf("its chain is too long (%d certificates)", len(d.Chain))
	}
	return p.verifySigner(e, &d.Chain)
}

func (p *recordParser) parseDomainState(e *recordEntry, s *record.DomainState) error {
	if err := cmp.Or(perigee.CheckLabel(s.Function), perigee.CheckHost(s.Host)); err != nil {
		return err
	}
	if n := max(len(s.Chain), len(s.Certificates), len(s.Progress.Found)); n > maxPayloadListEntries {
		return fmt.Errorf("it has a list of %d entries, the limit is %d", n, maxPayloadListEntries)
	}

	if len(s.Sealed) > 0 {
		if _, err := identity.ParseEnvelope(s.Sealed); err != nil {
			return err
		}
	}

	// The certificate is most of the record, so keep only one copy.
	s.Sealed = e.partOfRaw(s.Sealed)
	for i, der := range s.Certificates {
		s.Certificates[i] = e.partOfRaw(der)
	}
	return p.verifySigner(e, &s.Chain)
}

// partOfRaw returns the bytes of a decoded field where they are in the encoded record.
func (e *recordEntry) partOfRaw(field []byte) []byte {
	if at := bytes.Index(e.raw, field); at > 0 {
		return slices.Clip(e.raw[at : at+len(field)])
	}
	return field
}

// updateDomains sets the domains of a new state f, and adds their obsolete records to it. It reuses the domains of old,
// which may be nil, except for the hosts of the fresh entries.
func (s *recordSet) updateDomains(old, f *reducedState, fresh []*recordEntry) {
	f.domainClock = s.now.Truncate(domainClockStep)

	var before *perigee.Domains
	var hosts []string
	if s.mayReuseDomains(old, f, fresh) {
		before = old.desired.Domains
		for _, e := range fresh {
			if _, host := e.domainOf(); host != "" {
				hosts = append(hosts, host)
			}
		}
	} else {
		hosts = slices.Collect(maps.Keys(s.domains))
	}

	changes := make(map[string][]*perigee.Domain, len(hosts))
	for _, host := range hosts {
		if _, isDone := changes[host]; isDone {
			continue
		}
		claims, obsolete := f.reduceHost(s.domains[host])
		changes[host] = claims
		f.obsoleteRecords = append(f.obsoleteRecords, obsolete...)
	}
	f.desired.Domains = before.With(changes)
}

// mayReuseDomains reports whether nothing has changed on which domains depend, apart from their own records.
func (s *recordSet) mayReuseDomains(old, f *reducedState, fresh []*recordEntry) bool {
	if old == nil || old.desired == nil || old.auth != f.auth || !old.domainClock.Equal(f.domainClock) {
		return false
	}
	for function := range s.domainRecordCounts {
		if old.functions[function] != f.functions[function] {
			return false
		}
	}
	return !slices.ContainsFunc(fresh, func(e *recordEntry) bool { return e.rec.Kind == record.KindRegion })
}

// reduceHost returns the claims in the sorted records of one host, and the records that are obsolete.
func (f *reducedState) reduceHost(list []*recordEntry) (claims []*perigee.Domain, obsolete []*recordEntry) {
	byFunction := map[string][]*recordEntry{}
	for _, e := range list {
		function, _ := e.domainOf()
		byFunction[function] = append(byFunction[function], e)
	}

	for function, entries := range byFunction {
		claim, gone := f.reduceClaim(f.functions[function], entries)
		obsolete = append(obsolete, gone...)
		if claim != nil {
			claims = append(claims, claim)
		}
	}

	slices.SortFunc(claims, func(a, b *perigee.Domain) int {
		byVerification := cmp.Compare(a.Verified, b.Verified)
		if a.Verified == 0 || b.Verified == 0 {
			byVerification = -byVerification
		}
		return cmp.Or(byVerification, cmp.Compare(a.Claimed, b.Claimed), cmp.Compare(a.Function, b.Function))
	})
	for i, claim := range claims {
		claim.Lost = i > 0 && claims[0].Verified != 0
	}
	return claims, obsolete
}

// reduceClaim is reduceHost for one function. l is nil if the function's records have not arrived.
func (f *reducedState) reduceClaim(l *functionState, list []*recordEntry) (claim *perigee.Domain, obsolete []*recordEntry) {
	if l == nil {
		return nil, nil
	}

	endedAt := l.lastRemoval()
	for _, e := range list {
		if d, ok := e.body.(*record.Domain); ok && d.Removed && f.checkDomainRecord(l, e, false) == nil {
			endedAt = max(endedAt, e.rec.HLC)
		}
	}

	var state *recordEntry
	var additions []*recordEntry
	for _, e := range list {
		switch body := e.body.(type) {
		case *record.Domain:
			isOldRemoval := body.Removed && f.domainClock.Sub(e.rec.HLC.Time()) > domainRemovalRetention
			if e.rec.HLC < endedAt || isOldRemoval {
				obsolete = append(obsolete, e)
			} else if !body.Removed && e.rec.HLC > endedAt {
				additions = append(additions, e)
			}
		case *record.DomainState:
			switch {
			case body.Claimed <= endedAt:
				obsolete = append(obsolete, e)
			case f.auth.checkAuthorized(e) != nil:
			case state == nil:
				state = e
			case hasMoreProgress(state, e):
				obsolete = append(obsolete, e)
			default:
				obsolete = append(obsolete, state)
				state = e
			}
		}
	}

	isVerified := state != nil && state.body.(*record.DomainState).Progress.Verified != 0
	for i, e := range slices.Backward(additions) {
		if l.liveFunction != nil && f.checkDomainRecord(l, e, isVerified) == nil {
			return f.newDomain(e, state), append(obsolete, additions[:i]...)
		}
	}
	return nil, obsolete
}

// hasMoreProgress reports whether a domain's state outranks a later one.
func hasMoreProgress(earlier, later *recordEntry) bool {
	a, b := earlier.body.(*record.DomainState).Progress, later.body.(*record.DomainState).Progress
	if a.Verified != 0 && b.Verified == 0 {
		return true
	}
	return earlier.rec.Epoch == later.rec.Epoch && a.Issued > b.Issued && a.Verified != 0
}

// lastRemoval returns the timestamp of the latest record that removed the function, or 0.
func (l *functionState) lastRemoval() (at record.HLC) {
	note := func(e *recordEntry) {
		if e.body.(*record.Pointer).Revision.IsZero() && l.history.validDeploy(e.id) != nil {
			at = max(at, e.rec.HLC)
		}
	}

	for _, e := range l.history.latestDeploys {
		note(e)
	}
	for _, e := range l.history.byID {
		note(e)
	}
	return at
}

// checkDomainRecord returns the reason why a claim or a removal has no effect, or nil. A function's record is judged by
// the deployment under which it was written, so that it survives later ones. If that deployment has been collected,
// only a verified claim stays.
func (f *reducedState) checkDomainRecord(l *functionState, e *recordEntry, isVerified bool) *RefusedError {
	if err := f.auth.checkAuthorized(e); err != nil || !e.isNodeRecord() {
		return err
	}

	d := e.body.(*record.Domain)
	isExpiry := d.Removed && d.Deployment.IsZero() && e.signer.HasRole(perigee.RoleIssuer)
	if isExpiry {
		return nil
	}
	if l.liveFunction == nil {
		return newRefusedError(RuleReference, "function %s is not deployed", d.Function)
	}

	live := l.history.winningDeploy()
	refusal := f.auth.checkFunctionClaim(d.Host, *e.signer, l.liveFunction, live, f.desired.Regions)
	if refusal == nil || !l.history.replacedIDs[d.Deployment] {
		return refusal
	}

	writtenAt := record.HLCAt(e.rec.HLC.Time().Add(-staleDeploymentGrace))
	then := l.history.validDeploy(d.Deployment)
	if then == nil {
		if isVerified && writtenAt < live.rec.HLC {
			return nil
		}
		return refusal
	}

	for id, other := range l.history.byID {
		if l.history.validDeployIDs[id] && then.rec.HLC < other.rec.HLC && other.rec.HLC < writtenAt {
			return refusal // it had been replaced by then
		}
	}
	deployed := l.deployedBy(then)
	if deployed.Revision == nil {
		return refusal
	}
	fn := &perigee.Function{Name: d.Function, Live: deployed.Revision, Placement: deployed.Placement, Split: deployed.Split}
	return f.auth.checkFunctionClaim(d.Host, *e.signer, fn, then, f.desired.Regions)
}

// newDomain returns the View's form of a claim. state may be nil.
func (f *reducedState) newDomain(claim, state *recordEntry) *perigee.Domain {
	body := claim.body.(*record.Domain)
	isOperator := func(g permissionGrant) bool {
		return g.inEffect && g.role == roleOperator && g.publicKey.Equal(claim.authorKey)
	}
	d := &perigee.Domain{
		Host:           body.Host,
		Function:       body.Function,
		Claimed:        uint64(claim.rec.HLC),
		Added:          claim.rec.HLC.Time().UTC(),
		ByFunction:     claim.isNodeRecord(),
		ByOperator:     !claim.isNodeRecord() && !body.Restored && slices.ContainsFunc(f.auth.grantsOf(claim.rec.Key), isOperator),
		DomainProgress: perigee.DomainProgress{State: perigee.DomainWaiting},
	}
	if state == nil {
		return d
	}

	s := state.body.(*record.DomainState)
	d.DomainProgress = s.Progress
	switch {
	case state.rec.Epoch < f.auth.epoch && d.Verified != 0: // no node of the restored cluster can decrypt the certificate
		d.DomainProgress = perigee.DomainProgress{State: perigee.DomainOrdering, Verified: d.Verified, Limit: d.Limit, Expires: d.Expires}
	case len(s.Sealed) > 0 && len(s.Certificates) > 0:
		d.Chain = s.Certificates
		d.Certificate = &perigee.WebEntry{
			WebName: perigee.WebName{Item: perigee.WebCertificate, Name: d.Host},
			Version: uint64(d.Issued),
			Expires: time.UnixMicro(d.Expires).UTC(),
			Created: state.rec.HLC.Time().UTC(),
			By:      state.signer.ID,
			Sealed:  s.Sealed,
		}
	}
	return d
}

// obsoleteDomainRecords returns those of the entries that would be collected at once if they were added to the set.
func (c *Core) obsoleteDomainRecords(entries []*recordEntry) (gone []*recordEntry) {
	for _, e := range entries {
		if _, host := e.domainOf(); host != "" {
			_, obsolete := c.state.reduceHost(insertSorted(slices.Clone(c.records.domains[host]), e))
			gone = append(gone, obsolete...)
		}
	}
	return gone
}

// checkDomainSubmission refuses a new claim or removal that would have no effect, and a function's claim if its removed
// domains take up too much space, or if the space that is left is needed for deploys.
func (c *Core) checkDomainSubmission(e *recordEntry) *RefusedError {
	d, ok := e.body.(*record.Domain)
	if !ok {
		return nil
	}

	l := c.state.functions[d.Function]
	if l == nil || l.liveFunction == nil {
		return newRefusedError(RuleReference, "no such function: %s: `perigee ls` lists all functions", d.Function)
	}
	if err := c.state.checkDomainRecord(l, e, false); err != nil || d.Removed || !e.isNodeRecord() {
		return err
	}

	if c.records.bytes > c.maxStateBytes/4*3 {
		return newRefusedError(RuleStorage, "functions cannot add domains, because the cluster's metadata is three quarters full: remove domains or functions that are not used")
	}
	if c.records.domainRecordCounts[d.Function] >= recordsPerDomain*l.liveFunction.Live.Manifest.MaxDomains+spareDomainRecords {
		return newRefusedError(RuleStorage, "function %s has removed too many domains in the last 30 days: wait, or raise max_domains in its manifest", d.Function)
	}
	return nil
}
