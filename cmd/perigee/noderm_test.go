package main

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/join"
)

// removalScene is a cluster whose operator has logged in while fra-1 was its only node.
type removalScene struct {
	t             *testing.T
	cluster       *devcluster.Cluster
	dir           string
	first, second string // the addresses of fra-1 and ams-1
}

func newRemovalScene(t *testing.T) *removalScene {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	t.Setenv(homeEnvVar, t.TempDir())

	dir := t.TempDir()
	cluster, err := devcluster.Start(t.Context(), devcluster.Config{
		Dir:       dir,
		Regions:   []perigee.Region{"fra"},
		NoLatency: true,
		Logger:    slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cluster.Close() // a removed node ends with an error

		// A probe of a silent node outlasts its own node for a few seconds, and TestMain would report it.
		stacks := make([]byte, 8<<20)
		for range 200 {
			if !bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte(".probeNode(")) {
				return
			}
			time.Sleep(100 * time.Millisecond)
		}
	})

	token, err := cluster.Operator().CreateToken(t.Context(), admin.TokenSpec{Kind: record.TokenOperator})
	if err != nil {
		t.Fatal(err)
	}
	s := &removalScene{t: t, cluster: cluster, dir: dir}
	s.expect("login "+token.SecretString(), 0, "logged in")
	s.expect("key create --ci", 0, "created key ci")
	s.expect("node rm fra-1", 1, "no other node is reachable")

	if err := cluster.Grow(t.Context(), []perigee.Region{"ams"}); err != nil {
		t.Fatal(err)
	}
	nodes := cluster.Member("ams-1").View().Observed.Nodes
	s.first, s.second = nodes["fra-1"].Addr.String(), nodes["ams-1"].Addr.String()
	return s
}

func (s *removalScene) expect(command string, wantCode int, want string) {
	s.t.Helper()
	code, stdout, stderr := perigeeRun(strings.Fields(command)...)
	if code != wantCode || !strings.Contains(stdout+stderr, want) {
		s.t.Fatalf("%s: exit %d, want %d and %q:\n%s%s", command, code, wantCode, want, stdout, stderr)
	}
}

func (s *removalScene) expectRemoved() {
	s.t.Helper()
	if !s.cluster.Member("ams-1").View().Desired.Revoked["fra-1"] {
		s.t.Error("ams-1 has not revoked fra-1")
	}
	if c, err := loadContext("default"); err != nil || !slices.Equal(c.Addrs, []string{s.second}) || c.Nodes[s.first] != "" {
		s.t.Errorf("the login has the addresses %v of %v, want only %s: %v", c.Addrs, c.Nodes, s.second, err)
	}
}

// steal replaces fra-1 with a server that has its keys and certifies itself under a name. It claims to be the only node,
// and pretends to accept every change.
func (s *removalScene) steal(name perigee.NodeID) {
	must := func(err error) {
		s.t.Helper()
		if err != nil {
			s.t.Fatal(err)
		}
	}
	first := s.cluster.Member("fra-1")
	status, err := first.Client().Status(s.t.Context())
	must(err)
	must(first.Kill())

	m, _, err := join.Dir(filepath.Join(s.dir, "node1")).Load()
	must(err)
	claims := m.Identity.Claims()
	claims.ID = name
	chain, err := m.Signer.IssueNode(status.Cluster, claims, m.Key(), time.Now())
	must(err)
	forged, err := identity.NewNode(status.Cluster, m.Identity.Root(), m.Identity.Key(), chain)
	must(err)

	status.Node, status.Addrs = name, []string{s.first}
	replies := map[string]any{
		"/v1/status":  status,
		"/v1/nodes":   []admin.NodeStatus{},
		"/v1/records": admin.Ack{Stored: []perigee.NodeID{"ams-1"}},
	}
	socket, err := net.ListenPacket("udp", s.first)
	must(err)
	link, err := peerlink.New(peerlink.Config{
		Socket:   socket,
		Identity: forged,
		Addr:     func(perigee.NodeID) (netip.AddrPort, bool) { return netip.AddrPort{}, false },
		Control:  http.NotFoundHandler(),
		Admin: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_ = json.NewEncoder(w).Encode(replies[r.URL.Path]) // the command reports a failure
		}),
		Logger: slog.New(slog.DiscardHandler),
	})
	must(err)

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- link.Run(ctx) }()
	s.t.Cleanup(func() { cancel(); <-done })
}

func TestLoginRemovesTheOnlyNodeThatItKnows(t *testing.T) {
	s := newRemovalScene(t)
	s.expect("node rm fra-1", 0, "may know none of their addresses: ci (")
	s.expectRemoved()
	s.expect("node rm ams-1", 1, "no other node is reachable")
}

func TestStolenSignerCannotPreventItsRevocation(t *testing.T) {
	for _, name := range []perigee.NodeID{"fra-1", "ams-1"} {
		t.Run("posing as "+string(name), func(t *testing.T) {
			s := newRemovalScene(t)
			s.expect("node ls", 0, "ams-1")
			s.steal(name)
			s.expect("node ls", 0, "") // must not make the login forget ams-1

			s.expect("node rm fra-1 --now", 0, "fra-1 removed")
			s.expectRemoved()
		})
	}
}

