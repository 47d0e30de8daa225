package gossip

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// mayExceedQuota reports whether an entry may be stored even though the state is full. This applies to records that
// free space (removals, and replacements such as a renewed certificate) and to records that must never be blocked
// (revocations, node joins and backup settings).
func (s *recordSet) mayExceedQuota(e *recordEntry) bool {
	switch body := e.body.(type) {
	case *record.Revoke, *record.Backup:
		return true
	case *record.Token:
		return body.Kind == record.TokenNode
	case *record.Redeem:
		return body.Node != ""
	case *record.Pointer:
		return body.Revision.IsZero()
	case *record.Region:
		return slices.ContainsFunc(s.regions, func(old *recordEntry) bool { return old.body.(*record.Region).Info.Code == body.Info.Code })
	case *record.SharedTLSData:
		return len(s.tlsRecords[perigee.WebName{Item: body.Item, Name: body.Name}]) > 0
	case *record.Secret:
		return slices.ContainsFunc(s.secrets[body.Function], func(old *recordEntry) bool { return old.body.(*record.Secret).Name == body.Name })
	case *record.Purge:
		return slices.ContainsFunc(s.cachePurges[body.Function], func(old *recordEntry) bool { return old.body.(*record.Purge).PurgeMatch == body.PurgeMatch })
	case *record.Domain:
		return body.Removed && len(s.domains[body.Host]) > 0
	case *record.DomainState:
		return len(s.domains[body.Host]) > 1
	case *record.GoodRevision:
		return len(s.goodRevisions[body.Function]) > 0
	case *record.Primary:
		return len(s.storagePrimaryClaims[body.Function]) > 0
	}
	return false
}

// stateFullError returns an error that lists what is using the space and how to free some.
func (c *Core) stateFullError() *RefusedError {
	shares := c.spaceByCategory()
	var parts []string
	for _, s := range shares {
		if percent := 100 * s.bytes / max(c.records.bytes, 1); percent > 0 {
			parts = append(parts, fmt.Sprintf("%s take %d %%", s.category, percent))
		}
	}
	return newRefusedError(RuleStorage, "this cluster's state is full (the limit is %s): %s: %s", perigee.Bytes(c.maxStateBytes), strings.Join(parts, ", "), shares[0].remedy)
}

// spaceUsage is the space used by one category of records.
type spaceUsage struct {
	category string
	bytes    int64
	remedy   string
}

// spaceByCategory returns the space used by each category of records, largest first.
func (c *Core) spaceByCategory() []spaceUsage {
	live := spaceUsage{category: "functions", remedy: "remove functions that are not used (perigee rm), which frees their records immediately"}
	removed := spaceUsage{category: "removed functions", remedy: "every removed function name still takes up one record, so reuse the names of removed functions; remove functions that are not used (perigee rm)"}
	logins := spaceUsage{category: "tokens and logins", remedy: "logins are stored permanently, so log in once per user and CI system and reuse the key; remove functions that are not used (perigee rm)"}
	others := spaceUsage{category: "certificates, regions and cache purges", remedy: "remove functions that are not used (perigee rm)"}
	domains := spaceUsage{category: "domains", remedy: "remove domains that are not used (perigee domain rm)"}
	logins.bytes = c.records.archivedLogins.uncompressedSize()
	for _, e := range c.records.byID {
		to := &others
		if name := e.functionName(); name != "" {
			to = &removed
			if c.state.desired.Functions[name] != nil {
				to = &live
			}
		} else if e.isAuthRecord() {
			to = &logins
		} else if _, host := e.domainOf(); host != "" {
			to = &domains
		}
		to.bytes += int64(len(e.raw))
	}
	all := []spaceUsage{live, removed, logins, domains, others}
	slices.SortStableFunc(all, func(a, b spaceUsage) int { return cmp.Compare(b.bytes, a.bytes) })
	return all
}
