package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
)

// A node restarts after forty days. The peers from its join have changed their addresses, which it learned before it
// was shut down.
func TestNodeRejoinsAfterLongAbsence(t *testing.T) {
	for name, removed := range map[string]bool{"a member": false, "a removed one": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := join.Dir(filepath.Join(t.TempDir(), "data"))
			founded, err := join.Create(join.FoundConfig{Dir: dir, Region: "fra", Domain: "localhost"}, time.Now().AddDate(-1, 0, 0))
			if err != nil {
				t.Fatal(err)
			}
			a := &single{t: t, dir: dir, operator: founded.Operator}
			a.open()
			if err := a.certRenewer.Renew(t.Context()); err != nil {
				t.Fatal(err)
			}
			a.run()
			cfg := joiner(t, a.token(node("wdc")))
			if _, err := join.Join(t.Context(), cfg); err != nil {
				t.Fatal(err)
			}
			b, err := New(singleConfig(t, cfg.Dir))
			if err != nil {
				t.Fatal(err)
			}
			stop := runNode(t, b)
			known, addr := filepath.Join(cfg.Dir.Path("state"), "peers.json"), a.cfg.Socket.LocalAddr().String()
			member.Wait(t, time.Minute, "it notes its peers", func() bool {
				text, _ := os.ReadFile(known)
				return strings.Contains(string(text), addr)
			})
			if err := stop(); err != nil {
				t.Fatal(err)
			}

			old := time.Now()
			if !removed {
				old = old.AddDate(0, 0, -40)
			}
			chain, err := a.membership.Signer.IssueNode(a.membership.Genesis.Cluster, b.Claims(), b.membership.Key(), old)
			if err != nil {
				t.Fatal(err)
			}
			seeds := b.seedFile
			seeds.Seeds = seeds.Seeds[:1]
			seeds.Seeds[0].Addr = "127.0.0.1:1"
			text, err := record.Marshal(seeds)
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(cfg.Dir.SaveChain(chain), os.WriteFile(cfg.Dir.Path("seeds.rec"), digest.AppendChecksumLine(text), 0o600)); err != nil {
				t.Fatal(err)
			}
			if removed {
				if _, err := a.person().Revoke(t.Context(), record.Revoke{Node: b.ID()}); err != nil {
					t.Fatal(err)
				}
			}
			again, err := New(singleConfig(t, cfg.Dir))
			if err != nil {
				t.Fatal(err)
			}
			ended := make(chan error, 1)
			ctx, end := context.WithCancel(context.Background())
			defer end()
			go func() { ended <- again.Run(ctx) }()
			if removed {
				select {
				case err := <-ended:
					if !errors.Is(err, ErrRemoved) {
						t.Errorf("it ended with %v", err)
					}
				case <-time.After(time.Minute):
					t.Error("it goes on")
				}
				return
			}
			member.Wait(t, time.Minute, "it is back", func() bool {
				p := a.View().Observed.Nodes[b.ID()]
				return time.Until(again.membership.Identity.Expires()) > 0 && p != nil && p.State == perigee.NodeAlive
			})
			end()
			if err := <-ended; err != nil {
				t.Error(err)
			}
			s := a.monitor.Status("")
			isIsolated := func(p admin.Problem) bool {
				return p.Kind == admin.ProblemNodeIsolated && strings.Contains(p.Message, "peers = ")
			}
			if s.Nodes != 2 || s.Alive != 1 || !slices.ContainsFunc(s.Problems, isIsolated) {
				t.Errorf("when it is off, %d of %d nodes are alive, and status says %+v", s.Alive, s.Nodes, s.Problems)
			}
		})
	}
}
