// Package member creates lightweight cluster members for tests that need peer links and records but not a whole
// node. Each member has an identity, a loopback port and gossip.
package member

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/peercall"
)

// Member is a cluster member. It serves its peers after Start is called.
type Member struct {
	*gossip.Gossip
	Identity *identity.Node
	Link     *peerlink.Link
	Addr     netip.AddrPort
	Mux      *http.ServeMux // handles control requests, including gossip
	Log      *slog.Logger
	t        testing.TB
}

// Config configures a Member.
type Config struct {
	Identity  *identity.Node
	Genesis   []byte
	GossipKey []byte
	Dir       string         // directory in which the member stores its records
	Seed      netip.AddrPort // an existing member to contact; zero for the first member
	Join      http.Handler   // serves the join protocol; nil disables joining
}

// Open creates a member without starting it.
func Open(t testing.TB, cfg Config) *Member {
	t.Helper()
	m := &Member{
		Identity: cfg.Identity,
		Mux:      http.NewServeMux(),
		Log:      slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError})),
		t:        t,
	}
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	m.Addr = socket.LocalAddr().(*net.UDPAddr).AddrPort()
	m.Link, err = peerlink.New(peerlink.Config{
		Socket:   socket,
		Identity: cfg.Identity,
		Allow:    func(perigee.NodeClaims) error { return nil },
		Addr:     m.peerAddr,
		Hops:     http.NotFoundHandler(),
		Control:  m.Mux,
		Join:     cfg.Join,
		Logger:   m.Log,
	})
	if err != nil {
		t.Fatal(err)
	}
	m.Gossip, err = gossip.New(gossip.Config{
		Identity:      cfg.Identity,
		Genesis:       cfg.Genesis,
		Dir:           cfg.Dir,
		Mesh:          peercall.Mesh{Link: m.Link, Ended: func(error) {}},
		Peer:          peercall.PeerOf,
		Advertise:     m.Addr,
		GossipKey:     cfg.GossipKey,
		CheckManifest: func(*perigee.Manifest) error { return nil },
		Logger:        m.Log,
		Seeds: func() []netip.AddrPort {
			if cfg.Seed.IsValid() {
				return []netip.AddrPort{cfg.Seed}
			}
			return nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	m.Mux.Handle("/gossip/", m.Handler())
	return m
}

func (m *Member) peerAddr(id perigee.NodeID) (netip.AddrPort, bool) {
	p := m.View().Observed.Nodes[id]
	if p == nil {
		return netip.AddrPort{}, false
	}
	return p.Addr, true
}

// ID returns the member's name.
func (m *Member) ID() perigee.NodeID { return m.Identity.Claims().ID }

// Start runs the member and the given services until the test ends. The services stop first.
func (m *Member) Start(parts ...func(context.Context) error) {
	var stops []func()
	for _, run := range append([]func(context.Context) error{m.Link.Run, m.Run}, parts...) {
		ctx, cancel := context.WithCancel(context.Background())
		var ended sync.WaitGroup
		ended.Go(func() { _ = run(ctx) })
		stops = append(stops, func() {
			cancel()
			ended.Wait()
		})
	}
	m.t.Cleanup(func() {
		for i := range stops {
			stops[len(stops)-1-i]()
		}
	})
}

// Cluster holds the credentials of the operator and the first signer.
type Cluster struct {
	Operator  ed25519.PrivateKey
	Signer    *identity.Authority
	WebCA     *identity.Authority
	First     *Member
	id        perigee.ClusterID
	genesis   []byte
	gossipKey []byte
	t         testing.TB
}

// New creates a cluster with one member, fra-1, which has the signer and issuer roles.
func New(t testing.TB, domain string) *Cluster {
	t.Helper()
	c := &Cluster{id: identity.NewClusterID(), gossipKey: make([]byte, 32), t: t}
	var err error
	must := func() {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	now := time.Now()
	c.Operator, err = identity.NewKey()
	must()
	c.Signer, err = identity.NewRoot(c.id, now)
	must()
	c.WebCA, err = identity.NewWebRoot(c.id, now)
	must()
	_, c.genesis, err = record.Sign(c.Operator, c.id, 1, record.HLCAt(now), nil, &record.Genesis{
		Cluster:  c.id,
		Domain:   domain,
		Operator: c.Operator.Public().(ed25519.PublicKey),
		Root:     c.Signer.Cert().Raw,
		WebRoot:  c.WebCA.Cert().Raw,
	})
	must()
	claims := perigee.NodeClaims{ID: "fra-1", Region: "fra", Roles: []perigee.Role{perigee.RoleSigner, perigee.RoleIssuer}}
	c.First = Open(t, Config{
		Identity:  c.issueIdentity(claims),
		Genesis:   c.genesis,
		GossipKey: c.gossipKey,
		Dir:       t.TempDir(),
	})
	return c
}

// issueIdentity creates a node's key and certificate.
func (c *Cluster) issueIdentity(claims perigee.NodeClaims) *identity.Node {
	c.t.Helper()
	key, err := identity.NewKey()
	if err != nil {
		c.t.Fatal(err)
	}
	chain, err := c.Signer.IssueNode(c.id, claims, key.Public().(ed25519.PublicKey), time.Now())
	if err != nil {
		c.t.Fatal(err)
	}
	node, err := identity.NewNode(c.id, c.Signer.Cert(), key, chain)
	if err != nil {
		c.t.Fatal(err)
	}
	return node
}

// Add creates and admits a member named <region>-1.
func (c *Cluster) Add(region perigee.Region, roles ...perigee.Role) *Member {
	c.t.Helper()
	claims := perigee.NodeClaims{ID: perigee.NodeID(region) + "-1", Region: region, Roles: roles}
	node := c.issueIdentity(claims)
	public := node.Key().Public().(ed25519.PublicKey)
	token, err := identity.NewKey()
	if err != nil {
		c.t.Fatal(err)
	}
	c.Write(&record.Token{
		Kind:    record.TokenNode,
		Public:  token.Public().(ed25519.PublicKey),
		Signer:  c.First.ID(),
		Expires: time.Now().Add(time.Hour).Unix(),
		Region:  region,
		Roles:   roles,
	})
	c.signAndSubmit(c.First.Identity.Key(), &record.Redeem{
		Token:  record.KeyIDOf(token.Public().(ed25519.PublicKey)),
		Public: public,
		Node:   claims.ID,
		Chain:  c.First.Identity.Chain(),
		Proof:  ed25519.Sign(token, record.RedeemMessage(c.id, public, claims.ID)),
	})
	return Open(c.t, Config{
		Identity:  node,
		Genesis:   c.genesis,
		GossipKey: c.gossipKey,
		Dir:       c.t.TempDir(),
		Seed:      c.First.Addr,
	})
}

// Write submits an operator-signed record to the first member and returns its digest.
func (c *Cluster) Write(p record.Payload, parents ...perigee.Digest) perigee.Digest {
	c.t.Helper()
	return c.signAndSubmit(c.Operator, p, parents...)
}

func (c *Cluster) signAndSubmit(key ed25519.PrivateKey, p record.Payload, parents ...perigee.Digest) perigee.Digest {
	c.t.Helper()
	_, raw, err := record.Sign(key, c.id, 1, c.First.Now(), parents, p)
	if err == nil {
		_, err = c.First.Submit(c.t.Context(), raw)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return record.ID(raw)
}
