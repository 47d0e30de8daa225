package gossip

import (
	"crypto/ed25519"
	"testing"
	"time"
)

// A verified chain is cached only while all its certificates are valid, and only for its own root.
func TestCachedCertificateChainIsRejectedIfExpiredOrUnderOtherRoot(t *testing.T) {
	w := newWorld(t)
	s := &signerCache{}
	chain := w.chain(signerClaims("fra-1"))
	verify := func(at time.Time) error {
		signed, err := s.verify(w.root.Cert(), w.cluster, chain, at)
		if err == nil && (signed.claims.ID != "fra-1" || !signed.key.Equal(key("fra-1").Public().(ed25519.PublicKey))) {
			t.Errorf("it proves %+v", signed)
		}
		return err
	}
	w.must(verify(time.Now()))
	w.must(verify(time.Now()))
	if len(s.byLeafCert) != 1 {
		t.Errorf("%d chains are remembered", len(s.byLeafCert))
	}
	if verify(time.Now().AddDate(0, 3, 0)) == nil || verify(time.Now().AddDate(0, 0, -3)) == nil {
		t.Error("a certificate counts outside its life")
	}
	if _, err := s.verify(newWorld(t).root.Cert(), w.cluster, chain, time.Now()); err == nil {
		t.Error("it counts under another root")
	}
}
