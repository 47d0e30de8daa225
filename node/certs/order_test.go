package certs

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
)

func certificateOf(host string) perigee.WebName {
	return perigee.WebName{Item: perigee.WebCertificate, Name: host}
}

// shared waits for a certificate that is newer than a version and is shared with exactly the given nodes.
func (s *site) shared(host string, after uint64, holders ...perigee.NodeID) (*perigee.WebEntry, *x509.Certificate) {
	s.t.Helper()
	var e *perigee.WebEntry
	var leaf *x509.Certificate
	member.Wait(s.t, time.Minute, host+" has a certificate", func() bool {
		e = s.View().Desired.Web[certificateOf(host)]
		open := (*s.webCerts.decrypted.Load())[certificateOf(host)]
		if e == nil || e.Version <= after || open == nil || open.entry.Version != e.Version || open.cert == nil {
			return false
		}
		leaf = open.cert.Leaf
		return true
	})
	env, err := identity.ParseEnvelope(e.Sealed)
	if err != nil {
		s.t.Fatal(err)
	}
	var got []perigee.NodeID
	for _, w := range env.Keys {
		got = append(got, w.Node)
	}
	if slices.Sort(got); !slices.Equal(got, holders) {
		s.t.Errorf("the key of %s is sealed to %v, want %v", host, got, holders)
	}
	return e, leaf
}

// hostOf returns a function name for whose host the given issuer is responsible while all issuers are up.
func (s *site) hostOf(id perigee.NodeID) string {
	for i := 0; ; i++ {
		if name := fmt.Sprintf("h%d", i); s.issuer.responsibleIssuer(s.View(), name+".shop.example") == id {
			return name
		}
	}
}

// The other issuer serves the CA's challenge during the order, starts no order of its own, and serves the resulting
// certificate. The key goes only to nodes that may terminate TLS for the host.
func TestOneNodeOrdersCertificateAndOtherNodesServeIt(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	asks, answered := make(chan string, maxOrdersPerDay), make(chan struct{})
	ca.Ask = func(name, _, token string) error {
		if name == "open.shop.example" {
			asks <- token
			<-answered
		}
		return nil
	}
	s, rest := certified(t, ca, "wdc")
	s.declare("open", perigee.Policy{})
	s.declare("kept", perigee.Policy{Residency: []string{"fra"}})
	const host = "open.shop.example"
	var token string
	select {
	case token = <-asks:
	case <-time.After(time.Minute):
		t.Fatal("nobody orders")
	}
	for _, n := range []*site{s, rest[0]} {
		if ch := n.issuer.Challenges(t.Context(), host); len(ch) != 1 || ch[0].Token != token {
			t.Errorf("%s answers %+v, want token %s", n.ID(), ch, token)
		}
		if n.ID() != s.issuer.responsibleIssuer(s.View(), host) && !n.issuer.otherIssuerIsOrdering(t.Context(), host) {
			t.Errorf("%s does not see the order", n.ID())
		}
	}
	close(answered)
	s.shared(host, 0, "fra-1", "wdc-1")
	member.Wait(t, time.Minute, "the other node has it", func() bool { return rest[0].webCerts.ForHost(host) != nil })
	s.shared("kept.shop.example", 0, "fra-1")
	for _, name := range []string{host, "kept.shop.example"} {
		if n := ca.Orders(name); n != 1 {
			t.Errorf("%d orders of %s, want 1", n, name)
		}
	}
	if ch := rest[0].issuer.Challenges(t.Context(), host); ch != nil {
		t.Errorf("answered after the order: %+v", ch)
	}

	// A node does not decrypt a key that was sealed to it before a residency excluded it.
	moved := s.View()
	fn := &perigee.Function{Name: "open", Live: &perigee.Revision{Manifest: perigee.Manifest{
		Name: "open", Routes: []perigee.Route{{Host: host, Path: "/"}}, Placement: perigee.Policy{Residency: []string{"wdc"}},
	}}}
	d := *moved.Desired
	d.Functions = map[string]*perigee.Function{"open": fn}
	w := NewCerts(s.config)
	w.view = func() *perigee.View { return &perigee.View{Desired: perigee.NewDesired(d), Observed: moved.Observed} }
	if w.Update(moved.Desired.Web); w.ForHost(host) != nil {
		t.Error("a node outside the residency has the key")
	}
}