func TestLoginWithoutTheNameOfAStolenNodeRevokesItThroughAnother(t *testing.T) {
	for name, saved := range map[string]perigee.NodeID{"earlier release": "", "reused address": "fra-0"} {
		t.Run(name, func(t *testing.T) {
			s := newRemovalScene(t)
			c, err := loadContext("default")
			if err != nil {
				t.Fatal(err)
			}
			c.Addrs, c.Nodes = []string{s.first, s.second}, nil
			if saved != "" {
				c.Nodes = map[string]perigee.NodeID{s.first: saved}
			}
			if err := c.save(); err != nil {
				t.Fatal(err)
			}

			s.steal("fra-1")
			s.expect("node rm fra-1 --now", 0, "fra-1 removed")
			s.expectRemoved()
		})
	}
}

func TestOperatorNamesTheNodeThatAStolenOneHides(t *testing.T) {
	s := newRemovalScene(t)
	s.steal("fra-1")
	s.expect("node rm fra-1 --now", 1, addrsEnvVar)

	t.Setenv(addrsEnvVar, s.second)
	s.expect("node rm fra-1 --now", 0, "fra-1 removed")
	s.expectRemoved()
}

func TestCommandsLeaveARevokedNodeThatKeepsRunning(t *testing.T) {
	s := newRemovalScene(t)
	s.expect("node ls", 0, "ams-1")
	code, credential, stderr := perigeeRun("key", "create", "--ci", "--name", "rotation", "--addr", s.first)
	login, err := loadContext("default")
	if code != 0 || err != nil {
		t.Fatal(stderr, err)
	}

	s.steal("fra-1")
	s.expect("node rm fra-1 --now", 0, "fra-1 removed")
	if err := login.save(); err != nil { // a colleague's login still has the address
		t.Fatal(err)
	}

	dir := operatorShell{&commandCluster{t: t}}.project("shop")
	value := filepath.Join(t.TempDir(), "secrets.env")
	for name, variable := range map[string]string{"LOGIN": "", "CI": strings.TrimSpace(credential)} {
		t.Run(name, func(t *testing.T) {
			if variable != "" {
				t.Setenv(credentialEnvVar, variable)
			}
			write(t, value, name+"=rotated\n")
			code, _, stderr := perigeeRun("secret", "import", "shop", value, "--dir", dir)
			if code != 0 || s.cluster.Member("ams-1").View().Desired.Secrets["shop"][name] == nil {
				t.Errorf("ams-1 lacks the secret after exit %d: %s", code, stderr)
			}
		})
	}
	s.expectRemoved()
}

func TestStrandedKeysAreOlderThanEveryRemainingNode(t *testing.T) {
	at := func(hour int64) time.Time { return time.Unix(hour*3600, 0) }
	tokens := []admin.TokenStatus{
		{Kind: record.TokenOperator, Redeemed: "own", UsedAt: at(1)},
		{Kind: record.TokenDeploy, Redeemed: "early", UsedAt: at(1)},
		{Kind: record.TokenDeploy, Redeemed: "revoked", UsedAt: at(1), KeyRevoked: true},
		{Kind: record.TokenDeploy},
		{Kind: record.TokenNode, Redeemed: "second", UsedAt: at(2)},
		{Kind: record.TokenDeploy, Redeemed: "late", UsedAt: at(3)},
	}
	nodes := make([]admin.NodeStatus, 2)
	nodes[0].ID, nodes[0].State = "first", perigee.NodeAlive
	nodes[1].ID, nodes[1].State = "second", perigee.NodeAlive

	for removed, want := range map[perigee.NodeID][]string{"first": {"early"}, "second": nil} {
		if got := strandedKeys(tokens, nodes, removed, "own"); !slices.Equal(got, want) {
			t.Errorf("without %s: got %v, want %v", removed, got, want)
		}
	}
}

func TestRemovalWaitsForCodeThatAnotherNodeIsGoingToCopy(t *testing.T) {
	nodes := make([]admin.NodeStatus, 3)
	nodes[0].ID, nodes[0].State = "old", perigee.NodeAlive
	nodes[1].ID, nodes[1].State = "new", perigee.NodeAlive
	nodes[2].ID, nodes[2].State = "dead", perigee.NodeDead
	nodes[0].Revisions = map[perigee.RevisionID]perigee.Warmth{"copied": perigee.Warm, "pending": perigee.Held, "pinned": perigee.Warm, "earlier": perigee.Held}
	nodes[1].Revisions = map[perigee.RevisionID]perigee.Warmth{"copied": perigee.Held}
	nodes[2].Revisions = map[perigee.RevisionID]perigee.Warmth{"pending": perigee.Warm, "lost": perigee.Warm}

	var functions []admin.FunctionStatus
	for _, name := range []string{"copied", "pending", "pinned", "lost"} {
		fn := admin.FunctionStatus{Function: &perigee.Function{Name: name, Live: &perigee.Revision{ID: perigee.RevisionID(name)}}}
		fn.Plan.Replicas = []perigee.NodeID{"new", "old"}
		functions = append(functions, fn)
	}
	functions[0].Kept = []*perigee.Revision{{ID: "earlier"}}
	functions[2].Plan.Replicas = []perigee.NodeID{"old"}

	if live, kept := codeOnlyOn("old", nodes, functions); !slices.Equal(live, []string{"pending"}) || !slices.Equal(kept, []string{"copied"}) {
		t.Errorf("got the live revisions of %v, and the kept ones of %v", live, kept)
	}
	if live, kept := codeOnlyOn("dead", nodes, functions); len(live)+len(kept) > 0 {
		t.Errorf("the removal of a dead node waits for %v and %v", live, kept)
	}
}
