package deploy

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestRouteMayNotTakeAnotherFunctionsDomain(t *testing.T) {
	d := perigee.NewDesired(perigee.Desired{
		Domain:    "fn.example",
		Functions: map[string]*perigee.Function{"shops": routedAt("shops", "shops.example")},
		Domains: (*perigee.Domains)(nil).With(map[string][]*perigee.Domain{
			"www.customer.example": {{Host: "www.customer.example", Function: "shops", DomainProgress: perigee.DomainProgress{Verified: 1}}},
			"waiting.example":      {{Host: "waiting.example", Function: "shops"}},
		}),
	})

	for _, c := range []struct {
		function, host string
		allowed        bool
	}{
		{"blog", "www.customer.example", false},
		{"blog", "*.customer.example", false},
		{"blog", "customer.example", true},
		{"blog", "waiting.example", true},
		{"shops", "www.customer.example", true},
	} {
		if got := domainViolation(&routedAt(c.function, c.host).Live.Manifest, d); (got == "") != c.allowed {
			t.Errorf("%s at %s: %q", c.function, c.host, got)
		}
	}
}