// A returning issuer can become responsible for a name between another issuer's order and the gossip about its result.
func TestIssuerWaitsForCertificateThatAnotherIssuerJustObtained(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	s, _ := certified(t, ca, "wdc")
	name := s.hostOf(s.ID())
	s.declare(name, perigee.Policy{})
	known, unknown := name+".shop.example", "unknown.shop.example"
	var finished certOrder
	member.Wait(t, time.Minute, "the order has ended", func() bool {
		finished = s.issuer.orderSnapshot()[known]
		return !finished.Running && !finished.NewExpiry.IsZero()
	})
	s.shared(known, 0, "fra-1", "wdc-1")
	i := NewIssuer(s.config, s.issuer.acmeClient.Load())
	orders, err := json.Marshal(map[string]certOrder{known: finished, unknown: finished})
	if err != nil {
		t.Fatal(err)
	}
	i.cfg.Control = peersAnswering(orders)
	member.Wait(t, time.Minute, "the issuer waits for the missing certificate", func() bool {
		return i.otherIssuerIsOrdering(t.Context(), unknown)
	})
	if i.otherIssuerIsOrdering(t.Context(), known) {
		t.Error("the issuer waits for a certificate that it has")
	}
}

// The other issuer either has an order in progress or is responsible for the name.
func TestIssuerDoesNotOrderCertificateThatAnotherIssuerHandles(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	s, rest := certified(t, ca, "wdc")
	s.declare("a", perigee.Policy{})
	s.shared("a.shop.example", 0, "fra-1", "wdc-1") // ensures that there is an account
	mine, other := s.hostOf(s.ID())+".shop.example", s.hostOf(rest[0].ID())+".shop.example"
	i := NewIssuer(s.config, s.issuer.acmeClient.Load())
	i.cfg.Control = peersAnswering(fmt.Appendf(nil, `{%q: {"running": true}}`, mine))
	for _, name := range []string{mine, other} {
		if err := i.orderIfDue(t.Context(), name, &certOrder{}, nil); !errors.Is(err, errWaitingForIssuer) {
			t.Errorf("%s: %v, want that another is at it", name, err)
		}
		if n := ca.Orders(name); n != 0 {
			t.Errorf("%d orders of %s", n, name)
		}
	}
}

// With DNS challenges, the hosts directly below the cluster's domain share one wildcard certificate.
func TestOnlyPublicRoutedHostsNeedCertificates(t *testing.T) {
	fn := func(name string, hosts ...string) *perigee.Function {
		m := perigee.Manifest{Name: name}
		for _, h := range hosts {
			m.Routes = append(m.Routes, perigee.Route{Host: h, Path: "/"})
		}
		return &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: m}}
	}
	v := issuerView(nil, fn("a", "a.fn.example", "b.fn.example", "x.y.fn.example"), fn("c", "c.example.com", "c.internal", "localhost"))
	for _, c := range []struct {
		dns  *acme.DNS
		want string
	}{
		{nil, "[a.fn.example b.fn.example c.example.com x.y.fn.example]"},
		{&acme.DNS{}, "[*.fn.example c.example.com x.y.fn.example]"},
	} {
		client, err := acme.New(acme.Config{Directory: "https://ca.example/dir", DNS: c.dns})
		if err != nil {
			t.Fatal(err)
		}
		s := &Issuer{}
		s.acmeClient.Store(client)
		if got := fmt.Sprint(s.namesNeedingCerts(v)); got != c.want {
			t.Errorf("names %v, want %s", got, c.want)
		}
	}
	if got := (&Issuer{}).namesNeedingCerts(v); got != nil {
		t.Errorf("without a CA: %v", got)
	}
}

