package certs

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
)

// declareWithDomains makes a function live that may add domains.
func (s *site) declareWithDomains(name string, limit int) {
	s.t.Helper()
	revision := s.Write(&record.Revision{Manifest: perigee.Manifest{Name: name, Wasm: "a.wasm", MaxDomains: limit}, Bundle: perigee.Digest{1}, Size: 5})
	s.Write(&record.Pointer{Function: name, Revision: revision}, s.Heads(name)...)
}

// claim adds a domain as the function itself would.
func (s *site) claim(function, host string) {
	s.t.Helper()
	claim := &record.Domain{Function: function, Host: host, Deployment: s.View().Desired.Functions[function].Head, Chain: s.Identity.Chain()}
	if err := s.issuer.submit(s.t.Context(), claim); err != nil {
		s.t.Fatal(err)
	}
}

func desiredWith(limit int, claims map[string][]*perigee.Domain) *perigee.Desired {
	functions := map[string]*perigee.Function{}
	for _, name := range []string{"shops", "blogs", "hidden"} {
		m := perigee.Manifest{Name: name, MaxDomains: limit, Private: name == "hidden"}
		functions[name] = &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: m}}
	}
	return perigee.NewDesired(perigee.Desired{Domain: "fn.example.com", Functions: functions, Domains: (*perigee.Domains)(nil).With(claims)})
}

func isActive(d *perigee.Domain) bool { return d.IsOwner() && d.State == perigee.DomainActive }

func TestChangedRecordMovesADomainOnceTheOtherFunctionClaimsIt(t *testing.T) {
	t.Parallel()
	const host = "www.customer.example"
	zone, c := new(customerZone), member.New(t, "fn.example")
	s := zone.startIssuer(t, c, c.First, nil)
	s.declareWithDomains("shops", 5)
	s.declareWithDomains("blogs", 5)
	zone.alias(host, "shops.fn.example.")
	s.claim("shops", host)
	s.awaitDomain("shops", host, "is active", isActive)

	zone.alias(host, "customers.brand.example.", "blogs.fn.example.")
	s.recheck(host)
	d := s.awaitDomain("shops", host, "names blogs", func(d *perigee.Domain) bool { return d.YieldsTo("blogs", false) })
	if !isActive(d) || !d.Deadline().IsZero() {
		t.Errorf("before blogs claims it: %+v", d)
	}

	s.claim("blogs", host)
	s.recheck(host)
	s.awaitDomain("blogs", host, "has moved", isActive)
	if d := s.View().Desired.Domains.Find("shops", host); d != nil {
		t.Errorf("the first claim remains: %+v", d)
	}
}

func TestOwnerGivesWayOnlyToAClaimThatTheRecordSelects(t *testing.T) {
	const host = "www.customer.example"
	for name, c := range map[string]struct {
		rival                        string
		check                        dnsCheck
		ownerOperator, rivalOperator bool
		want                         int
	}{
		"selected":             {rival: "blogs", check: dnsCheck{leadsHere: true, selected: "blogs"}, want: 1},
		"an address record":    {rival: "blogs", check: dnsCheck{leadsHere: true}},
		"a third is selected":  {rival: "blogs", check: dnsCheck{leadsHere: true, selected: "hidden"}},
		"a failed lookup":      {rival: "blogs", check: dnsCheck{hasFailed: true}},
		"it leads nowhere":     {rival: "blogs", check: dnsCheck{selected: "blogs"}},
		"it cannot be served":  {rival: "hidden", check: dnsCheck{leadsHere: true, selected: "hidden"}},
		"an operator's domain": {rival: "blogs", check: dnsCheck{leadsHere: true, selected: "blogs"}, ownerOperator: true},
		"an operator moves it": {rival: "blogs", check: dnsCheck{leadsHere: true, selected: "blogs"}, ownerOperator: true, rivalOperator: true, want: 1},
	} {
		d := desiredWith(5, map[string][]*perigee.Domain{host: {
			{Host: host, Function: "shops", ByOperator: c.ownerOperator, DomainProgress: perigee.DomainProgress{Verified: 1}},
			{Host: host, Function: c.rival, ByOperator: c.rivalOperator, Lost: true},
		}})
		if got := displacedClaims(d, host, c.check); len(got) != c.want {
			t.Errorf("%s: %d claims are displaced, want %d", name, len(got), c.want)
		}
	}
}

