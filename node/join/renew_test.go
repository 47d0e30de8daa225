package join

import (
	"crypto/ed25519"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/test/member"
)

// The response must be a newer certificate for this node.
func TestRenewalRejectsCertificateForOtherNodeOrKey(t *testing.T) {
	s := first(t)
	before := s.m.Identity.Expires()
	issue := func(claims perigee.NodeClaims, pub ed25519.PublicKey, at time.Time) [][]byte {
		t.Helper()
		chain, err := s.m.Signer.IssueNode(s.m.Genesis.Cluster, claims, pub, at)
		if err != nil {
			t.Fatal(err)
		}
		return chain
	}
	other := s.m.Identity.Claims()
	other.ID = "other"
	stranger, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	for what, c := range map[string]struct {
		chain [][]byte
		words string
	}{
		"another name": {issue(other, s.m.Key(), time.Now().Add(time.Minute)), "is for node other"},
		"another key":  {issue(s.m.Identity.Claims(), stranger.Public().(ed25519.PublicKey), time.Now().Add(time.Minute)), "does not match"},
		"older":        {issue(s.m.Identity.Claims(), s.m.Key(), time.Now().Add(-time.Minute)), "not newer"},
		"junk":         {[][]byte{{1}}, "invalid renewed certificate"},
		"nothing":      {nil, "invalid renewed certificate"},
	} {
		member.WantErr(t, what, s.renewer.installCertificate(c.chain), c.words)
	}
	if m, _, err := s.dir.Load(); err != nil || !m.Identity.Expires().Equal(before) || !s.m.Identity.Expires().Equal(before) {
		t.Errorf("the certificate changed: %v", err)
	}
	if err := s.renewer.installCertificate(issue(s.m.Identity.Claims(), s.m.Key(), time.Now().Add(time.Minute))); err != nil || !s.m.Identity.Expires().After(before) {
		t.Errorf("the right one: %v", err)
	}
	if s.renewer.joinServer.renewalRateLimiter.Tokens() < joinRequestBurstLimit {
		t.Error("a node's own renewals are limited")
	}
	s.m.Signer = nil
	s.renewer.peerAddrs = func() []string { return []string{"no-port"} }
	member.WantErr(t, "no signer", s.renewer.Renew(t.Context()), "no signer renewed the certificate", "no-port")
	s.renewer.peerAddrs = func() []string { return nil }
	member.WantErr(t, "no signer is known", s.renewer.Renew(t.Context()), "no signer is known")
}

// A node issued its certificate while its clock was ahead. It issues a new one once the clock is corrected, unless the
// records show that the current clock is the wrong one.
func TestFutureDatedCertificateIsRenewed(t *testing.T) {
	s := first(t)
	chain, err := s.m.Signer.IssueNode(s.m.Genesis.Cluster, s.m.Identity.Claims(), s.m.Key(), time.Now().AddDate(1, 0, 0))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.renewer.installCertificate(chain); err != nil {
		t.Fatal(err)
	}
	wrote := s.renewer.latestRecordTime
	s.renewer.latestRecordTime = func() time.Time { return time.Now().AddDate(2, 0, 0) }
	if s.renewer.renewIfDue(t.Context()); !s.m.Identity.NotBefore().After(time.Now()) {
		t.Error("it was renewed by a clock that is behind the records")
	}
	s.renewer.latestRecordTime = wrote
	if s.renewer.renewIfDue(t.Context()); s.m.Identity.NotBefore().After(time.Now()) {
		t.Errorf("it still begins at %v", s.m.Identity.NotBefore())
	}
}