// The account is sealed to issuers, and a certificate to all nodes that its host's residency allows. Neither is sealed
// to removed or dead nodes.
func TestPrivateKeysAreEncryptedOnlyForNodesAllowedToUseThem(t *testing.T) {
	s := alone(t)
	fn := &perigee.Function{Name: "b", Live: &perigee.Revision{Manifest: perigee.Manifest{
		Name: "b", Routes: []perigee.Route{{Host: "b.fn.example", Path: "/"}}, Placement: perigee.Policy{Residency: []string{"eu"}},
	}}}
	v := issuerView(map[perigee.NodeID]perigee.NodeState{
		"i-fra-1": perigee.NodeAlive, "n-fra-1": perigee.NodeAlive, "i-wdc-1": perigee.NodeAlive, "i-ams-1": perigee.NodeDead, "i-lon-1": perigee.NodeAlive, "i-lon-2": perigee.NodeAlive,
	}, fn)
	for id, p := range v.Observed.Nodes {
		if id != "i-lon-2" { // this node has not published its sealing key yet
			p.Sealing = make([]byte, 32)
		}
	}
	d := *v.Desired
	d.Revoked = map[perigee.NodeID]bool{"i-lon-1": true}
	v.Desired = perigee.NewDesired(d)
	for name, want := range map[perigee.WebName]string{
		{Item: perigee.WebAccount, Name: "https://ca.example/dir"}: "[i-fra-1 i-wdc-1]",
		{Item: perigee.WebCertificate, Name: "b.fn.example"}:       "[i-fra-1 n-fra-1]",
		{Item: perigee.WebCertificate, Name: "nothing.fn.example"}: "[i-fra-1 i-wdc-1 n-fra-1]",
	} {
		var got []string
		for _, r := range s.issuer.encryptionRecipients(v, name) {
			got = append(got, string(r.Node))
		}
		if slices.Sort(got); fmt.Sprint(got) != want {
			t.Errorf("%v is sealed to %v, want %s", name, got, want)
		}
	}
}

// The removed node knew the key, so the certificate is replaced by one with a new key.
func TestNodeRemovalRotatesCertificateKey(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	s, _ := certified(t, ca, "wdc")
	name := s.hostOf(s.ID())
	s.declare(name, perigee.Policy{})
	host := name + ".shop.example"
	before, old := s.shared(host, 0, "fra-1", "wdc-1")
	member.Wait(t, time.Minute, "the issuer knows when to renew it", func() bool {
		o := s.issuer.orderSnapshot()[host]
		return !o.Running && o.certVersion == before.Version
	})
	if got := s.webCerts.Worries(time.Now()); got != nil {
		t.Errorf("worries: %v", got)
	}
	s.Write(&record.Revoke{Node: "wdc-1"})
	_, fresh := s.shared(host, before.Version, "fra-1")
	if bytes.Equal(old.RawSubjectPublicKeyInfo, fresh.RawSubjectPublicKeyInfo) {
		t.Error("the new certificate has the key that the removed node knows")
	}
	if n := ca.Orders(host); n != 2 {
		t.Errorf("%d orders, want 2", n)
	}
}

