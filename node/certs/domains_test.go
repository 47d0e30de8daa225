package certs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	rfc8555 "github.com/mholt/acmez/v3/acme"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
	"github.com/perigee-edge/perigee/internal/test/member"
)

// customerZone stands in for the name servers of customers.
type customerZone struct{ answers sync.Map }

func (z *customerZone) point(host, addr string) {
	z.answers.Store(host, freshdns.Answer{Addrs: []netip.Addr{netip.MustParseAddr(addr)}})
}

// alias leads a host to the gateway through a chain of CNAME records.
func (z *customerZone) alias(host string, targets ...string) {
	z.answers.Store(host, freshdns.Answer{Addrs: []netip.Addr{netip.MustParseAddr(gatewayAddr)}, Via: strings.Join(targets, " ")})
}

func (z *customerZone) lookUp(_ context.Context, host string) (freshdns.Answer, error) {
	answer, _ := z.answers.Load(host)
	if err, ok := answer.(error); ok {
		return freshdns.Answer{}, err
	}
	found, _ := answer.(freshdns.Answer)
	return found, nil
}

const gatewayAddr = "127.0.0.1"

// startIssuer runs a member as a gateway and an issuer. ca may be nil.
func (z *customerZone) startIssuer(t *testing.T, c *member.Cluster, m *member.Member, ca *acmetest.CA) *site {
	s := z.newIssuer(t, c, m, ca)
	s.Start(s.issuer.Run)
	return s
}

func (z *customerZone) newIssuer(t *testing.T, c *member.Cluster, m *member.Member, ca *acmetest.CA) *site {
	var client *acme.Client
	if ca != nil {
		var err error
		if client, err = acme.New(acme.Config{Directory: ca.Directory(), Logger: m.Log}); err != nil {
			t.Fatal(err)
		}
	}

	s := newSite(t, c, m, client)
	s.issuer.domains.lookUpHost = z.lookUp
	s.SetRow(func(r *perigee.Row) { r.HTTPS = gatewayAddr + ":443" })
	return s
}

func (s *site) awaitDomain(function, host, what string, ok func(*perigee.Domain) bool) (d *perigee.Domain) {
	s.t.Helper()
	member.Wait(s.t, time.Minute, host+" "+what, func() bool {
		d = s.View().Desired.Domains.Find(function, host)
		return d != nil && ok(d)
	})
	return d
}

// recheck checks a host at once, as a customer could a few seconds later.
func (s *site) recheck(host string) {
	domains := s.issuer.domains
	member.Wait(s.t, time.Minute, host+" is idle", func() (isIdle bool) {
		domains.update(func() { domains.tasks[host].requestedAt, isIdle = time.Time{}, !domains.tasks[host].isQueued })
		return isIdle
	})
	if err := s.issuer.CheckDomain(s.t.Context(), host); err != nil {
		s.t.Fatal(err)
	}
}

func hasCertificate(d *perigee.Domain) bool { return d.Certificate != nil }

func TestDomainIsOrderedOnlyWhileItsRecordsLeadHere(t *testing.T) {
	t.Parallel()
	const host, refused = "www.customer.example", "refused.example"
	ca, zone, c := acmetest.NewCA(t), new(customerZone), member.New(t, "localhost")
	ca.Ask = func(name, _, _ string) error {
		if name == refused {
			return errors.New("10.1.2.3: connection refused")
		}
		return nil
	}
	s := zone.startIssuer(t, c, c.First, ca)
	s.declare("shops", perigee.Policy{})
	zone.point(host, "198.51.100.7")
	zone.point(refused, gatewayAddr)
	s.Write(&record.Domain{Function: "shops", Host: host})
	s.Write(&record.Domain{Function: "shops", Host: refused})

	d := s.awaitDomain("shops", host, "is checked", func(d *perigee.Domain) bool { return d.Reason != "" })
	if !slices.Equal(d.Found, []string{"A 198.51.100.7"}) || s.View().Desired.HasHost(host) {
		t.Errorf("with a wrong record: %+v", d)
	}
	d = s.awaitDomain("shops", refused, "fails", func(d *perigee.Domain) bool { return d.State == perigee.DomainFailing })
	if !strings.Contains(d.Reason, hiddenAddress+": connection refused") || ca.Orders(host) != 0 {
		t.Errorf("reason %q, and %d orders for the waiting domain", d.Reason, ca.Orders(host))
	}

	zone.point(host, gatewayAddr)
	s.recheck(host)
	d = s.awaitDomain("shops", host, "has a certificate", hasCertificate)
	if s.webCerts.ForHost(host) == nil || d.State != perigee.DomainActive {
		t.Errorf("the certificate is not in use: %+v", d)
	}

	// The renewal becomes due after the domain has moved away.
	zone.point(host, "10.0.0.7")
	domains, due := s.issuer.domains, d.DomainProgress
	domains.update(func() { domains.tasks[host].checkedAt = time.Now().Add(-time.Hour) })
	due.RenewAt = 1
	if err := domains.publishProgress(t.Context(), d, due); err != nil {
		t.Fatal(err)
	}
	d = s.awaitDomain("shops", host, "has moved", func(d *perigee.Domain) bool { return d.State == perigee.DomainWaiting })
	s.recheck(host) // it waits for the end of the renewal
	if ca.Orders(host) != 1 || s.webCerts.ForHost(host) == nil || d.Deadline().IsZero() {
		t.Errorf("after the move: %d orders, %+v", ca.Orders(host), d)
	}

	zone.point(host, gatewayAddr)
	s.recheck(host)
	s.awaitDomain("shops", host, "is renewed", func(now *perigee.Domain) bool { return now.Issued > d.Issued })
	s.recheck(refused)
	if ca.Orders(host) != 2 || ca.Orders(refused) != 1 {
		t.Errorf("%d and %d orders, want 2 and 1", ca.Orders(host), ca.Orders(refused))
	}
}

