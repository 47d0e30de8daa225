package certs

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
	"github.com/perigee-edge/perigee/internal/test/member"
)

func TestAnotherIssuerTakesOverWhenTheCAIsUnreachable(t *testing.T) {
	t.Parallel()
	ca := acmetest.NewCA(t)
	s, _ := certified(t, ca)
	// The server drops every connection. It keeps its port, so that no server of another test can respond there.
	broken := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	t.Cleanup(broken.Close)
	client, err := acme.New(acme.Config{Directory: broken.URL + "/dir", Logger: s.Log})
	if err != nil {
		t.Fatal(err)
	}
	cutOff := newSite(t, s.Cluster, s.Add("wdc", perigee.RoleIssuer), client)
	cutOff.Start(cutOff.issuer.Run, cutOff.follow)
	member.Wait(t, time.Minute, "both issuers know each other", func() bool {
		return len(availableIssuers(s.View())) == 2 && len(availableIssuers(cutOff.View())) == 2
	})

	name := s.hostOf(cutOff.ID())
	host := name + ".shop.example"
	s.declare(name, perigee.Policy{})
	first, _ := s.shared(host, 0, "fra-1", "wdc-1")
	member.Wait(t, time.Minute, "the problem names the other issuer", func() bool {
		text, _ := cutOff.issuer.CAProblem(time.Now())
		return strings.Contains(text, "wdc-1 cannot reach the CA") && strings.Contains(text, "handed to [fra-1]")
	})
	member.Wait(t, time.Minute, "the certificate is listed without an error", func() bool {
		list := s.issuer.Status(t.Context(), s.webCerts)
		return len(list) == 1 && list[0].Issuer == s.ID() && list[0].Error == "" && cutOff.webCerts.ForHost(host) != nil
	})

	if err := s.issuer.Renew(t.Context(), host); err != nil {
		t.Fatal(err)
	}
	s.shared(host, first.Version, "fra-1", "wdc-1")
	if n := ca.Orders(host); n != 2 {
		t.Errorf("%d orders, want the first one and the renewal", n)
	}

	s.declare("kept", perigee.Policy{Residency: []string{"wdc"}})
	member.Wait(t, time.Minute, "the function is known", func() bool { return s.View().Desired.Functions["kept"] != nil })
	if s.issuer.takeOver("kept.shop.example", false) == nil {
		t.Error("an issuer outside the residency took over a host")
	}
}
