package gossip

import (
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Applied is a user's record that has taken effect, with the related records that are needed to describe it. They may
// all be garbage-collected later. Nothing in it may be modified.
type Applied struct {
	ID      perigee.Digest
	Time    time.Time
	Key     perigee.KeyID // the signing key; for a redemption, the key that created the token
	Payload record.Payload

	// Token is the token that a redemption used, or that a revocation ended. It is nil for other records.
	Token *record.Token
	// After is the result of a deployment record, and Before is the state that it replaced. Before is nil if that
	// record was garbage-collected. Both are nil for other records.
	After, Before *Deployed
	// NewRevision reports that a deployment record was signed together with its revision, or with its split's candidate.
	NewRevision bool
	// ByRestore reports that a restore wrote the deployment record, to end a traffic split or a rollout.
	ByRestore bool
}

// Deployed is the state of a function after a deployment record.
type Deployed struct {
	Revision  *perigee.Revision // nil if the function does not exist
	Placement *perigee.Policy   // the rules in effect; nil if the function does not exist
	Split     *perigee.Split
}

// reportApplied passes the records that took effect between two states to Config.Applied. It must run before garbage
// collection, and old.functions is nil if the state was computed from scratch.
func (c *Core) reportApplied(old, now *reducedState, fresh []*recordEntry) {
	if c.onApplied == nil || old == nil {
		return
	}
	if old.functions == nil {
		fresh = slices.Collect(maps.Values(c.records.byID))
	}
	var list []Applied
	for _, e := range fresh {
		if e.rec.HLC < c.appliedSince {
			continue
		}
		if a, ok := describeApplied(e, now.auth); ok {
			list = append(list, a)
		}
	}
	for name, l := range now.functions {
		if l != old.functions[name] {
			list = append(list, c.appliedDeployments(name, old.functions[name], l, now.auth)...)
		}
	}
	if len(list) > 0 {
		c.onApplied(list)
	}
}

func newApplied(e *recordEntry) Applied {
	return Applied{ID: e.id, Time: e.rec.HLC.Time().UTC(), Key: e.rec.Key, Payload: e.body}
}

// describeApplied returns false for records without effect, for records that nodes write for themselves, and for
// revisions and deployment records, which take effect only together.
func describeApplied(e *recordEntry, auth *authState) (a Applied, ok bool) {
	switch body := e.body.(type) {
	case *record.Secret, *record.Purge, *record.Region, *record.Backup:
		return newApplied(e), auth.checkAuthorized(e) == nil
	case *record.Domain:
		return newApplied(e), !e.isNodeRecord() && auth.checkAuthorized(e) == nil
	case *record.Genesis, *record.Token:
		return newApplied(e), auth.rejectionByRecord[e.id] == nil
	case *record.Revoke:
		a = newApplied(e)
		if auth.tokenOf(body.Key) != nil {
			a.Token = auth.tokenOf(body.Key).token
		}
		return a, auth.rejectionByRecord[e.id] == nil
	case *record.Redeem:
		t := auth.tokenOf(body.Token)
		if auth.rejectionByRecord[e.id] != nil || t == nil || t.effectiveRecord == nil {
			return a, false
		}
		a = newApplied(e)
		a.Key, a.Token = t.effectiveRecord.rec.Key, t.token
		return a, true
	}
	return a, false
}

// appliedDeployments returns a function's deployment records that are valid now but were not before. before may be nil.
func (c *Core) appliedDeployments(name string, before, l *functionState, auth *authState) (list []Applied) {
	pointers := c.records.deployPointers[name]
	isNew := func(e *recordEntry) bool {
		return e.rec.HLC >= c.appliedSince && (before == nil || before.history.validDeploy(e.id) == nil)
	}
	if !slices.ContainsFunc(pointers, isNew) {
		return nil
	}
	if len(l.obsoleteRecords) > 0 { // l already omits them
		l = reduceFunction(name, c.records.revisions[name], pointers, nil, l.history.good, auth)
	}
	for _, e := range pointers {
		if !isNew(e) || l.history.validDeploy(e.id) == nil {
			continue
		}
		a := newApplied(e)
		a.After = l.deployedBy(e)
		var parents []*recordEntry
		for _, id := range e.rec.Parents {
			if p := l.history.validDeploy(id); p != nil {
				parents = append(parents, p)
			}
		}
		if len(parents) > 0 {
			a.Before = l.deployedBy(slices.MaxFunc(parents, compareEntries))
		} else if len(e.rec.Parents) == 0 {
			a.Before = &Deployed{}
		}
		rev := l.revisions[e.body.(*record.Pointer).Revision]
		if a.After.Split != nil {
			rev = l.revisions[a.After.Split.Record]
		}
		a.NewRevision = rev != nil && rev.rec.Key == e.rec.Key && rev.rec.HLC+1 == e.rec.HLC
		a.ByRestore = c.writtenByRestore(e.rec)
		list = append(list, a)
	}
	return list
}

// writtenByRestore recognizes the records of BackupMetadata.Redeploy, whose timestamp directly follows that of their epoch's genesis.
func (c *Core) writtenByRestore(rec *record.Record) bool {
	if rec.Epoch < 2 || int(rec.Epoch) > len(c.parser.epochs) {
		return false
	}
	genesis, err := record.Decode(c.parser.epochs[rec.Epoch-1].Raw)
	return err == nil && rec.HLC == genesis.HLC+1
}

// deployedBy returns the result of a valid deployment record.
func (l *functionState) deployedBy(e *recordEntry) *Deployed {
	ptr := e.body.(*record.Pointer)
	rev := l.revisions[ptr.Revision]
	if rev == nil {
		return &Deployed{}
	}
	fn := perigee.Function{Live: rev.revision, Placement: ptr.Placement}
	return &Deployed{Revision: rev.revision, Placement: fn.Policy(), Split: l.splitOf(e)}
}
