package node

import (
	"crypto/ed25519"
	"path/filepath"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/node/join"
)

// The cluster was off for longer than the certificate lifetime. The signer renews its own certificate and then the
// other node's, which keeps its name.
func TestExpiredCertificatesAreRenewedAtStart(t *testing.T) {
	t.Parallel()
	const month = identity.NodeLifetime
	dir := join.Dir(filepath.Join(t.TempDir(), "data"))
	founded, err := join.Create(join.FoundConfig{Dir: dir, Region: "fra"}, time.Now().Add(-2*month))
	if err != nil {
		t.Fatal(err)
	}
	s := &single{t: t, dir: dir, operator: founded.Operator}
	s.open()
	if time.Until(s.membership.Identity.Expires()) > 0 {
		t.Fatal("the certificate has not expired")
	}
	stop := s.run()
	fresh := func(n *Node) bool { return time.Until(n.membership.Identity.Expires()) > month-time.Hour }
	member.Wait(t, time.Minute, "the signer has renewed its own", func() bool { return fresh(s.Node) && s.checkReady() == nil })

	cfg := joiner(t, s.token(node("wdc")))
	if _, err := join.Join(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
	m, _, err := cfg.Dir.Load()
	if err != nil {
		t.Fatal(err)
	}
	old, err := s.membership.Signer.IssueNode(s.membership.Genesis.Cluster, m.Identity.Claims(), m.Key(), time.Now().Add(-month-time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	if err := cfg.Dir.SaveChain(old); err != nil {
		t.Fatal(err)
	}
	second := singleConfig(t, cfg.Dir)
	second.Socket = cfg.Socket
	wdc, err := New(second)
	if err != nil {
		t.Fatal(err)
	}
	if err := wdc.checkReady(); err == nil || fresh(wdc) {
		t.Errorf("with an expired certificate: %v", err)
	}
	stopWDC := runNode(t, wdc)
	member.Wait(t, time.Minute, "the other node has a new certificate and is back", func() bool {
		p := s.View().Observed.Nodes["wdc-1"]
		return fresh(wdc) && wdc.checkReady() == nil && p != nil && p.State == perigee.NodeAlive
	})

	// The renewed certificates are stored on disk.
	if err := stopWDC(); err != nil {
		t.Fatal(err)
	}
	if m, _, err = cfg.Dir.Load(); err != nil || !m.Identity.Expires().Equal(wdc.membership.Identity.Expires()) {
		t.Errorf("on the disk: %v, %v", m.Identity.Expires(), err)
	}

	// A certificate is not renewed for a removed node, or for a name that belongs to another node.
	if _, err := s.person().Revoke(t.Context(), record.Revoke{Node: "wdc-1"}); err != nil {
		t.Fatal(err)
	}
	r := join.NewRenewer(cfg.Dir, m, nil, nil, func() []string { return []string{s.cfg.Socket.LocalAddr().String()} }, s.log)
	member.WantErr(t, "a removed node", r.Renew(t.Context()), "was removed from the cluster", "join again")
	thief, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	claims := s.Claims()
	stolen, err := s.membership.Signer.IssueNode(s.membership.Genesis.Cluster, claims, thief.Public().(ed25519.PublicKey), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if m.Identity, err = identity.NewNode(s.membership.Genesis.Cluster, s.membership.Identity.Root(), thief, stolen); err != nil {
		t.Fatal(err)
	}
	member.WantErr(t, "a name that is another's", r.Renew(t.Context()), "the name fra-1 belongs to another machine's key")
	if err := stop(); err != nil {
		t.Fatal(err)
	}
}

// The machine's clock was a year ahead when the cluster was created. Other nodes join after it is corrected.
func TestClusterCreatedWithFastClockIsJoinable(t *testing.T) {
	t.Parallel()
	dir := join.Dir(filepath.Join(t.TempDir(), "data"))
	founded, err := join.Create(join.FoundConfig{Dir: dir, Region: "fra"}, time.Now().AddDate(1, 0, 0))
	if err != nil {
		t.Fatal(err)
	}
	s := &single{t: t, dir: dir, operator: founded.Operator}
	s.open()
	s.run()
	cfg := joiner(t, s.token(node("wdc")))
	if _, err := join.Join(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
	second := singleConfig(t, cfg.Dir)
	second.Socket = cfg.Socket
	wdc, err := New(second)
	if err != nil {
		t.Fatal(err)
	}
	runNode(t, wdc)
	member.Wait(t, time.Minute, "both have the same state", func() bool {
		p := s.View().Observed.Nodes["wdc-1"]
		return p != nil && p.State == perigee.NodeAlive && p.Digest == s.View().Desired.Digest && wdc.checkReady() == nil
	})
}
