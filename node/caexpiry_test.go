package node

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
)

// ofFirstRelease returns a cluster that release 0.1.0 created at the given time. Its root CAs expire after ten years,
// and its signers' CAs after five.
func ofFirstRelease(t *testing.T, made time.Time) *single {
	t.Helper()
	dir := join.Dir(filepath.Join(t.TempDir(), "data"))
	founded, err := join.Create(join.FoundConfig{Dir: dir, Region: "fra", Domain: "localhost"}, made)
	if err != nil {
		t.Fatal(err)
	}
	m, _, err := dir.Load()
	if err != nil {
		t.Fatal(err)
	}
	root, err := identity.ParseAuthority(founded.Root)
	if err != nil {
		t.Fatal(err)
	}
	root = ending(t, root, made.AddDate(10, 0, 0), nil)
	m.Web = ending(t, m.Web, made.AddDate(10, 0, 0), nil)
	m.Signer = ending(t, m.Signer, made.AddDate(5, 0, 0), root)
	g := *m.Genesis
	g.Root, g.WebRoot = root.Cert().Raw, m.Web.Cert().Raw
	if _, m.GenesisRecord, err = record.Sign(founded.Operator, g.Cluster, 1, record.HLCAt(made), nil, &g); err != nil {
		t.Fatal(err)
	}
	chain, err := m.Signer.IssueNode(g.Cluster, m.Identity.Claims(), m.Key(), made)
	if err != nil {
		t.Fatal(err)
	}
	if m.Identity, err = identity.NewNode(g.Cluster, root.Cert(), m.Identity.Key(), chain); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Remove(dir.Path("genesis.rec")), os.RemoveAll(dir.Path("copies"))); err != nil {
		t.Fatal(err)
	}
	if err := dir.Fill(m); err != nil {
		t.Fatal(err)
	}
	s := &single{t: t, dir: dir, operator: founded.Operator}
	s.open()
	return s
}

// ending returns a CA with the same name and key but a different expiry, signed by a parent or by itself.
func ending(t *testing.T, a *identity.Authority, end time.Time, parent *identity.Authority) *identity.Authority {
	t.Helper()
	keyOf := func(a *identity.Authority) (any, []byte) {
		b, err := a.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		b = b[bytes.Index(b, []byte("-----BEGIN PRIVATE KEY")):]
		block, _ := pem.Decode(b)
		key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		return key, b
	}
	_, text := keyOf(a)
	tmpl := *a.Cert()
	tmpl.NotAfter = end
	above, by := &tmpl, a
	if parent != nil {
		above, by = parent.Cert(), parent
	}
	signer, _ := keyOf(by)
	der, err := x509.CreateCertificate(rand.Reader, &tmpl, above, a.Cert().PublicKey, signer)
	if err != nil {
		t.Fatal(err)
	}
	out := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	if parent != nil {
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: above.Raw})...)
	}
	made, err := identity.ParseAuthority(append(out, text...))
	if err != nil {
		t.Fatal(err)
	}
	return made
}

// A cluster created by release 0.1.0 must still renew certificates, admit machines and connect its nodes.
func TestClusterFromFirstReleaseKeepsWorkingAfterItsCAsExpire(t *testing.T) {
	t.Parallel()
	for _, years := range []int{5, 11, 25} {
		s := ofFirstRelease(t, time.Now().AddDate(-years, 0, 10))
		if err := s.certRenewer.Renew(t.Context()); err != nil {
			t.Errorf("after %d years: %v", years, err)
		}
		if left := time.Until(s.membership.Identity.Expires()); left < identity.NodeLifetime-time.Hour {
			t.Errorf("after %d years a certificate lives %v", years, left)
		}
		if years < 25 {
			s.Close()
			continue
		}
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
		member.Wait(t, time.Minute, "both nodes see each other", func() bool {
			a, b := s.View().Observed.Nodes["wdc-1"], wdc.View().Observed.Nodes["fra-1"]
			return a != nil && b != nil && a.State == perigee.NodeAlive && b.State == perigee.NodeAlive
		})
		ca, err := wdc.Client().WebCA(t.Context()) // fetched from the signer
		if err != nil || ca.Expires.Before(time.Now().AddDate(10, 0, 0)) {
			t.Errorf("the web CA for clients: %+v, %v", ca, err)
		}
	}
}

func TestStatusWarnsBeforeCAForHTTPSCertificatesExpires(t *testing.T) {
	t.Parallel()
	s := ofFirstRelease(t, time.Now().AddDate(-9, -6, 0))
	if got := caWarnings(s.Node, s.View(), time.Now()); len(got) > 0 {
		t.Errorf("nobody uses the web CA: %q", got)
	}
	s.declare(s.pack("site", guest("1"), perigee.Policy{}))
	said := func(now time.Time, v *perigee.View) string { return strings.Join(caWarnings(s.Node, v, now), "\n") }
	v := s.View()
	for _, c := range []struct {
		months int
		want   bool
	}{{-12, false}, {0, true}, {12, true}, {30, false}} {
		if got := said(time.Now().AddDate(0, c.months, 0), v); strings.Contains(got, "site.localhost") != c.want || strings.Contains(got, "perigee cert ca") != c.want {
			t.Errorf("in %d months: %q", c.months, got)
		}
	}
	if w := fmt.Sprint(s.monitor.Status("").Problems); !strings.Contains(w, "perigee cert ca") {
		t.Errorf("status: %q", w)
	}

	fresh := newSingle(t)
	fresh.declare(fresh.pack("site", guest("1"), perigee.Policy{}))
	if got := caWarnings(fresh.Node, fresh.View(), time.Now().AddDate(30, 0, 0)); len(got) > 0 {
		t.Errorf("a new cluster after 30 years: %q", got)
	}
}

// caWarnings returns what a node's status would say about the cluster's CAs at another time.
func caWarnings(n *Node, v *perigee.View, now time.Time) []string {
	s := diagnosis.Snapshot{Now: now, Self: n.Claims(), View: v, State: &diagnosis.StateSurvey{View: v}, Local: n.localFacts(v, now)}
	var warnings []string
	for _, p := range s.Problems() {
		if strings.Contains(p.Message, "the cluster's CA") {
			warnings = append(warnings, p.Message)
		}
	}
	return warnings
}