func TestFailingResolverIsNotBlamedOnTheCustomer(t *testing.T) {
	t.Parallel()
	const host = "www.customer.example"
	zone, c := new(customerZone), member.New(t, "localhost")
	s := zone.startIssuer(t, c, c.First, nil)
	s.declare("shops", perigee.Policy{})
	unchecked := func() int { return s.View().Desired.Domains.Counts()["shops"].Unchecked }

	zone.answers.Store(host, errors.New("no answer"))
	s.Write(&record.Domain{Function: "shops", Host: host})
	s.awaitDomain("shops", host, "has silent servers", func(d *perigee.Domain) bool { return strings.Contains(d.Reason, "name servers") })
	if unchecked() != 0 {
		t.Error("the customer's name servers count as a fault of the cluster")
	}

	zone.answers.Store(s.View().Desired.Domain, errors.New("no answer"))
	s.recheck(host)
	s.awaitDomain("shops", host, "is unchecked", func(d *perigee.Domain) bool { return strings.HasPrefix(d.Reason, "This service") })
	if unchecked() != 1 {
		t.Errorf("%d domains count as unchecked, want 1", unchecked())
	}

	zone.point(host, gatewayAddr)
	s.recheck(host)
	s.awaitDomain("shops", host, "is verified", (*perigee.Domain).IsOwner)
	if unchecked() != 0 {
		t.Error("the fault is still reported after it has ended")
	}
}

func TestDomainKeyFollowsResidencyAndMembership(t *testing.T) {
	t.Parallel()
	const host = "www.customer.example"
	ca, zone, c := acmetest.NewCA(t), new(customerZone), member.New(t, "localhost")
	fra := zone.startIssuer(t, c, c.First, ca)
	fra.declare("shops", perigee.Policy{})
	zone.point(host, gatewayAddr)
	fra.Write(&record.Domain{Function: "shops", Host: host})
	first := fra.awaitDomain("shops", host, "has a certificate", hasCertificate)

	wdc := zone.startIssuer(t, c, c.Add("wdc", perigee.RoleIssuer), nil)
	member.Wait(t, time.Minute, "the new node has the key", func() bool { return wdc.webCerts.ForHost(host) != nil })
	if !wdc.webCerts.HasAll() || newSite(t, c, c.Add("lon"), nil).webCerts.hasAllDomainCerts(fra.View().Desired) {
		t.Error("a node is mistaken about having all keys")
	}
	if ca.Orders(host) != 1 {
		t.Errorf("%d orders after a node has joined", ca.Orders(host))
	}

	before := wdc.View().Desired
	fra.declare("shops", perigee.Policy{Residency: []string{"fra"}})
	d := wdc.awaitDomain("shops", host, "has a new key", func(d *perigee.Domain) bool { return d.Issued > first.Issued })
	wdc.webCerts.DropDomainKeys(before, wdc.View().Desired)
	if _, isCached := wdc.webCerts.domainKeys[host]; isCached || validEnvelope(d).SealedTo(wdc.ID()) {
		t.Error("a node outside the residency has a key")
	}
}

