package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// trapOnLongPath returns a guest that traps if the request's path is longer than limit, and otherwise responds with text.
func trapOnLongPath(text string, limit int) []byte {
	const greater, cond, unreachable, end = 0x4b, "\x04\x40", 0x00, 0x0b
	var m wasmtest.Module
	uri, write := m.Import("http_handler", "get_uri", "ii:i"), m.Import("http_handler", "write_body", "iii:")
	m.Memory(1, 0)
	m.Data(0, text)
	m.Export("handle_request", 0, m.Func(":I", 0,
		wasmtest.Const(100), wasmtest.Const(100), wasmtest.Call(uri), wasmtest.Const(limit), greater, cond, unreachable, end,
		wasmtest.Const(1), wasmtest.Const(0), wasmtest.Const(len(text)), wasmtest.Call(write), wasmtest.Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// splitFixture is a cluster with a function "shop" whose clients are identified by a header.
type splitFixture struct {
	*devcluster.Cluster
	t *testing.T
}

func (f splitFixture) must(_ admin.Deployed, err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f splitFixture) deploySplit(fn function, percent float64, regions ...string) (admin.Deployed, error) {
	body := fn.Open()
	defer body.Close()
	split := &perigee.SplitSettings{Percent: percent, Regions: regions, MaxErrors: perigee.DefaultSplitMaxErrors, Key: "header:User"}
	return f.Operator().DeployWith(f.t.Context(), admin.DeployOptions{Split: split}, fn.Manifest, fn.Digest, perigee.Bytes(fn.Size), body, nil)
}

// await waits until every running node has a split for which ok returns true.
func (f splitFixture) await(what string, ok func(*placement.Split) bool) {
	f.t.Helper()
	eventually(f.t, time.Minute, what, func() error {
		for _, m := range f.Members() {
			if !m.Running() {
				continue
			}
			if s, _, err := m.Client().Function(f.t.Context(), "shop"); err != nil {
				return err
			} else if s.SplitStatus == nil || !ok(s.SplitStatus) {
				return fmt.Errorf("%s has the split %+v", m.ID(), s.SplitStatus)
			}
		}
		return nil
	})
}

// bodies requests a path through one gateway for each of n clients. It returns the bodies, or "error" for a 5xx status.
func (f splitFixture) bodies(m *devcluster.Member, path string, n int) (out []string) {
	f.t.Helper()
	client := f.Client(m)
	defer client.CloseIdleConnections()
	for i := range n {
		r, _ := http.NewRequestWithContext(f.t.Context(), http.MethodGet, "https://shop.localhost"+path, nil)
		r.Header.Set("User", fmt.Sprint("user-", i))
		resp, err := client.Do(r)
		if err != nil {
			f.t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode >= 500 {
			body = []byte("error")
		}
		out = append(out, string(body))
	}
	return out
}

// expect checks that, on every running gateway, exactly the clients selected by the split get the body "new".
func (f splitFixture) expect(s *placement.Split) {
	f.t.Helper()
	for _, m := range f.Members() {
		if !m.Running() {
			continue
		}
		for i, got := range f.bodies(m, "/", 60) {
			want := "old"
			if s.Running() && s.Covers(m.Region(), perigee.BuiltinRegions()) && s.Selects(fmt.Sprint("user-", i)) {
				want = "new"
			}
			if got != want {
				f.t.Fatalf("client %d got %q from %s, want %q with the split %+v", i, got, m.ID(), want, s)
			}
		}
	}
}

func (f splitFixture) split() *placement.Split { return status(f.t, f.Operator(), "shop").SplitStatus }

// TestTrafficSplitCanBeRolledBackOrPromoted follows a function through a split that is rolled back and one that is
// promoted. The function does not run in wdc, so that gateway forwards the requests of both revisions.
func TestTrafficSplitCanBeRolledBackOrPromoted(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	f := splitFixture{cluster(t, "fra", "fra", "wdc"), t}
	op, ctx, wdc := f.Operator(), t.Context(), f.Members()[2]
	policy := perigee.Policy{Pin: []string{"fra"}, Warm: map[string]int{"fra": 2}}
	bad := pack(t, "shop", trapOnLongPath("new", len("/")), policy)
	_, err := f.deploySplit(bad, 30)
	wantError(t, "splitting a new function", err, "without --split first")
	old := deploy(t, f.Cluster, pack(t, "shop", trapOnLongPath("old", len("/new")), policy))
	_, err = f.deploySplit(pack(t, "shop", nil, perigee.Policy{}), 30)
	wantError(t, "splitting with another placement", err, "key placement differs")
	_, err = f.deploySplit(bad, 30, "syd")
	wantError(t, "splitting in an empty region", err, "no node in syd")

	f.must(f.deploySplit(bad, 30, "wdc"))
	f.await("the split runs", (*placement.Split).Running)
	f.expect(f.split())
	f.must(op.ChangeSplit(ctx, "shop", func(s *perigee.SplitSettings) { s.Percent, s.Regions = 50, nil }))
	f.await("the share rises", func(s *placement.Split) bool { return s.Percent == 50 })
	if again, err := f.deploySplit(bad, 50); err != nil || again.Changed {
		t.Errorf("repeating the deploy returned %+v, %v, want no change", again, err)
	}
	f.expect(f.split())

	// Both revisions fail on this path, so it is no reason to roll back.
	f.bodies(wdc, "/both", 60)
	f.await("all errors are counted", func(s *placement.Split) bool { return s.Total.Live.Errors+s.Total.Candidate.Errors == 60 })
	if s := f.split(); !s.Running() || s.ExcessErrors() != "" || s.Total.Candidate.Errors == 0 {
		t.Fatalf("after errors of both revisions, the split is %+v", s)
	}

	eventually(t, time.Minute, "the split is rolled back", func() error {
		if f.bodies(wdc, "/new", 100); f.split().State != placement.SplitRolledBack {
			return fmt.Errorf("%+v", f.split())
		}
		return nil
	})
	rolledBack := func(s *placement.Split) bool { return s.State == placement.SplitRolledBack && !s.RolledBackAt.IsZero() }
	f.await("all nodes know", rolledBack)
	f.expect(nil)
	_, err = op.FinishSplit(ctx, "shop", admin.DeployOptions{})
	wantError(t, "promoting the rolled back candidate", err, "requests failed", "--rollout all")

	// A restore must not revive the candidate, although the backup lacks the verdict.
	stream, err := op.Backup(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	file, _ := io.ReadAll(stream)
	dir := node.Dir(t.TempDir())
	restored, err := join.Restore(ctx, join.RestoreConfig{FoundConfig: node.FoundConfig{Dir: dir, Region: "fra"}, Operator: op.Key, Backup: bytes.NewReader(file)})
	if err != nil {
		t.Fatal(err)
	}
	n, err := node.New(node.SingleConfig(t, dir))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if fn := n.View().Desired.Functions["shop"]; fn.Live.ID != old.Revision || fn.Split != nil || len(restored.EndedSplits) != 1 {
		t.Errorf("restored revision %s with split %+v, want %s without one", fn.Live.ID, fn.Split, old.Revision)
	}

	if back, err := op.Rollback(ctx, "shop", admin.DeployOptions{}); err != nil || back.Revision != old.Revision || !back.Changed {
		t.Fatalf("ending the split returned %+v, %v, want revision %s", back, err, old.Revision)
	}
	good, err := f.deploySplit(pack(t, "shop", trapOnLongPath("new", 100), policy), 50)
	f.must(good, err)
	f.await("the second split runs", func(s *placement.Split) bool { return s.Candidate == good.Revision && s.Running() })
	oncall := login(t, f.Cluster, f.Members()[0], record.TokenDeploy, record.Scope{Functions: []string{"shop"}, PlacementOnly: true})
	_, err = oncall.Rollback(ctx, "shop", admin.DeployOptions{})
	wantError(t, "aborting with a placement-only key", err, "not its traffic split")
	if _, err := oncall.SetPlacement(ctx, "shop", &perigee.Policy{Pin: []string{"fra"}}, ""); err != nil {
		t.Fatal(err)
	}
	if s := f.split(); !s.Running() {
		t.Fatalf("after a change of placement, the split is %+v", s)
	}
	f.expect(f.split())
	f.must(op.FinishSplit(ctx, "shop", admin.DeployOptions{}))
	served(t, f.Cluster, "shop", "new")
	f.must(op.Rollback(ctx, "shop", admin.DeployOptions{}))
	served(t, f.Cluster, "shop", "old")
}

// TestSplitRollbackSurvivesRestart also checks that the candidate can still be forced to go live.
func TestSplitRollbackSurvivesRestart(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	f := splitFixture{cluster(t, "fra"), t}
	m := f.Members()[0]
	deploy(t, f.Cluster, pack(t, "shop", wasmtest.Answer("old"), perigee.Policy{}))
	bad, err := f.deploySplit(pack(t, "shop", trapOnLongPath("new", len("/")), perigee.Policy{}), 50)
	f.must(bad, err)
	f.await("the split runs", (*placement.Split).Running)
	f.bodies(m, "/new", 100)
	f.await("the split is rolled back", func(s *placement.Split) bool { return s.State == placement.SplitRolledBack })
	before := f.split()
	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := f.Restart(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	f.await("the verdict is back", func(s *placement.Split) bool {
		if s.Running() {
			t.Fatal("the candidate runs again after the restart")
		}
		return s.State == placement.SplitRolledBack && s.Reason == before.Reason
	})
	served(t, f.Cluster, "shop", "old")
	f.expect(nil)
	eventually(t, time.Minute, "the forced promotion is accepted", func() error {
		_, err := f.Operator().Promote(t.Context(), "shop", bad.Revision, admin.DeployOptions{Rollout: placement.RolloutAll})
		return err
	})
	served(t, f.Cluster, "shop", "new")
}

// TestNewRevisionInTrafficSplitRunsOnColdReplicaWithSecrets runs a candidate on a replica that only stores it, and checks what may
// change a split.
func TestNewRevisionInTrafficSplitRunsOnColdReplicaWithSecrets(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	f := splitFixture{cluster(t, "fra", "wdc"), t}
	op, ctx := f.Operator(), t.Context()
	policy := perigee.Policy{Warm: map[string]int{"fra": 1, "wdc": 0}}
	moved := pack(t, "shop", wasmtest.Answer("moved"), policy)
	moved.Routes = []perigee.Route{{Host: "other.localhost"}}
	otherRoutes, _, err := deployAs(ctx, op, moved)
	f.must(otherRoutes, err)
	_, _, err = deployAs(ctx, op, pack(t, "shop", wasmtest.Answer("old"), policy))
	noError(t, err)
	candidate := pack(t, "shop", wasmtest.Environ(), policy)
	candidate.Steer, candidate.Secrets = "force", []string{"TOKEN"}
	setSecret := func(value string) {
		_, _, err := op.SetSecret(ctx, "shop", "TOKEN", []byte(value), &policy)
		noError(t, err)
	}
	setSecret("one")
	f.must(f.deploySplit(candidate, 100))
	f.await("the split runs", (*placement.Split).Running)
	before := status(t, op, "shop")
	if !slices.ContainsFunc(before.Replicas, func(h admin.Replica) bool { return h.Node == "wdc-1" && h.Wanted == perigee.Held }) {
		t.Fatalf("wdc-1 is not a cold replica: %+v", before.Replicas)
	}
	for _, value := range []string{"one", "two"} {
		setSecret(value)
		eventually(t, time.Minute, "the candidate runs in wdc with the secret", func() error {
			if body := f.bodies(f.Members()[0], "/?perigee-force=wdc", 1)[0]; !strings.Contains(body, "TOKEN="+value) {
				return fmt.Errorf("got %q", body)
			}
			return nil
		})
	}
	eventually(t, time.Minute, "wdc-1 has loaded the candidate", func() error {
		if w := f.Members()[1].View().Observed.Nodes["wdc-1"].Revisions[before.Split.Candidate.ID]; w != perigee.Warm {
			return fmt.Errorf("it is %v", w)
		}
		return nil
	})

	// Records that bypass the checks of the commands must not change the split in forbidden ways.
	recordOf := func(id perigee.RevisionID) perigee.Digest {
		return before.Revisions[slices.IndexFunc(before.Revisions, func(r admin.RevisionStatus) bool { return r.ID == id })].Record
	}
	oncall := login(t, f.Cluster, f.Members()[0], record.TokenDeploy, record.Scope{Functions: []string{"shop"}, PlacementOnly: true})
	ptr := &record.Pointer{Function: "shop", Revision: recordOf(before.Live.ID), Placement: &perigee.Policy{}}
	_, err = oncall.Place(ctx, signAs(t, oncall, before.Heads, ptr))
	noError(t, err)
	after := status(t, op, "shop")
	if after.Placement == nil || after.Split == nil {
		t.Fatalf("a placement-only key left the placement %+v and the split %+v", after.Placement, after.Split)
	}
	ptr.Split = &record.Split{Revision: recordOf(otherRoutes.Revision), Settings: before.Split.SplitSettings}
	_, err = op.Submit(ctx, signAs(t, op, after.Heads, ptr))
	noError(t, err)
	if s := f.split(); s != nil {
		t.Errorf("a revision with other routes became the candidate: %+v", s)
	}
}

// guardedFiles is a guest that passes requests on to its static files, but refuses paths longer than limit.
func guardedFiles(limit int) []byte {
	const greater, cond, ret, end = 0x4b, "\x04\x40", 0x0f, 0x0b
	var m wasmtest.Module
	uri, status := m.Import("http_handler", "get_uri", "ii:i"), m.Import("http_handler", "set_status_code", "i:")
	m.Memory(1, 0)
	m.Export("handle_request", 0, m.Func(":I", 0,
		wasmtest.Const(0), wasmtest.Const(100), wasmtest.Call(uri), wasmtest.Const(limit), greater,
		cond, wasmtest.Const(http.StatusForbidden), wasmtest.Call(status), wasmtest.Const64(0), ret, end, wasmtest.Const64(1)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// With one replica, one gateway runs the function itself, and the other forwards its requests.
func TestSplitServesFileOfOtherRevisionThroughItsGuest(t *testing.T) {
	t.Parallel()
	f := splitFixture{clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "ams"}, NoLatency: true}), t}
	site := func(limit int, names ...string) function {
		dir := t.TempDir()
		files := map[string]string{"f.wasm": string(guardedFiles(limit)), "perigee.toml": "name = 'shop'\nwasm = 'f.wasm'\nfiles = 'public'\n[placement]\npin = ['ams']\n"}
		for _, name := range names {
			files["public/"+name] = name
		}
		err := os.Mkdir(filepath.Join(dir, "public"), 0o755)
		for name, text := range files {
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
		}
		m, errManifest := bundle.LoadManifest(dir)
		f.must(admin.Deployed{}, errors.Join(err, errManifest))
		archive, err := bundle.Pack(dir, m)
		f.must(admin.Deployed{}, err)
		return function{Manifest: m, Archive: archive}
	}
	_, _, err := deployAs(t.Context(), f.Operator(), site(99, "old.js"))
	f.must(admin.Deployed{}, err)
	f.must(f.deploySplit(site(12, "new.js", "new.html", "for-staff-only.js"), 50))
	f.await("the split runs", (*placement.Split).Running)
	for _, m := range f.Members() {
		for path, want := range map[string][]string{
			"/old.js": {"old.js"}, "/new.js": {"new.js"}, "/for-staff-only.js": {""},
			"/none.js": {"404 page not found\n"}, "/new.html": {"404 page not found\n", "new.html"},
		} {
			if got := slices.Compact(slices.Sorted(slices.Values(f.bodies(m, path, 40)))); !slices.Equal(got, want) {
				t.Errorf("%s through %s: got %q, want %q", path, m.ID(), got, want)
			}
		}
	}
}