func TestFailedLookupsCostNoDomain(t *testing.T) {
	t.Parallel()
	const active, waiting = "active.example", "waiting.example"
	ca, zone, c := acmetest.NewCA(t), new(customerZone), member.New(t, "localhost")
	s := zone.startIssuer(t, c, c.First, ca)
	s.declare("shops", perigee.Policy{})
	zone.point(active, gatewayAddr)
	s.Write(&record.Domain{Function: "shops", Host: active})
	s.awaitDomain("shops", active, "has a certificate", hasCertificate)

	for _, name := range []string{active, waiting, "localhost"} {
		zone.answers.Store(name, errors.New("no answer"))
	}
	_, old, err := record.Sign(c.Operator, s.Identity.Cluster(), 1, record.HLCAt(time.Now().Add(-8*24*time.Hour)), nil, &record.Domain{Function: "shops", Host: waiting})
	if err == nil {
		_, err = s.Submit(t.Context(), old)
	}
	if err != nil {
		t.Fatal(err)
	}
	isUnchecked := func(d *perigee.Domain) bool { return d.Unchecked }
	if d := s.awaitDomain("shops", waiting, "outlasts its seven days", isUnchecked); d.IsOwner() {
		t.Errorf("admitted without a check: %+v", d)
	}

	s.recheck(active)
	first := s.awaitDomain("shops", active, "is unchecked", isUnchecked)
	if !isActive(first) || first.AwaySince != 0 {
		t.Errorf("after a failed lookup: %+v", first)
	}
	due := first.DomainProgress
	due.RenewAt = 1
	if err := s.issuer.domains.publishProgress(t.Context(), first, due); err != nil {
		t.Fatal(err)
	}
	s.awaitDomain("shops", active, "is renewed all the same", func(d *perigee.Domain) bool { return d.Issued > first.Issued })

	zone.point(waiting, gatewayAddr)
	s.recheck(waiting)
	s.awaitDomain("shops", waiting, "is admitted after the repair", isActive)
}

func TestSurplusDomainIsSuspendedUntilThereIsRoom(t *testing.T) {
	t.Parallel()
	const early, late = "early.example", "late.example"
	zone, c := new(customerZone), member.New(t, "fn.example")
	s := zone.startIssuer(t, c, c.First, nil)
	s.declareWithDomains("shops", 1)
	zone.point(early, gatewayAddr)
	s.claim("shops", early)
	s.awaitDomain("shops", early, "is active", isActive)

	zone.point(late, gatewayAddr)
	s.claim("shops", late)
	d := s.awaitDomain("shops", late, "is refused", func(d *perigee.Domain) bool { return d.Reason == limitReason })

	// An issuer that does not know the early domain admits the late one.
	admitted := progressAfterCheck(desiredWith(1, nil), d, dnsCheck{leadsHere: true}, time.Now())
	if err := s.issuer.domains.publishProgress(t.Context(), d, admitted); err != nil {
		t.Fatal(err)
	}
	d = s.awaitDomain("shops", late, "is suspended", func(d *perigee.Domain) bool { return d.Suspended != 0 })
	s.recheck(late)
	desired := s.View().Desired
	if desired.HasHost(late) || !desired.HasHost(early) || d.Reason != limitReason || desired.Domains.Counts()["shops"].Suspended != 1 {
		t.Errorf("%+v, with the counts %+v", d, desired.Domains.Counts())
	}

	s.declareWithDomains("shops", 2)
	s.recheck(late)
	s.awaitDomain("shops", late, "is served again", isActive)
}

func TestOnlyDomainsAdmittedBeyondTheLimitAreSurplus(t *testing.T) {
	for name, c := range map[string]struct {
		limit, admittedUnder int
		byFunction           bool
		want                 []string
	}{
		"a partition":       {2, 2, true, []string{"2.example", "3.example"}},
		"a raised limit":    {3, 2, true, []string{"3.example"}},
		"a lowered limit":   {2, 4, true, nil},
		"a removed limit":   {0, 2, true, nil},
		"no recorded limit": {2, 0, true, nil},
		"added by a user":   {2, 2, false, nil},
	} {
		claims := map[string][]*perigee.Domain{}
		for i := range 4 {
			host := fmt.Sprint(i, ".example")
			progress := perigee.DomainProgress{Verified: int64(i + 1), Limit: c.admittedUnder}
			claims[host] = []*perigee.Domain{{Host: host, Function: "shops", ByFunction: c.byFunction, DomainProgress: progress}}
		}

		var got []string
		for _, d := range surplusDomains(desiredWith(c.limit, claims)) {
			got = append(got, d.Host)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