func TestCheckPicksTheClaimThatTheRecordNamesAndExpiresOldOnes(t *testing.T) {
	t.Parallel()
	const host, forgotten = "www.customer.example", "forgotten.example"
	zone, c := new(customerZone), member.New(t, "fn.example")
	s := zone.startIssuer(t, c, c.First, nil)
	s.declare("squatter", perigee.Policy{})
	s.declare("shops", perigee.Policy{})
	s.Write(&record.Domain{Function: "squatter", Host: host})
	s.Write(&record.Domain{Function: "shops", Host: host})

	_, old, err := record.Sign(c.Operator, s.Identity.Cluster(), 1, record.HLCAt(time.Now().Add(-8*24*time.Hour)), nil, &record.Domain{Function: "shops", Host: forgotten})
	if err == nil {
		_, err = s.Submit(t.Context(), old)
	}
	if err != nil {
		t.Fatal(err)
	}
	member.Wait(t, time.Minute, "the old claim expires", func() bool { return s.View().Desired.Domains.Find("shops", forgotten) == nil })

	s.awaitDomain("shops", host, "is checked", func(d *perigee.Domain) bool { return d.Reason != "" })
	zone.alias(host, "customers.brand.example.", "shops.fn.example.")
	s.recheck(host)
	s.awaitDomain("shops", host, "is active without a public CA", func(d *perigee.Domain) bool { return d.State == perigee.DomainActive })
	if !s.View().Desired.Domains.Find("squatter", host).Lost {
		t.Error("the earlier claim has not lost")
	}
}

func TestIssuerRepeatsTheChecksOfAClaim(t *testing.T) {
	m := perigee.Manifest{Name: "shops", MaxDomains: 1}
	d := perigee.NewDesired(perigee.Desired{
		Domain:    "fn.example.com",
		Functions: map[string]*perigee.Function{"shops": {Name: "shops", Live: &perigee.Revision{Manifest: m}}},
		Domains: (*perigee.Domains)(nil).With(map[string][]*perigee.Domain{
			"first.example": {{Function: "shops", DomainProgress: perigee.DomainProgress{Verified: 1}}},
		}),
	})

	for _, c := range []struct {
		claim perigee.Domain
		want  bool
	}{
		{perigee.Domain{Host: "second.example"}, true},
		{perigee.Domain{Host: "second.example", ByFunction: true}, false},
		{perigee.Domain{Host: "www.example.com"}, false},
		{perigee.Domain{Host: "www.example.com", ByOperator: true}, true},
		{perigee.Domain{Host: "shops.fn.example.com", ByOperator: true}, false},
		{perigee.Domain{Host: "db.internal", ByOperator: true}, false},
	} {
		c.claim.Function = "shops"
		if p := progressAfterCheck(d, &c.claim, dnsCheck{leadsHere: true}, time.Now()); (p.Verified != 0) != c.want {
			t.Errorf("%+v: %+v", c.claim, p)
		}
	}
}

func TestFunctionCannotTakeAHostWhoseRecordNamesAnother(t *testing.T) {
	functions := map[string]*perigee.Function{}
	for _, name := range []string{"shops", "squatter"} {
		functions[name] = &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: perigee.Manifest{Name: name}}}
	}
	d := perigee.NewDesired(perigee.Desired{Domain: "fn.example.com", Functions: functions})

	for _, c := range []struct {
		claim perigee.Domain
		alias string
		want  perigee.DomainState
	}{
		{perigee.Domain{Function: "squatter"}, "shops.fn.example.com", perigee.DomainWaiting},
		{perigee.Domain{Function: "squatter"}, "customers.brand.example shops.fn.example.com", perigee.DomainWaiting},
		{perigee.Domain{Function: "squatter"}, "customers.fn.example.com shops.fn.example.com", perigee.DomainWaiting},
		{perigee.Domain{Function: "squatter", ByOperator: true}, "shops.fn.example.com", perigee.DomainOrdering},
		{perigee.Domain{Function: "squatter"}, "shops.cdn.example", perigee.DomainOrdering},
		{perigee.Domain{Function: "shops"}, "shops.fn.example.com", perigee.DomainOrdering},
		{perigee.Domain{Function: "shops"}, "customers.fn.example.com", perigee.DomainOrdering},
	} {
		c.claim.Host = "www.customer.example"
		if p := progressAfterCheck(d, &c.claim, dnsCheck{leadsHere: true, selected: selectedFunction(d, strings.Fields(c.alias))}, time.Now()); p.State != c.want {
			t.Errorf("%+v with the alias %s: %+v", c.claim, c.alias, p)
		}
	}
}

