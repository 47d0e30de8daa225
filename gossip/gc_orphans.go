package gossip

import (
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// The rules in this file collect orphaned records: secrets and purges of removed functions, and certificates of hosts
// that are no longer served. The resulting state is the same with or without them. If a function is still live on
// another node, its secrets are replicated back along with it.

// orphanGCVersion is the value of Row.Collects. Nodes of 0.10 collect orphaned records only while all peers advertise it.
const orphanGCVersion = 1

// expiredCertGrace is how long an expired certificate is kept.
const expiredCertGrace = 30 * 24 * time.Hour

// removedAt returns when the function was last removed. ok is false if it is deployed, even by a deploy concurrent with
// the removal.
func (l *functionState) removedAt() (at recordOrder, ok bool) {
	for _, e := range l.history.latestDeploys {
		if !e.body.(*record.Pointer).Revision.IsZero() {
			return recordOrder{}, false
		}
		if at.before(e) {
			at = recordOrderOf(e)
		}
	}
	return at, len(l.history.latestDeploys) > 0
}

// recordsBeforeRemoval returns the entries that were written before the function was removed.
func (l *functionState) recordsBeforeRemoval(list []*recordEntry) (gone []*recordEntry) {
	if at, ok := l.removedAt(); ok {
		for _, e := range list {
			if e.before(at) {
				gone = append(gone, e)
			}
		}
	}
	return gone
}

// orphanedSharedRecords returns the purges of removed functions and the expired TLS records of hosts that no function
// serves.
func orphanedSharedRecords(part, s *recordSet, lineages map[string]*functionState, functions map[string]*perigee.Function, domain string) (gone []*recordEntry) {
	for name, list := range part.cachePurges {
		if l := lineages[name]; l != nil {
			gone = append(gone, l.recordsBeforeRemoval(list)...)
		}
	}
	if expired := expiredTLSRecords(part.tlsRecords, latestTLSRecordOrder(s.tlsRecords)); len(expired) > 0 {
		hosts := servedHosts(functions, domain)
		for _, e := range expired {
			if name := e.body.(*record.SharedTLSData).Name; !hosts[name] && name != perigee.AllHosts {
				gone = append(gone, e)
			}
		}
	}
	return gone
}

// latestTLSRecordOrder returns the timestamp and ID of the newest TLS record, which serves as a lower bound on the
// current time.
func latestTLSRecordOrder(web map[perigee.WebName][]*recordEntry) (last recordOrder) {
	for _, list := range web {
		if e := list[len(list)-1]; last.before(e) {
			last = recordOrderOf(e)
		}
	}
	return last
}

// expiredTLSRecords returns the TLS records that expired more than expiredCertGrace before at.
func expiredTLSRecords(web map[perigee.WebName][]*recordEntry, at recordOrder) (list []*recordEntry) {
	for _, entries := range web {
		for _, e := range entries {
			if end := e.body.(*record.SharedTLSData).Expires; end > 0 && e.before(at) && at.hlc.Time().Sub(time.Unix(end, 0)) > expiredCertGrace {
				list = append(list, e)
			}
		}
	}
	return list
}

// servedHosts returns the hosts that functions serve, and the wildcards that cover them.
func servedHosts(functions map[string]*perigee.Function, domain string) map[string]bool {
	hosts := map[string]bool{}
	for _, fn := range functions {
		for _, r := range fn.Live.Manifest.FullRoutes(domain) {
			hosts[r.Host] = true
			if _, rest, ok := strings.Cut(r.Host, "."); ok {
				hosts["*."+rest] = true
			}
		}
	}
	return hosts
}

// withoutEntries returns lists with the given entries removed. It does not modify its arguments.
func withoutEntries[K comparable](lists map[K][]*recordEntry, gone []*recordEntry) map[K][]*recordEntry {
	if len(gone) == 0 {
		return lists
	}
	rest := make(map[K][]*recordEntry, len(lists))
	for k, list := range lists {
		if list = excludeEntries(list, gone); len(list) > 0 {
			rest[k] = list
		}
	}
	return rest
}
