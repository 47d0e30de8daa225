package certs

import (
	"context"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/acme/acmetest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
)

// site is a member that has certificates, and may order them.
type site struct {
	*member.Member
	*member.Cluster
	t        *testing.T
	config   Config
	issuer   *Issuer
	webCerts *Certs
}

func newSite(t *testing.T, c *member.Cluster, m *member.Member, client *acme.Client) *site {
	s := &site{Member: m, Cluster: c, t: t, config: Config{Identity: m.Identity, Epoch: 1, Gossip: m.Gossip, Control: m.Link.Control, Logger: m.Log}}
	if m == c.First {
		s.config.CA = c.WebCA
	}
	s.issuer, s.webCerts = NewIssuer(s.config, client), NewCerts(s.config)
	s.issuer.Handle(m.Mux, func(h http.Handler) http.Handler { return h })
	return s
}

// alone returns the only member of a cluster, without running it.
func alone(t *testing.T) *site {
	c := member.New(t, "localhost")
	return newSite(t, c, c.First, nil)
}

// follow decrypts the certificates and keys in the View.
func (s *site) follow(ctx context.Context) error {
	for changed := s.Watch(ctx); ctx.Err() == nil; <-changed {
		s.webCerts.Update(s.View().Desired.Web)
	}
	return nil
}

// certified runs a cluster with a public domain whose nodes order certificates from a CA. It has one node, plus one for
// each region in others.
func certified(t *testing.T, ca *acmetest.CA, others ...perigee.Region) (s *site, rest []*site) {
	t.Helper()
	c := member.New(t, "shop.example")
	client, err := acme.New(acme.Config{Directory: ca.Directory(), Logger: c.First.Log})
	if err != nil {
		t.Fatal(err)
	}
	s = newSite(t, c, c.First, client)
	s.Start(s.issuer.Run, s.follow)
	for _, region := range others {
		n := newSite(t, c, c.Add(region, perigee.RoleIssuer), nil)
		n.Start(n.issuer.Run, n.follow)
		rest = append(rest, n)
	}
	member.Wait(t, time.Minute, "all know each other", func() bool {
		return !slices.ContainsFunc(append(rest, s), func(n *site) bool { return len(availableIssuers(n.View())) != len(others)+1 })
	})
	return s, rest
}

// declare writes the records that make a function live.
func (s *site) declare(name string, policy perigee.Policy) {
	s.t.Helper()
	revision := s.Write(&record.Revision{Manifest: perigee.Manifest{Name: name, Wasm: "a.wasm", Placement: policy}, Bundle: perigee.Digest{1}, Size: 5})
	s.Write(&record.Pointer{Function: name, Revision: revision}, s.Heads(name)...)
}
