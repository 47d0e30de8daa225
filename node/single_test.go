package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// single is a node that is not running, together with its operator. Tests can inspect the node's own decisions without
// waiting.
type single struct {
	*Node
	t        *testing.T
	dir      join.Dir
	operator ed25519.PrivateKey
}

func newSingle(t *testing.T) *single {
	t.Helper()
	dir := join.Dir(filepath.Join(t.TempDir(), "data"))
	founded, err := join.Create(join.FoundConfig{Dir: dir, Region: "fra", Domain: "localhost"}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	s := &single{t: t, dir: dir, operator: founded.Operator}
	s.open()
	return s
}

// open creates the node, or reopens it after Close.
func (s *single) open() {
	s.t.Helper()
	n, err := New(singleConfig(s.t, s.dir))
	if err != nil {
		s.t.Fatal(err)
	}
	s.Node = n
	s.t.Cleanup(n.Close)
}

// run runs the node. The returned function stops it and waits until it has exited.
func (s *single) run() (stop func() error) {
	s.t.Helper()
	return runNode(s.t, s.Node)
}

func runNode(t *testing.T, n *Node) (stop func() error) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	stop = sync.OnceValue(func() error {
		cancel()
		return <-ended
	})
	t.Cleanup(func() {
		if err := stop(); err != nil && !errors.Is(err, ErrRemoved) {
			t.Errorf("run %s: %v", n.ID(), err)
		}
	})
	member.Wait(t, time.Minute, "the node answers", func() bool {
		_, err := n.Client().Status(t.Context())
		return err == nil
	})
	return stop
}

// person returns the operator, acting through the node.
func (s *single) person() *admin.UserClient {
	s.t.Helper()
	p, err := admin.NewUserClient(s.Client(), s.operator, s.membership.GenesisRecord)
	if err != nil {
		s.t.Fatal(err)
	}
	return p
}

func (s *single) token(spec admin.TokenSpec) identity.Token {
	s.t.Helper()
	token, err := s.person().CreateToken(s.t.Context(), spec)
	if err != nil {
		s.t.Fatal(err)
	}
	return token
}

// joiner is a machine that wants to join.
func joiner(t *testing.T, token identity.Token) join.JoinConfig {
	t.Helper()
	socket, err := ListenMesh("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	return join.JoinConfig{Dir: join.Dir(filepath.Join(t.TempDir(), "data")), Token: token, Socket: socket}
}

func singleConfig(t *testing.T, dir join.Dir) Config {
	return Config{
		Dir: dir, Listen: "127.0.0.1:0", Admit: []string{os.Args[0], "admit"},
		Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
}

func (s *single) pack(name string, wasm []byte, policy perigee.Policy) member.PackedFunction {
	s.t.Helper()
	return member.Pack(s.t, name, wasm, policy)
}

func (s *single) sign(p member.PackedFunction) (rev *perigee.Revision, revision, pointer []byte) {
	s.t.Helper()
	return p.Sign(s.t, s.operator, s.membership.Genesis.Cluster, s.gossip)
}

// deploy performs a complete deploy of a function.
func (s *single) deploy(p member.PackedFunction) *perigee.Revision {
	s.t.Helper()
	rev, revision, pointer := s.sign(p)
	if _, err := s.deployer.Deploy(s.t.Context(), revision, pointer, p.Archive.Open(), func(admin.DeployEvent) {}); err != nil {
		s.t.Fatal(err)
	}
	return rev
}

// declare writes the records only, as if the deploy had gone through other nodes.
func (s *single) declare(p member.PackedFunction) *perigee.Revision {
	s.t.Helper()
	rev, revision, pointer := s.sign(p)
	if _, err := s.gossip.Submit(s.t.Context(), revision, pointer); err != nil {
		s.t.Fatal(err)
	}
	return rev
}

func (s *single) remove(name string) {
	s.t.Helper()
	_, pointer, err := record.Sign(s.operator, s.membership.Genesis.Cluster, 1, s.gossip.Now(), s.gossip.Heads(name), &record.Pointer{Function: name})
	if err == nil {
		_, err = s.gossip.Submit(s.t.Context(), pointer)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// want checks the node's state for a revision, as the cluster sees it.
func (s *single) want(what string, id perigee.RevisionID, warmth perigee.Warmth) {
	s.t.Helper()
	if said := s.View().Observed.Nodes[s.ID()].Revisions[id]; said != warmth {
		s.t.Errorf("%s: the row says %s, want %s", what, said, warmth)
	}
	if _, loaded := s.runtime.Stats(id); loaded != (warmth == perigee.Warm) {
		s.t.Errorf("%s: loaded is %v, want %s", what, loaded, warmth)
	}
}

var guest = wasmtest.Answer

// whole returns the bytes of a function's archive.
func whole(t *testing.T, p member.PackedFunction) []byte {
	t.Helper()
	b, err := io.ReadAll(p.Archive.Open())
	if err != nil {
		t.Fatal(err)
	}
	return b
}