func TestProbeFindsTheClusterBehindACDNAndObeysTheGuard(t *testing.T) {
	const host = "www.customer.example"
	s, zone := alone(t), new(customerZone)
	var forwards atomic.Bool
	cdn := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := path.Base(r.URL.Path) // a server that echoes proves nothing
		if challenges := s.issuer.localChallenges(r.Host); forwards.Load() && len(challenges) > 0 {
			body = challenges[0].KeyProof
		}
		_, _ = io.WriteString(w, body)
	}))
	defer cdn.Close()

	var dialed []string
	domains := s.issuer.domains
	domains.lookUpHost = zone.lookUp
	domains.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		dialed = append(dialed, address)
		return new(net.Dialer).DialContext(ctx, network, cdn.Listener.Addr().String())
	}
	zone.point(host, "198.51.100.7")

	forwards.Store(true)
	if check := domains.checkDNS(t.Context(), host); check.leadsHere || len(dialed) > 0 {
		t.Errorf("although the guard refuses, it dialed %v", dialed)
	}

	domains.allowDial = func(netip.AddrPort) error { return nil }
	if check := domains.checkDNS(t.Context(), host); !check.leadsHere || !check.isProxied {
		t.Errorf("behind a CDN: %+v", check)
	}

	forwards.Store(false)
	if check := domains.checkDNS(t.Context(), host); !reflect.DeepEqual(check, dnsCheck{isProxied: true, found: []string{"A 198.51.100.7"}}) {
		t.Errorf("at another server: %+v", check)
	}
}

func TestCheckRevealsNoPrivateAddressesOrInternalNames(t *testing.T) {
	zone, domains := new(customerZone), alone(t).issuer.domains
	domains.lookUpHost = zone.lookUp

	zone.point("db.corp.example", "10.0.0.7")
	if internal, missing := domains.checkDNS(t.Context(), "db.corp.example"), domains.checkDNS(t.Context(), "no.corp.example"); !reflect.DeepEqual(internal, missing) {
		t.Errorf("an internal name gives %+v, and a missing one %+v", internal, missing)
	}

	zone.answers.Store("mixed.example", freshdns.Answer{Addrs: []netip.Addr{netip.MustParseAddr("10.0.0.7"), netip.MustParseAddr("198.51.100.7")}})
	if check := domains.checkDNS(t.Context(), "mixed.example"); !slices.Equal(check.found, []string{"A " + hiddenAddress, "A 198.51.100.7"}) {
		t.Errorf("found %q", check.found)
	}
}

// withLetsEncrypt returns a member whose issuer follows that CA's limits. The issuer does not run, so it sends nothing.
func withLetsEncrypt(t *testing.T) *site {
	client, err := acme.New(acme.Config{Directory: letsEncryptDirectory})
	if err != nil {
		t.Fatal(err)
	}
	c := member.New(t, "fn.shop.example")
	s := newSite(t, c, c.First, client)
	s.Start()
	return s
}

func TestDomainsLeaveOrdersForRoutes(t *testing.T) {
	t.Parallel()
	s := withLetsEncrypt(t)
	for i := range 10 {
		s.issuer.countAccountOrder(time.Now().Add(time.Duration(i)))
	}

	retry := perigee.DomainProgress{Failures: 1}
	for _, c := range []struct {
		what   string
		hosts  string // a format
		domain perigee.Domain
		want   int // orders in total
	}{
		{"names below one wildcard record", "n%d.stranger.example", perigee.Domain{Function: "f0"}, 24},
		{"retries", "retry%d.example", perigee.Domain{Function: "f1", DomainProgress: retry}, 160},
		{"new domains", "new%d.example", perigee.Domain{Function: "f2"}, 240},
	} {
		for i := range maxAccountOrders {
			c.domain.Host = fmt.Sprintf(c.hosts, i)
			s.issuer.domains.takeOrderSlot(t.Context(), &c.domain)
		}
		if got := len(s.issuer.domains.orders); got != c.want {
			t.Errorf("%d orders after %s, want %d", got, c.what, c.want)
		}
	}
	if err := s.issuer.checkLimitsLocked(&certOrder{}, false, time.Now()); err != nil {
		t.Errorf("a route waits: %v", err)
	}
}

