package perigee_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
)

func verifiedDomain(function, host string) []*perigee.Domain {
	return []*perigee.Domain{{Host: host, Function: function, DomainProgress: perigee.DomainProgress{State: perigee.DomainActive, Verified: 1}}}
}

func TestChangedDomainsLeaveTheOriginalAlone(t *testing.T) {
	many := map[string][]*perigee.Domain{}
	for i := range 1000 {
		host := fmt.Sprint("shop", i, ".example")
		many[host] = verifiedDomain("shops", host)
	}
	before := (*perigee.Domains)(nil).With(many)
	after := before.With(map[string][]*perigee.Domain{"shop7.example": nil, "new.example": verifiedDomain("blogs", "new.example")})

	if got := slices.Sorted(slices.Values(after.ChangedSince(before))); !slices.Equal(got, []string{"new.example", "shop7.example"}) {
		t.Errorf("changed hosts: %v", got)
	}
	if before.Owner("shop7.example") == nil || before.Owner("new.example") != nil || before.Counts()["shops"].Total != 1000 {
		t.Error("the original has changed")
	}
	if after.Owner("shop7.example") != nil || after.Counts()["shops"].Verified != 999 || after.Counts()["blogs"].Total != 1 {
		t.Errorf("counts of the copy: %v", after.Counts())
	}
}

func TestDomainServesLikeFirstRouteButYieldsToRoutes(t *testing.T) {
	function := func(m perigee.Manifest) *perigee.Function {
		return &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: m}}
	}
	wildcard := perigee.WebName{Item: perigee.WebCertificate, Name: "*.customer.example"}
	d := perigee.NewDesired(perigee.Desired{
		Domain: "fn.example",
		Functions: map[string]*perigee.Function{
			"shops":  function(perigee.Manifest{Name: "shops", Routes: []perigee.Route{{Host: "old.example", Redirect: "/"}, {Path: "/app"}}}),
			"site":   function(perigee.Manifest{Name: "site", Routes: []perigee.Route{{Host: "routed.example"}, {Host: "*.wild.example"}}}),
			"hidden": function(perigee.Manifest{Name: "hidden", Private: true}),
		},
		Web: map[perigee.WebName]*perigee.WebEntry{wildcard: {WebName: wildcard}},
		Domains: (*perigee.Domains)(nil).With(map[string][]*perigee.Domain{
			"a.customer.example": verifiedDomain("shops", "a.customer.example"),
			"routed.example":     verifiedDomain("shops", "routed.example"),
			"a.wild.example":     verifiedDomain("shops", "a.wild.example"),
			"private.example":    verifiedDomain("hidden", "private.example"),
			"waiting.example":    {{Host: "waiting.example", Function: "shops"}},
		}),
	})

	for _, c := range []struct{ host, path, want string }{
		{"a.customer.example", "/app/cart", "shops"},
		{"a.customer.example", "/", ""},
		{"routed.example", "/app", "site"},
		{"a.wild.example", "/app", "site"},
		{"private.example", "/", ""},
		{"waiting.example", "/app", ""},
	} {
		got := ""
		if fn := d.Lookup(c.host, c.path); fn != nil {
			got = fn.Name
		}
		if got != c.want {
			t.Errorf("%s%s is served by %q, want %q", c.host, c.path, got, c.want)
		}
	}
	if d.HasHost("waiting.example") || d.CertificateFor("a.customer.example") != nil {
		t.Error("a waiting domain has a host, or a domain uses a wildcard certificate")
	}
}
