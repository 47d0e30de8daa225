package certs

import (
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
)

func TestGatewayChecksCertificatesThatItWouldPresent(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	ca := acmetest.NewCA(t)
	ca.Edit = func(leaf *x509.Certificate) { leaf.NotAfter = leaf.NotBefore.Add(90 * day) }
	s, _ := certified(t, ca)
	s.declare("a", perigee.Policy{})
	e, leaf := s.shared("a.shop.example", 0, "fra-1")

	wildcard := *e
	wildcard.Name = "*.fn.example"
	account := s.View().Desired.Web[s.issuer.accountEntryName()]
	ordered, unordered := routedAt("a", e.Name), routedAt("b", "b.example")
	now, due := time.Now(), acme.LastThird(leaf)

	for name, c := range map[string]struct {
		fn    *perigee.Function
		entry *perigee.WebEntry
		at    time.Time
		want  FaultKind
		cause string
	}{
		"valid":             {ordered, e, now, NoFault, ""},
		"due":               {ordered, e, due.Add(23 * time.Hour), NoFault, ""},
		"overdue":           {ordered, e, due.Add(day), RenewalOverdue, ""},
		"expired":           {ordered, e, now.Add(90 * day), Untrusted, "expired"},
		"not yet valid":     {ordered, e, now.Add(-day), Untrusted, "not valid yet"},
		"no public CA":      {unordered, e, now, NoFault, ""},
		"never ordered":     {unordered, account, now, Untrusted, "no order"},
		"private name":      {routedAt("b", "b.internal"), account, now, NoFault, ""},
		"outside residency": {routedAt("b", "b.example", "wdc"), account, now, NoFault, ""},
		"no issuer":         {routedAt("b", "b.example", "fra"), account, now, Untrusted, "within the residency"},
		"no dns-01":         {routedAt("b", "*.b.example"), account, now, Untrusted, "acme_dns"},
		"key withheld":      {routedAt("b", ""), &wildcard, now, PassedThrough, "another function's residency"},
	} {
		v := issuerView(map[perigee.NodeID]perigee.NodeState{"i-wdc-1": perigee.NodeAlive}, c.fn, routedAt("us", "", "wdc"))
		v.Observed.Nodes["i-wdc-1"].HTTPS = ":443"
		v.Desired.Web = map[perigee.WebName]*perigee.WebEntry{c.entry.WebName: c.entry}
		issuer, certs := NewIssuer(s.config, nil), NewCerts(s.config)
		certs.view = func() *perigee.View { return v }

		if got := issuer.Check(certs, c.at); c.at.Equal(now) && len(got) > 0 {
			t.Errorf("%s: reported before an order could finish: %+v", name, got)
		}
		got := append(issuer.Check(certs, c.at.Add(certArrivalTime)), Fault{})[0]
		if got.Kind != c.want || !strings.Contains(got.Cause, c.cause) {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
