package webcert

import (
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

func TestReplacementsLeaveAccountOrdersForNewHosts(t *testing.T) {
	client, err := acme.New(acme.Config{Directory: letsEncryptDirectory}) // never contacted
	if err != nil {
		t.Fatal(err)
	}
	s, now := NewIssuer(alone(t).config, client), time.Now()
	orders := func(hasCertificate bool) (n int) {
		for ; n < 1000 && s.checkLimitsLocked(&certOrder{}, hasCertificate, now) == nil; n++ {
			now = now.Add(time.Second)
			s.countAccountOrder(now)
		}
		return n
	}

	if replaced, added := orders(true), orders(false); replaced != 200 || added != 100 {
		t.Errorf("%d replacements and then %d first orders", replaced, added)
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
