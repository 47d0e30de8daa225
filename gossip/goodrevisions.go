package gossip

import (
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// goodRevisions holds the record IDs of the revisions that nodes last reported as good, or zero. Canary results are
// node status, which the desired state must not depend on, so a node writes a record when it wants a revision kept.
type goodRevisions struct {
	passed perigee.Digest // passed its canary
	served perigee.Digest // also served requests well
}

func (g goodRevisions) has(id perigee.Digest) bool {
	return !id.IsZero() && (id == g.passed || id == g.served)
}

// reduceGoodRevisions returns the effect of a function's sorted record.GoodRevision entries, and those that have none
// because a later one replaced them.
func reduceGoodRevisions(list []*recordEntry, auth *authState) (good goodRevisions, superseded []*recordEntry) {
	for _, e := range list {
		switch body := e.body.(*record.GoodRevision); {
		case auth.checkAuthorized(e) != nil:
		case body.Served:
			good.served = body.Revision
		default:
			good.passed = body.Revision
		}
	}
	return good, supersededEntries(list, auth, func(e *recordEntry) bool { return e.body.(*record.GoodRevision).Served })
}

func (p *recordParser) parseGoodRevision(e *recordEntry, g *record.GoodRevision) error {
	if err := perigee.CheckLabel(g.Function); err != nil {
		return err
	}
	if g.Revision.IsZero() || len(g.Chain) > maxPayloadListEntries {
		return fmt.Errorf("it names no revision, or its chain is too long (%d certificates)", len(g.Chain))
	}
	return p.verifySigner(e, &g.Chain)
}

// GoodRevision returns the revision of a function that nodes last recorded as having served requests well or, if served
// is false, as having passed its canary. It returns "" if there is no such record.
func (g *Gossip) GoodRevision(function string, served bool) perigee.RevisionID {
	l := g.currentState.Load().functions[function]
	if l == nil {
		return ""
	}
	id := l.history.good.passed
	if served {
		id = l.history.good.served
	}
	if id.IsZero() {
		return ""
	}
	return record.RevisionID(id)
}
