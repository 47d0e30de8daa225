package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
)

func TestWeeklyLimitPostponesKeyRotationButNewNodesGetCertificate(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	s, rest := certified(t, ca, "wdc")
	name := s.hostOf(s.ID())
	s.declare(name, perigee.Policy{})
	host := name + ".shop.example"
	s.shared(host, 0, "fra-1", "wdc-1")

	s.issuer.mu.Lock()
	o := s.issuer.orders[host]
	for i := range maxCertsPerWeek - 1 {
		o.recentOrders = slices.Insert(o.recentOrders, 0, time.Now().Add(-time.Duration(i+1)*time.Hour))
	}
	s.issuer.mu.Unlock()

	s.Write(&record.Revoke{Node: "wdc-1"})
	member.Wait(t, time.Minute, "the order is postponed", func() bool {
		return strings.Contains(s.issuer.orderSnapshot()[host].Error, "5 certificates in a week")
	})

	added := newSite(t, s.Cluster, s.Cluster.Add("ams"), nil)
	added.Start(added.follow)
	member.Wait(t, time.Minute, "the new node has the key", func() bool { return added.webCerts.ForHost(host) != nil })

	e := added.View().Desired.CertificateFor(host)
	if n := ca.Orders(host); n != 1 || !keyKnownToExcludedNode(s.View(), e) {
		t.Errorf("%d orders, or the key is no longer due for replacement", n)
	}
	if ok, _ := decryptEntry(rest[0].Identity, e, new(acme.Certificate)); ok {
		t.Error("the removed node can decrypt the new entry")
	}
}

func TestRetriesLeaveAccountOrdersForNewHosts(t *testing.T) {
	client, err := acme.New(acme.Config{Directory: letsEncryptDirectory}) // never contacted
	if err != nil {
		t.Fatal(err)
	}
	s, now := NewIssuer(alone(t).config, client), time.Now()
	orders := func(failures int) (n int) {
		for ; n < 1000 && s.checkLimitsLocked(&certOrder{failures: failures}, false, now) == nil; n++ {
			now = now.Add(time.Second)
			s.countAccountOrder(now)
		}
		return n
	}

	if retried, added := orders(1), orders(0); retried != 200 || added != 100 {
		t.Errorf("%d retries and then %d first orders", retried, added)
	}
}

func TestImportedWildcardIsSharedWithNewNodesAfterRemoval(t *testing.T) {
	client, err := acme.New(acme.Config{Directory: "https://ca.example/dir"})
	if err != nil {
		t.Fatal(err)
	}
	s := alone(t)
	v := issuerView(nil, routedAt("tenants", "*.t.example"))
	v.Observed.Nodes[s.ID()] = &perigee.Peer{NodeClaims: s.Identity.Claims(), State: perigee.NodeAlive}
	v.Desired.Revoked = map[perigee.NodeID]bool{"n-fra-9": true}
	e := sealedTo(t, "*.t.example", s.ID(), "n-fra-9")
	e.Item = perigee.WebCertificate

	if NewIssuer(s.config, client).awaitsNewKey(v, e) {
		t.Error("new nodes wait for an order that cannot be placed")
	}
}

func TestUndeliveredCertificateIsNotOrderedAgainAtOnce(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	ca.Edit = func(*x509.Certificate) { panic(http.ErrAbortHandler) } // the response to the finalization is lost
	s, _ := certified(t, ca)
	s.declare("a", perigee.Policy{})

	const host = "a.shop.example"
	member.Wait(t, time.Minute, "the order has failed", func() bool {
		return strings.Contains(s.issuer.orderSnapshot()[host].Error, acme.ErrNotDelivered.Error())
	})

	s.issuer.mu.Lock()
	defer s.issuer.mu.Unlock()
	o := s.issuer.orders[host]
	attempts := o.failures
	if o.Running {
		attempts++
	}
	if n := ca.Orders(host); n > attempts {
		t.Errorf("%d attempts placed %d orders", attempts, n)
	}
}

func TestUndeliveredCertificatesDelayOrdersOnlyAtLetsEncrypt(t *testing.T) {
	t.Parallel()
	for directory, want := range map[string]int{letsEncryptDirectory: 1, "https://slow.example/dir": 0} {
		client, err := acme.New(acme.Config{Directory: directory}) // never contacted, because the issuer does not run
		if err != nil {
			t.Fatal(err)
		}
		c := member.New(t, "shop.example")
		s := newSite(t, c, c.First, client)
		s.Start()

		const host = "a.shop.example"
		o := &certOrder{}
		for _, cause := range []error{errors.New("refused"), acme.ErrNotDelivered} {
			at, err := s.issuer.countOrderWithinLimits(t.Context(), host, o, true)
			if err != nil {
				t.Fatal(err)
			}
			s.issuer.uncountFailedOrder(t.Context(), host, o, at, true, cause)
		}
		if len(o.recentOrders) != want || !o.renewalRequested {
			t.Errorf("%s: %d orders are counted, want %d; renewal pending: %t", directory, len(o.recentOrders), want, o.renewalRequested)
		}
	}
}

func TestPreviewsLeaveWeeklyCertificatesForProduction(t *testing.T) {
	t.Parallel()
	client, err := acme.New(acme.Config{Directory: letsEncryptDirectory}) // never contacted, because the issuer does not run
	if err != nil {
		t.Fatal(err)
	}
	c := member.New(t, "fn.shop.example")
	s := newSite(t, c, c.First, client)
	s.Start()
	s.declare("live", perigee.Policy{})

	// count records an order, and waits until the View has it.
	count := func(host string, o *certOrder, hasCertificate bool) error {
		_, err := s.issuer.countOrderWithinLimits(t.Context(), host, o, hasCertificate)
		member.Wait(t, time.Minute, "the history is shared", func() bool {
			return err != nil || s.View().Desired.Web[perigee.WebName{Item: perigee.WebOrders, Name: host}] != nil
		})
		return err
	}

	// Neither renewals nor the names of other domains count.
	err = errors.Join(count("old.shop.example", &certOrder{}, true), count("other.example", &certOrder{}, false))
	for i := range maxNewNamesPerWeek - namesForProduction {
		err = errors.Join(err, count(fmt.Sprintf("ended-%d.fn.shop.example", i), &certOrder{}, false))
	}
	if err != nil {
		t.Fatal(err)
	}

	view, preview := *s.View(), routedAt("preview", "preview.shop.example")
	preview.Live.Manifest.Environment.Branch = "fix"
	desired := *view.Desired
	desired.Functions = map[string]*perigee.Function{"preview": preview}
	view.Desired = perigee.NewDesired(desired)
	if err := s.issuer.checkPreviewShare(&view, "preview.shop.example", time.Now()); err == nil || !strings.Contains(err.Error(), "kept for production") {
		t.Errorf("another preview: %v", err)
	}
	if err := s.issuer.checkPreviewShare(&view, "preview.shop.example", time.Now().Add(week)); err != nil {
		t.Errorf("a preview in the next week: %v", err)
	}

	if err := count("next.fn.shop.example", &certOrder{}, false); err == nil {
		t.Error("the order of a host outside production was not postponed")
	}
	for what, err := range map[string]error{
		"production":            count("live.fn.shop.example", &certOrder{}, false),
		"a wildcard":            count("*.fn.shop.example", &certOrder{}, false),
		"a renewal":             count("ended-0.fn.shop.example", &certOrder{}, true),
		"an operator's request": count("next.fn.shop.example", &certOrder{operatorWaits: true}, false),
	} {
		if err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
}
