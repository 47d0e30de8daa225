package join

import (
	"crypto/ed25519"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/node/peercall"
)

// joined is a member that can admit other nodes.
type joined struct {
	*member.Member
	t        *testing.T
	dir      Dir
	operator ed25519.PrivateKey
	m        *Membership
	server   *Server
	renewer  *Renewer
	Close    func() // releases the directory
}

// first creates a cluster and its first node, without running it.
func first(t *testing.T) *joined {
	t.Helper()
	dir := Dir(filepath.Join(t.TempDir(), "data"))
	founded, err := Create(FoundConfig{Dir: dir, Region: "fra", Domain: "localhost"}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return open(t, dir, founded.Operator)
}

// open opens a member's directory.
func open(t *testing.T, dir Dir, operator ed25519.PrivateKey) *joined {
	t.Helper()
	unlock, err := dir.Lock()
	if err != nil {
		t.Fatal(err)
	}
	s := &joined{t: t, dir: dir, operator: operator, Close: sync.OnceFunc(unlock)}
	t.Cleanup(s.Close)
	if s.m, _, err = dir.Load(); err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	s.server = NewServer(s.m, NewMetrics(prometheus.NewRegistry()), log)
	s.Member = member.Open(t, member.Config{
		Identity: s.m.Identity, Genesis: s.m.GenesisRecord, GossipKey: s.m.GossipKey, Dir: dir.Path("state"), Join: s.server.Handler(peercall.NewPendingWrites()),
	})
	s.server.Connect(s.Gossip, s.Link)
	s.Mux.Handle("POST /reach", s.server.ReachHandler())
	s.renewer = NewRenewer(dir, s.m, s.server, func() time.Time { return s.Clocks().Latest }, func() []string { return nil }, log)
	return s
}

// write writes a record as the operator.
func (s *joined) write(p record.Payload) {
	s.t.Helper()
	_, raw, err := record.Sign(s.operator, s.m.Genesis.Cluster, s.m.Epoch, s.Now(), nil, p)
	if err == nil {
		_, err = s.Submit(s.t.Context(), raw)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// token creates a token that this member redeems. It is valid for an hour unless the record says otherwise.
func (s *joined) token(as record.Token) identity.Token {
	s.t.Helper()
	token, err := identity.NewToken(as.Kind, s.m.GenesisDigest, s.ID(), []string{s.Addr.String()})
	if err != nil {
		s.t.Fatal(err)
	}
	as.Public, as.Signer = token.Key().Public().(ed25519.PublicKey), s.ID()
	if as.Expires == 0 {
		as.Expires = time.Now().Add(time.Hour).Unix()
	}
	s.write(&as)
	return token
}

// node is a token for a machine in a region.
func node(region perigee.Region) record.Token {
	return record.Token{Kind: record.TokenNode, Region: region}
}

// joiner is a machine that wants to join.
func joiner(t *testing.T, token identity.Token) JoinConfig {
	t.Helper()
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	return JoinConfig{Dir: Dir(filepath.Join(t.TempDir(), "data")), Token: token, Socket: socket}
}
