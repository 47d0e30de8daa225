package gossip

import (
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// The rules in this file collect orphaned records: secrets and purges of removed functions, and certificates of hosts
// that are no longer served. Older releases keep such records and would resend them forever, so the rules apply only
// while every known node advertises support in its status. The resulting state is the same either way. If a function is
// still live on another node, its secrets are replicated back along with it.

// orphanGCVersion is the value of Row.Collects with which a node advertises that it collects orphaned records.
const orphanGCVersion = 1

const (
	rulesFirst       = time.Minute         // delay after startup, to let every node's status arrive
	rulesEvery       = 10 * time.Second    // interval between checks of the peers' advertised support
	expiredCertGrace = 30 * 24 * time.Hour // how long an expired certificate is kept
)

// negotiateGCRules enables collection of orphaned records if all nodes support it, and disables it otherwise.
func (c *Core) negotiateGCRules(now time.Time) {
	if now.Before(c.nextRules) {
		return
	}
	c.nextRules = now.Add(rulesEvery)
	ends := true
	for _, s := range c.rows.rows {
		ends = ends && s.row.Collects >= orphanGCVersion
	}
	if ends == c.set.collectOrphans {
		return
	}
	c.number++ // store an empty batch so that the log learns how many bytes became garbage
	b := &batch{source: source{logged: true}}
	c.batches[c.number] = b
	c.out.Store = append(c.out.Store, Batch{Number: c.number})
	(&waiter{then: func(_ time.Time, err error) {
		if err == nil {
			c.set.collectOrphans = ends
			clear(c.obsolete)
			c.reduceAll(c.state.auth)
		}
	}}).join(b)
}

// removedAt returns the function's latest removal. ok is false unless all heads are removals.
func (l *lineage) removedAt() (at stamp, ok bool) {
	for _, e := range l.history.heads {
		if !e.body.(*record.Pointer).Revision.IsZero() {
			return stamp{}, false
		}
		if at.before(e) {
			at = stampOf(e)
		}
	}
	return at, len(l.history.heads) > 0
}

// beforeRemoval returns the entries that were written before the function was removed.
func (l *lineage) beforeRemoval(list []*entry) (gone []*entry) {
	if at, ok := l.removedAt(); ok {
		for _, e := range list {
			if e.before(at) {
				gone = append(gone, e)
			}
		}
	}
	return gone
}

// orphanedShared returns the purges of removed functions and the expired TLS records of hosts that no function serves.
func orphanedShared(part, s *recordSet, lineages map[string]*lineage, functions map[string]*perigee.Function, domain string) (gone []*entry) {
	for name, list := range part.purges {
		if l := lineages[name]; l != nil {
			gone = append(gone, l.beforeRemoval(list)...)
		}
	}
	if expired := expired(part.web, latestWebStamp(s.web)); len(expired) > 0 {
		hosts := hostsOf(functions, domain)
		for _, e := range expired {
			if name := e.body.(*record.Web).Name; !hosts[name] && name != perigee.AllHosts {
				gone = append(gone, e)
			}
		}
	}
	return gone
}

// latestWebStamp returns the position of the newest TLS record, which serves as a lower bound on the current time.
func latestWebStamp(web map[perigee.WebName][]*entry) (last stamp) {
	for _, list := range web {
		if e := list[len(list)-1]; last.before(e) {
			last = stampOf(e)
		}
	}
	return last
}

// expired returns the TLS records that expired more than expiredCertGrace before at.
func expired(web map[perigee.WebName][]*entry, at stamp) (list []*entry) {
	for _, entries := range web {
		for _, e := range entries {
			if end := e.body.(*record.Web).Expires; end > 0 && e.before(at) && at.hlc.Time().Sub(time.Unix(end, 0)) > expiredCertGrace {
				list = append(list, e)
			}
		}
	}
	return list
}

// hostsOf returns the hosts that functions serve, and the wildcards that cover them.
func hostsOf(functions map[string]*perigee.Function, domain string) map[string]bool {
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
func withoutEntries[K comparable](lists map[K][]*entry, gone []*entry) map[K][]*entry {
	if len(gone) == 0 {
		return lists
	}
	rest := make(map[K][]*entry, len(lists))
	for k, list := range lists {
		if list = without(list, gone); len(list) > 0 {
			rest[k] = list
		}
	}
	return rest
}