// The account stays in use with the new key. This also works if another issuer began the change but could not finish
// it, or finished it but could not record that.
func TestIssuerRemovalRotatesAccountKey(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	s, _ := certified(t, ca, "wdc")
	s.declare("a", perigee.Policy{})
	before, _ := s.shared("a.shop.example", 0, "fra-1", "wdc-1") // ensures that there is an account
	first, e, err := s.issuer.account()
	if err != nil {
		t.Fatal(err)
	}
	s.Write(&record.Revoke{Node: "wdc-1"})
	s.shared("a.shop.example", before.Version, "fra-1")
	rekeyed := func(before *acme.Account, version uint64) (a *acme.Account, e *perigee.WebEntry) {
		t.Helper()
		member.Wait(t, time.Minute, "the account has another key", func() bool {
			a, e, err = s.issuer.account()
			return err == nil && e.Version > version && a.Next == nil && !bytes.Equal(a.Key, before.Key)
		})
		if keyKnownToExcludedNode(s.View(), e) {
			t.Error("the account is sealed to the removed node")
		}
		return a, e
	}
	second, e := rekeyed(first, e.Version)
	if _, err := s.issuer.acmeClient.Load().OrderWithChallenge(t.Context(), first, "b.shop.example", nil, acme.TypeHTTP); !acme.Refused(err) {
		t.Errorf("an order with the key that the removed node knows: %v", err)
	}

	for _, told := range []bool{false, true} {
		next, err := second.WithNext()
		if err != nil {
			t.Fatal(err)
		}
		if told {
			if _, err := s.issuer.acmeClient.Load().ChangeKey(t.Context(), next); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.issuer.publishEncrypted(t.Context(), s.issuer.accountEntryName(), time.Time{}, next); err != nil {
			t.Fatal(err)
		}
		third, now := rekeyed(second, e.Version)
		if !bytes.Equal(third.Key, next.Next) {
			t.Errorf("told %v: the key is not the one that was begun with", told)
		}
		second, e = third, now
	}
	if _, err := s.issuer.acmeClient.Load().OrderWithChallenge(t.Context(), second, "b.shop.example", nil, acme.TypeHTTP); err != nil {
		t.Error(err)
	}
	if n := ca.Accounts(); n != 1 {
		t.Errorf("%d accounts, want 1", n)
	}
}

// The removed issuer changed the account's key before the cluster could.
func TestACMEAccountTakenOverByRemovedNodeIsReplaced(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	s, _ := certified(t, ca, "wdc")
	s.declare("a", perigee.Policy{})
	before, _ := s.shared("a.shop.example", 0, "fra-1", "wdc-1")
	a, e, err := s.issuer.account()
	if err != nil {
		t.Fatal(err)
	}
	stolen, err := a.WithNext()
	if err == nil {
		_, err = s.issuer.acmeClient.Load().ChangeKey(t.Context(), stolen)
	}
	if err != nil {
		t.Fatal(err)
	}
	s.Write(&record.Revoke{Node: "wdc-1"})
	member.Wait(t, time.Minute, "there is another account", func() bool {
		now, seen, err := s.issuer.account()
		return err == nil && seen.Version > e.Version && now.Next == nil && now.URL != a.URL
	})
	s.shared("a.shop.example", before.Version, "fra-1")
	if n := ca.Accounts(); n != 2 {
		t.Errorf("%d accounts, want 2", n)
	}
}

// If the CA has forgotten or deactivated the account, a new one is created and renewals continue.
func TestAccountUnknownToCAIsReplaced(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	s, _ := certified(t, ca)
	s.declare("a", perigee.Policy{})
	e, _ := s.shared("a.shop.example", 0, "fra-1")
	for i, lose := range []func(){ca.Forget, ca.Deactivate} {
		lose()
		if err := s.issuer.renewNow("a.shop.example"); err != nil {
			t.Fatal(err)
		}
		e, _ = s.shared("a.shop.example", e.Version, "fra-1")
		if n := ca.Accounts(); n != i+2 {
			t.Errorf("%d accounts, want %d", n, i+2)
		}
	}
}

// A node that has just started has not looked at its hosts yet.
func TestRenewalBeforeFirstCheckOfHostIsOrdered(t *testing.T) {
	t.Parallel()
	s, _ := certified(t, acmetest.NewCA(t))
	s.declare("a", perigee.Policy{})
	e, _ := s.shared("a.shop.example", 0, "fra-1")

	s.issuer.mu.Lock()
	delete(s.issuer.orders, "a.shop.example")
	s.issuer.mu.Unlock()

	if err := s.issuer.renewNow("a.shop.example"); err != nil {
		t.Fatal(err)
	}
	s.shared("a.shop.example", e.Version, "fra-1")
	if err := s.issuer.renewNow("b.shop.example"); err == nil {
		t.Error("a host without a function was renewed")
	}
}

// The CA's Retry-After decides when the next order starts, unless an operator requests one.
func TestOrdersRateLimitedByCADoNotCountTowardDailyLimit(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	var closed atomic.Bool
	closed.Store(true)
	ca.Limit = func(string) string {
		if closed.Load() {
			return "7200"
		}
		return ""
	}
	s, _ := certified(t, ca)
	s.declare("a", perigee.Policy{})
	const host = "a.shop.example"
	failed := func(times int) (o certOrder) {
		t.Helper()
		member.Wait(t, time.Minute, "the order fails", func() bool {
			o = s.issuer.orderSnapshot()[host]
			return o.failures == times && !o.Running
		})
		return o
	}
	for i := range maxOrdersPerDay + 1 {
		if o := failed(i + 1); len(o.recentOrders) != 0 || time.Until(o.NextAttempt) < 110*time.Minute {
			t.Fatalf("after %d failures %d orders count, and the next is in %v; want none, and two hours", i+1, len(o.recentOrders), time.Until(o.NextAttempt))
		}
		closed.Store(i < maxOrdersPerDay)
		if err := s.issuer.renewNow(host); err != nil {
			t.Fatal(err)
		}
	}
	s.shared(host, 0, "fra-1")
}

// To a clock that is hours ahead, even a certificate that was just shared looks due for renewal.
func TestFreshCertificateIsNotRenewedByFastClock(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	ca.Edit = func(leaf *x509.Certificate) {
		leaf.NotBefore, leaf.NotAfter = leaf.NotBefore.Add(-20*time.Hour), leaf.NotAfter.Add(-20*time.Hour)
	}
	s, _ := certified(t, ca)
	s.declare("a", perigee.Policy{})
	const host = "a.shop.example"
	e, leaf := s.shared(host, 0, "fra-1")
	if left := time.Until(acme.LastThird(leaf)); left > 0 {
		t.Fatalf("the certificate is due in %v, want it to be", left)
	}
	o := &certOrder{}
	if err := s.issuer.orderIfDue(t.Context(), host, o, e); err != nil {
		t.Fatal(err)
	}
	if n := ca.Orders(host); n != 1 || time.Until(o.renewAt) < 3*time.Hour {
		t.Errorf("%d orders, the next in %v, want one order and hours", n, time.Until(o.renewAt))
	}
	o = &certOrder{renewalRequested: true}
	if err := s.issuer.orderIfDue(t.Context(), host, o, e); err != nil {
		t.Fatal(err)
	}
	if n := ca.Orders(host); n != 2 || len(o.recentOrders) != 2 || o.renewalRequested {
		t.Errorf("%d orders after one that was asked for, noted: %+v", n, o)
	}
}

// The count for the last day includes the orders of other issuers and of earlier processes.
func TestDailyOrderLimitIsClusterWide(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	s, rest := certified(t, ca, "wdc")
	s.declare("a", perigee.Policy{})
	s.shared("a.shop.example", 0, "fra-1", "wdc-1") // ensures that there is an account
	other := rest[0].issuer
	mine := s.hostOf(s.ID()) + ".shop.example"
	item := perigee.WebName{Item: perigee.WebOrders, Name: mine}
	noted := func(i *Issuer) (times orderHistory) {
		if e := i.cfg.Gossip.View().Desired.Web[item]; e != nil {
			if _, err := decryptEntry(i.cfg.Identity, e, &times); err != nil {
				t.Fatal(err)
			}
		}
		return times
	}
	var made []time.Time
	for i := range maxOrdersPerDay - 1 {
		made = append(made, time.Now().Add(-time.Duration(i+1)*time.Hour))
	}
	old := time.Now().Add(-week - time.Hour)
	if err := other.publishEncrypted(t.Context(), item, time.Now().Add(time.Hour), &orderHistory{OrderTimes: append(made, old)}); err != nil {
		t.Fatal(err)
	}
	member.Wait(t, time.Minute, "it is known here", func() bool { return len(noted(s.issuer).OrderTimes) == maxOrdersPerDay })
	if err := s.issuer.orderIfDue(t.Context(), mine, &certOrder{}, nil); err != nil {
		t.Errorf("the tenth of a day: %v", err)
	}
	member.Wait(t, time.Minute, "the other issuer knows", func() bool {
		got := noted(other).OrderTimes
		return len(got) == maxOrdersPerDay && time.Since(got[len(got)-1]) < time.Hour && !slices.ContainsFunc(got, old.Equal)
	})
	e, _ := s.shared(mine, 0, "fra-1", "wdc-1")
	o := &certOrder{renewalRequested: true} // as if a new process had been asked to renew
	if err := s.issuer.orderIfDue(t.Context(), mine, o, e); !errors.As(err, new(*postponedError)) {
		t.Errorf("one too many: %v", err)
	}
	if n := ca.Orders(mine); n != 1 {
		t.Errorf("%d orders here, want 1", n)
	}
	left := s.issuer.claimIfDueLocked(o, nil, time.Now())
	if first := 24*time.Hour - (maxOrdersPerDay-1)*time.Hour; left < first-time.Hour || left > first || !strings.Contains(o.Error, "10 certificate orders in a day") {
		t.Errorf("the next may begin in %v (%s), want some less than %v", left, o.Error, first)
	}
}

// The cluster switches to another CA, for example from staging to production. An order names the certificate that it
// replaces only to the CA that issued it.
func TestRenewalOrderRefersToOldCertificateOnlyAtCAThatIssuedIt(t *testing.T) {
	t.Parallel()
	first, second := acmetest.NewCA(t), acmetest.NewCA(t)
	second.Replace = func() error {
		t.Error("an order at the second CA refers to a certificate of the first")
		return nil
	}
	s, _ := certified(t, first)
	s.declare("a", perigee.Policy{})
	const host = "a.shop.example"
	e, _ := s.shared(host, 0, "fra-1")
	if err := s.issuer.orderIfDue(t.Context(), host, &certOrder{renewalRequested: true}, e); err != nil {
		t.Fatal(err)
	}
	if n := first.Replaced(host); n != 1 {
		t.Errorf("%d orders say what they replace, want 1", n)
	}
	e, _ = s.shared(host, e.Version, "fra-1")
	client, err := acme.New(acme.Config{Directory: second.Directory()})
	if err != nil {
		t.Fatal(err)
	}
	i := NewIssuer(s.config, client)
	if err := i.registerAccount(t.Context()); err != nil {
		t.Fatal(err)
	}
	member.Wait(t, time.Minute, "there is an account", func() bool { return s.View().Desired.Web[i.accountEntryName()] != nil })
	if err := i.orderIfDue(t.Context(), host, &certOrder{renewalRequested: true}, e); err != nil {
		t.Error(err)
	}
	if n := second.Orders(host); n != 1 {
		t.Errorf("%d orders at the second, want 1", n)
	}
}

func TestIssuerWithSkewedClockIsExcluded(t *testing.T) {
	v := issuerView(map[perigee.NodeID]perigee.NodeState{"i-fra-1": perigee.NodeAlive, "i-wdc-1": perigee.NodeAlive, "i-syd-1": perigee.NodeAlive})
	v.Observed.Nodes["i-syd-1"].ClockOff = perigee.Offset(-3 * time.Hour)
	v.Observed.Nodes["i-fra-1"].ClockOff = perigee.Offset(200 * time.Millisecond)
	if got := availableIssuers(v); !slices.Equal(got, []perigee.NodeID{"i-fra-1", "i-wdc-1"}) {
		t.Errorf("issuers: %v", got)
	}
}

// peersAnswering returns transports to nodes that respond to every request with body.
func peersAnswering(body []byte) func(perigee.NodeID) http.RoundTripper {
	return func(perigee.NodeID) http.RoundTripper {
		return member.Peer(func(*http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(body))}, nil
		})
	}
}
