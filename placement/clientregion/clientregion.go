// Package clientregion carries the region of a client through calls, so that placement.callers applies to the client and
// not to the calling node. The region travels in the context of a guest's calls, which neither guests nor clients can set.
package clientregion

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

// Unknown is the region of clients that cannot be located. It is in no region catalog.
const Unknown perigee.Region = "unknown"

// Ambiguous stands for several clients with different rules. A gateway refuses a call on its behalf.
const Ambiguous perigee.Region = "*"

type contextKey struct{}

// With returns a context for the calls that a guest makes for one client.
func With(ctx context.Context, region perigee.Region) context.Context {
	return context.WithValue(ctx, contextKey{}, region)
}

// Of returns the region that With has set, or "".
func Of(ctx context.Context) perigee.Region {
	region, _ := ctx.Value(contextKey{}).(perigee.Region)
	return region
}

// WithClients returns a context for the calls of an instance that serves many clients.
func WithClients(ctx context.Context, c *Clients) context.Context {
	return context.WithValue(ctx, contextKey{}, c)
}

// ForCall returns the region on whose behalf a guest calls a function, or "" if it has no client. If the call may be for
// any of several clients, it returns a region to which the rules of all of them apply, or else Ambiguous.
func ForCall(ctx context.Context, d *perigee.Desired, callee string) perigee.Region {
	c, shared := ctx.Value(contextKey{}).(*Clients)
	fn := d.Functions[callee]
	if !shared || fn == nil {
		return Of(ctx)
	}
	all, present := c.regions()
	if len(all) == 0 {
		return ""
	}
	rules := append(manifest.CallerRules(d, fn), fn.Policy().Callers...)
	return cmp.Or(
		firstCovering(all, all, rules, d.Regions), // also right for background work on behalf of earlier clients
		firstCovering(append(slices.Clip(present), Unknown), present, rules, d.Regions),
		Ambiguous)
}

// firstCovering returns the first candidate that is subject to every rule of the clients, or "".
func firstCovering(candidates, clients []perigee.Region, rules []perigee.CallerRule, catalog *perigee.Regions) perigee.Region {
	candidates = slices.DeleteFunc(slices.Clone(candidates), func(r perigee.Region) bool { return r == Ambiguous })
	for _, rule := range rules {
		runsNowhere := perigee.Policy{Callers: []perigee.CallerRule{{From: rule.From}}}
		isExempt := func(r perigee.Region) bool {
			_, ok := placement.AllowedFrom(&runsNowhere, r, perigee.NodeClaims{}, catalog)
			return ok
		}
		if slices.ContainsFunc(clients, func(r perigee.Region) bool { return r == Ambiguous || !isExempt(r) }) {
			candidates = slices.DeleteFunc(candidates, isExempt)
		}
	}
	return cmp.Or(candidates...)
}

// Clients records whom a single instance or a Durable Object serves. Such an instance interleaves its events, so the node
// cannot tell for which of them it makes a call. The zero value is ready to use, and is safe for concurrent use.
type Clients struct {
	mu   sync.Mutex   // guards seen
	seen []openEvents // the region of the latest event is first
}

type openEvents struct {
	region perigee.Region
	count  int
}

// Enter records the start of a request, a call or a socket. It ignores an empty region.
func (c *Clients) Enter(region perigee.Region) { c.add(region, 1) }

// Leave records the end of an event that Enter has recorded.
func (c *Clients) Leave(region perigee.Region) { c.add(region, -1) }

func (c *Clients) add(region perigee.Region, count int) {
	if region == "" {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.IndexFunc(c.seen, func(e openEvents) bool { return e.region == region }); i >= 0 {
		count += c.seen[i].count
		c.seen = slices.Delete(c.seen, i, i+1)
	}
	c.seen = slices.Insert(c.seen, 0, openEvents{region, count})
}

// regions returns the regions of all clients so far, and of those with an open event. Between events, the last client
// counts as present.
func (c *Clients) regions() (all, present []perigee.Region) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.seen {
		all = append(all, e.region)
		if e.count > 0 {
			present = append(present, e.region)
		}
	}
	if present == nil && all != nil {
		present = all[:1]
	}
	return all, present
}
