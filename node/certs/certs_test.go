package certs

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

// An imported certificate is never renewed automatically, so the operator needs a timely warning.
func TestStatusWarnsBeforeImportedCertificateExpires(t *testing.T) {
	s := alone(t)
	s.declare("site", perigee.Policy{})
	now := time.Now()
	leaf := &x509.Certificate{NotBefore: now.AddDate(0, 0, -75), NotAfter: now.AddDate(0, 0, 15)}
	name := certificateOf("site.localhost")
	for _, imported := range []bool{true, false} {
		s.webCerts.decrypted.Store(&map[perigee.WebName]*decryptedCert{name: {entry: &perigee.WebEntry{WebName: name}, cert: &tls.Certificate{Leaf: leaf}, imported: imported}})
		if got := strings.Join(s.webCerts.Worries(now), "\n"); strings.Contains(got, "site.localhost expires in 360h0m0s: import a new one") != imported {
			t.Errorf("imported %v: %q", imported, got)
		}
	}
}

func TestOnlyOrderedCertificatesGetTimeForKeyRotation(t *testing.T) {
	now := time.Now()
	ordered, imported := &decryptedCert{}, &decryptedCert{imported: true}
	if !ordered.awaitsRotation(now) {
		t.Error("reported before an order could finish")
	}
	if ordered.awaitsRotation(now.Add(certArrivalTime)) {
		t.Error("an overdue rotation is not reported")
	}
	if imported.awaitsRotation(now) {
		t.Error("an imported certificate is not reported at once")
	}
}

func TestNewGatewayAwaitsOnlyCertificatesThatItWillGet(t *testing.T) {
	certs := NewCerts(alone(t).config)
	shop, overseas := routedAt("shop", "shop.t.example"), routedAt("overseas", "overseas.t.example", "syd")

	for name, tt := range map[string]struct {
		functions []*perigee.Function
		validFor  time.Duration
		want      bool
	}{
		"not shared yet": {[]*perigee.Function{shop}, time.Hour, false},
		"expired":        {[]*perigee.Function{shop}, -time.Hour, true},
		"withheld":       {[]*perigee.Function{shop, overseas}, time.Hour, true},
	} {
		e := sealedTo(t, "*.t.example", "n-syd-1")
		e.Item, e.Expires = perigee.WebCertificate, time.Now().Add(tt.validFor)
		v := issuerView(nil, tt.functions...)
		v.Desired.Web = map[perigee.WebName]*perigee.WebEntry{e.WebName: e}
		certs.view = func() *perigee.View { return v }

		if got := certs.HasAll(); got != tt.want {
			t.Errorf("%s: HasAll is %v, want %v", name, got, tt.want)
		}
	}
}
