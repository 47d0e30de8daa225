package project

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/storage/kv"
)

func TestObjectsAndTheirCodeGoWhereTheyAreUsed(t *testing.T) {
	need.Long(t)
	cluster, err := devcluster.Start(t.Context(), devcluster.Config{
		Dir: t.TempDir(), CodeDir: enginetest.CodeDir(t), Admit: []string{os.Args[0], "admit"}, NoLatency: true,
		Regions: []perigee.Region{"wdc", "fra", "osa", "tok"}, Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	archive, err := txtar.ParseFile("testdata/resident/locality.txtar")
	if err != nil {
		t.Fatal(err)
	}
	tree := files{}
	for _, f := range archive.Files {
		tree[f.Name] = string(f.Data)
	}
	s := localitySession{objectSession{&session{t: t, cluster: cluster, dir: tree.write(t)}}}
	s.deploy("rooms", "")
	wdc, fra, tok := cluster.Member("wdc-1"), cluster.Member("fra-1"), cluster.Member("tok-1")
	s.check(wdc.Client().MoveState(t.Context(), s.function, wdc.ID()))
	s.check(wdc.Client().MoveStateAutomatically(t.Context(), s.function))
	poll.Until(t, "no node reports a chosen primary", func() bool {
		return !slices.ContainsFunc(tok.View().Observed.ByID(), func(p *perigee.Peer) bool { return p.Objects[s.function]&perigee.ObjectsPinned != 0 })
	})

	// Both classes start beside the database. Only the one that does not use it leaves, since Tokyo has a voter nearby.
	s.contains("report", s.get(tok, "/Report/daily/count"), "1")
	s.contains("room", s.get(tok, "/Room/lobby/count"), "1")
	s.connectTo(tok, "/Room/lobby/socket")
	s.awaitObjectOn(tok, "Room")
	poll.Until(t, "the primary claims the reports", func() bool {
		return tok.View().Observed.Nodes[wdc.ID()].Objects["rooms/Report"]&perigee.ObjectsBound != 0
	})
	s.awaitObjectOn(wdc, "Report")

	s.checkOutputStaysInJurisdiction(fra, tok)

	redeploy := func(old, replacement string) {
		const manifest = "rooms/perigee.toml"
		s.check(os.WriteFile(filepath.Join(s.dir, manifest), []byte(strings.Replace(tree[manifest], old, replacement, 1)), 0o644))
		if text := s.deployError("rooms", func(*perigee.Manifest) {}); text != "" {
			t.Fatal(text)
		}
	}
	redeploy("[objects.Room]", "[objects.Channel]\nnamespace = 'Room'")
	s.expect([]string{"POLL", "/Room/lobby/read"}, "200 channel 1")
	redeploy(`bindings = ["Room"]`, "deleted = true")
	poll.Until(t, "the cell in Tokyo has retired the class", func() bool {
		all, _ := tok.Client().State(t.Context(), s.function)
		return slices.ContainsFunc(all.Objects, func(k perigee.KeptStore) bool {
			return k.Bucket == "Room" && k.Cell > 0 && k.Node == tok.ID() && !k.Until.IsZero()
		})
	})
	s.rollBack("<nil>")
	s.expect([]string{"POLL", "/Room/lobby/read"}, "200 channel 1")

	redeploy("[sql.db]", "object_placement = 'primary'\n[sql.db]")
	s.awaitObjectOn(wdc, "Room")
	s.expect([]string{"POLL", "/Room/lobby/read"}, "200 room 1")
	s.expect([]string{"POLL", "/Room/alice/read/eu"}, "200 room 1")
}

type localitySession struct{ objectSession }

func (s localitySession) awaitObjectOn(m *devcluster.Member, class string) {
	s.t.Helper()
	poll.Until(s.t, "a "+class+" is on "+string(m.ID()), func() bool {
		all, _ := m.Client().State(s.t.Context(), s.function)
		return slices.ContainsFunc(all.Objects, func(k perigee.KeptStore) bool {
			return k.Bucket == class && k.Node == m.ID() && k.Role == kv.KeptPrimary && k.Keys > 0
		})
	})
}

func (s localitySession) checkOutputStaysInJurisdiction(inside, outside *devcluster.Member) {
	ctx := s.t.Context()
	s.expect([]string{"POLL", "/Room/alice/read/eu"}, "200 room")
	s.contains("count", s.get(outside, "/Room/alice/count/eu"), "1")
	s.contains("failure", s.get(outside, "/Room/alice/fail/eu"), "private failure")
	output := func(m *devcluster.Member) string {
		var all strings.Builder
		out := json.NewEncoder(&all)
		s.check(m.Client().Logs(ctx, s.function, admin.LogsQuery{}, func(e admin.LogEvent) error { return out.Encode(e) }))
		s.check(m.Client().Tail(ctx, admin.TailQuery{Last: 100, Method: []string{"RPC", "EXCEPTION"}}, func(e admin.TailEvent) error { return out.Encode(e) }))
		status, err := m.Client().ClusterStatus(ctx)
		s.check(err)
		s.check(out.Encode(status))
		return all.String()
	}
	poll.Until(s.t, "the output is shown inside", func() bool {
		got := output(inside)
		return strings.Contains(got, "private line of alice") && strings.Contains(got, "/Room/alice") && strings.Contains(got, "jurisdiction eu")
	})
	poll.Until(s.t, "logs and tail explain the gap outside", func() bool {
		got := output(outside)
		if strings.Contains(got, "alice") || strings.Contains(got, "private ") {
			s.t.Fatalf("%s relays %s", outside.ID(), got)
		}
		return strings.Count(got, "that stay in eu27") == 2
	})
	fn, _, err := outside.Client().Function(ctx, s.function)
	s.check(err)
	s.contains("relay", string(fn.LogRelay), string(inside.ID()))
}