func TestTenantsLeaveWeeklyCertificatesForRoutes(t *testing.T) {
	t.Parallel()
	s := withLetsEncrypt(t)
	s.declare("live", perigee.Policy{})
	domains := s.issuer.domains
	for i := range 35 {
		if _, err := s.issuer.countOrderWithinLimits(t.Context(), fmt.Sprint("site", i, ".shop.example"), &certOrder{operatorWaits: true}, false); err != nil {
			t.Fatal(err)
		}
	}
	member.Wait(t, time.Minute, "the histories are shared", func() bool { return len(s.View().Desired.Web) >= 35 })

	var ordered sync.Map
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			if host := fmt.Sprint("tenant", i, ".shop.example"); domains.takeOrderSlot(t.Context(), &perigee.Domain{Host: host}) {
				ordered.Store(host, true)
			}
		})
	}
	wg.Wait()
	if len(domains.orders) != 5 {
		t.Errorf("%d tenants were ordered, want 5", len(domains.orders))
	}

	if _, err := s.issuer.countOrderWithinLimits(t.Context(), "preview.shop.example", &certOrder{}, false); err == nil {
		t.Error("a preview ignores the tenants' certificates")
	}
	for host := range ordered.Range {
		domains.shareFirstOrder(t.Context(), host.(string), time.Time{})
	}
	if !domains.takeOrderSlot(t.Context(), &perigee.Domain{Host: "next.shop.example"}) {
		t.Error("failed orders still count")
	}
}

func TestRenewalsAreNeitherCountedNorDelayed(t *testing.T) {
	t.Parallel()
	const host, route = "www.customer.example", "shops.fn.shop.example"
	ca, zone, c := acmetest.NewCA(t), new(customerZone), member.New(t, "fn.shop.example")
	s := zone.newIssuer(t, c, c.First, ca)
	s.issuer.limitedDirectory = ca.Directory()
	s.Start(s.issuer.Run)

	s.declare("shops", perigee.Policy{})
	zone.point(host, gatewayAddr)
	s.Write(&record.Domain{Function: "shops", Host: host})
	first := s.awaitDomain("shops", host, "has a certificate", hasCertificate)
	member.Wait(t, time.Minute, "the route has a certificate", func() bool { return !s.issuer.knownExpiry(route).IsZero() })

	domains := s.issuer.domains
	domains.update(func() { domains.orders = slices.Repeat(domains.orders, maxAccountOrders) })
	for i := range maxAccountOrders - 1 {
		s.issuer.countAccountOrder(time.Now().Add(time.Duration(i)))
	}

	due := first.DomainProgress
	due.RenewAt = 1
	if err := errors.Join(domains.publishProgress(t.Context(), first, due), s.issuer.renewNow(route)); err != nil {
		t.Fatal(err)
	}
	renewed := s.awaitDomain("shops", host, "is renewed", func(d *perigee.Domain) bool { return d.Renewed })
	member.Wait(t, time.Minute, "the route is renewed", func() bool { return ca.Orders(route) == 2 })

	// The restore of a cluster leaves nothing of a certificate but its expiry.
	restored := perigee.DomainProgress{State: perigee.DomainOrdering, Verified: renewed.Verified, Issued: renewed.Issued, Expires: renewed.Expires}
	if err := domains.publishState(t.Context(), renewed, restored, nil, nil); err != nil {
		t.Fatal(err)
	}
	s.awaitDomain("shops", host, "has a certificate again", func(d *perigee.Domain) bool { return d.Issued > renewed.Issued })

	var counted int
	domains.update(func() { counted = len(domains.orders) })
	s.issuer.mu.Lock()
	defer s.issuer.mu.Unlock()
	if counted != maxAccountOrders || len(s.issuer.accountOrders) > maxAccountOrders {
		t.Errorf("%d orders of domains and %d of routes are counted", counted, len(s.issuer.accountOrders))
	}

	restarted := &domainIssuer{Issuer: s.issuer}
	restarted.recallOrdersLocked(s.View())
	if len(restarted.orders) != 0 {
		t.Error("a restart counts the renewal")
	}
}

func TestFunctionLeavesOrdersForOtherFunctions(t *testing.T) {
	const share = 100
	now := time.Now()
	orders := slices.Repeat([]domainOrder{{at: now, function: "busy"}}, 90)
	for function, waits := range map[string]bool{"busy": true, "other": false} {
		until := earliestOrder(orders, domainOrder{function: function, registered: "new.example"}, share)
		if until.After(now) != waits {
			t.Errorf("%s may order at %v", function, until)
		}
	}
}

func TestCustomerSeesTheCAsReasonWithoutPrivateDetails(t *testing.T) {
	for want, err := range map[string]error{
		"CAA records forbid the certificate authority to issue: no": rfc8555.Problem{Type: rfc8555.ProblemTypeCAA, Detail: "no"},
		"refused: a private address and 198.51.100.7 at 10:30:00":   rfc8555.Problem{Detail: "fd00::1 and 198.51.100.7 at 10:30:00"},
		"failed, and will be repeated.":                             errors.New("proxy 10.0.0.1 refused"),
	} {
		if got := reasonForCustomer(err); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
