package edgeproxy

import (
	"testing"
	"testing/synctest"

	"github.com/perigee-edge/perigee"
)

func TestRemovedDomainTakesItsCachedPagesWithIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const host = "www.customer.example"
		p, guest, w := cachedProxy(t, perigee.Cache{}, "Cache-Control", "max-age=3600")
		setClaims := func(claims ...*perigee.Domain) {
			v := w.view.Load()
			d := *v.Desired
			d.Domains = d.Domains.With(map[string][]*perigee.Domain{host: claims})
			w.view.Store(&perigee.View{Desired: perigee.NewDesired(d), Observed: v.Observed})
		}
		claimedAt := func(at uint64) *perigee.Domain {
			return &perigee.Domain{Host: host, Function: "hello", Claimed: at, DomainProgress: perigee.DomainProgress{Verified: 1}}
		}
		visit := func() { fetched(p, "GET", "/", "Host", host) }

		setClaims(claimedAt(1))
		visit()
		setClaims(claimedAt(1)) // as after a renewal
		visit()
		equal(t, "runs for the first customer", guest.runs(), 1)

		setClaims(claimedAt(2)) // this gateway never sees the removal
		visit()
		equal(t, "runs with the next customer", guest.runs(), 2)

		setClaims()
		p.ObeyPurges()
		equal(t, "functions with cached pages", len(p.responseCache.store.Functions()), 0)
	})
}
