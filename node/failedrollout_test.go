package node_test

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestRestoreAndRollbackSkipFailedRevision(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra"}, CanaryDuration: time.Minute})
	op, ctx := f.Operator(), t.Context()
	good, _, err := deployAs(ctx, op, pack(t, "shop", wasmtest.Answer("good"), perigee.Policy{}))
	must(err)
	served(t, f, "shop", "good")
	trap := pack(t, "shop", trapAtRoot(), perigee.Policy{Pin: []string{"fra"}})
	trap.Health = "/healthz"
	bad, _, err := deployAs(ctx, op, trap)
	must(err)
	eventually(t, time.Minute, "the rollout stops", func() error {
		get(ctx, f, f.Members()[0], "shop")
		if r := status(t, op, "shop").Rollout; r == nil || r.Stage != placement.StageStopped {
			return fmt.Errorf("rollout %+v", r)
		}
		return nil
	})
	health, err := op.Status(ctx)
	must(err)
	if text := fmt.Sprint(health); !strings.Contains(text, "revision "+string(good.Revision)+" is serving") {
		t.Errorf("the status does not report the failed rollout: %s", text)
	}
	h, err := op.History(ctx, admin.HistoryQuery{Function: "shop"})
	must(err)
	if c := h.Changes; len(c) != 3 || c[0].Action != admin.ActionRolloutFailed || c[0].Target != string(bad.Revision) || !c[1].Failed || c[2].Failed {
		t.Errorf("the history does not show the failed rollout: %+v", c)
	}

	stream, err := op.Backup(ctx)
	must(err)
	defer stream.Close()
	file, err := io.ReadAll(stream)
	must(err)
	dir := node.Dir(t.TempDir())
	restored, err := join.Restore(ctx, join.RestoreConfig{
		FoundConfig: node.FoundConfig{Dir: dir, Region: "fra"}, Operator: op.Key, Backup: bytes.NewReader(file),
	})
	must(err)
	if restored.Backup.Bundles != 2 || len(restored.Missing) > 0 {
		t.Errorf("restored %d bundles with %v missing, want 2 and none", restored.Backup.Bundles, restored.Missing)
	}
	n, err := node.New(node.SingleConfig(t, dir))
	must(err)
	defer n.Close()
	if fn := n.View().Desired.Functions["shop"]; fn.Live.ID != good.Revision || len(fn.Conflicts) > 0 || len(fn.Policy().Pin) != 1 {
		t.Errorf("restored revision %s with conflicts %v and pin %v, want %s pinned to fra", fn.Live.ID, fn.Conflicts, fn.Policy().Pin, good.Revision)
	}

	_, _, err = deployAs(ctx, op, pack(t, "shop", wasmtest.Answer("next"), perigee.Policy{}))
	must(err)
	back, err := op.Rollback(ctx, "shop", admin.DeployOptions{})
	must(err)
	if back.Revision != good.Revision {
		t.Errorf("rolled back to %s, want %s", back.Revision, good.Revision)
	}
	served(t, f, "shop", "good")
	_, err = op.Promote(ctx, "shop", bad.Revision, admin.DeployOptions{})
	member.WantErr(t, "promoting the failed revision", err, "--rollout all")
	_, err = op.Promote(ctx, "shop", bad.Revision, admin.DeployOptions{Rollout: placement.RolloutAll})
	must(err)
}

func TestFailedDeploysNeverDisplaceLastGoodRevision(t *testing.T) {
	t.Parallel()
	deploys := 4
	if need.LongEnabled() {
		deploys = 24 // more than the revisions that are listed and spared by garbage collection
	}
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra"}, CanaryDuration: time.Minute})
	op, ctx := f.Operator(), t.Context()
	good, _, err := deployAs(ctx, op, pack(t, "shop", wasmtest.Answer("good"), perigee.Policy{}))
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "the good revision passes its canary", func() error {
		get(ctx, f, f.Members()[0], "shop")
		if s := status(t, op, "shop"); s.Rollout != nil {
			return fmt.Errorf("rollout %+v", s.Rollout)
		}
		return nil
	})
	for i := range deploys {
		trap := pack(t, "shop", trapAtRoot(), perigee.Policy{})
		trap.Health = fmt.Sprint("/healthz", i)
		bad, _, err := deployAs(ctx, op, trap)
		if err != nil {
			t.Fatal(err)
		}
		eventually(t, time.Minute, "the rollout stops and the good revision serves", func() error {
			get(ctx, f, f.Members()[0], "shop")
			if r := status(t, op, "shop").Rollout; r == nil || r.Live != bad.Revision || r.Stage != placement.StageStopped || r.Before != good.Revision {
				return fmt.Errorf("deploy %d: rollout %+v", i, r)
			}
			return nil
		})
		served(t, f, "shop", "good")
	}
	if back, err := op.Rollback(ctx, "shop", admin.DeployOptions{}); err != nil || back.Revision != good.Revision {
		t.Errorf("rolled back to %s with error %v, want %s", back.Revision, err, good.Revision)
	}
}

func TestRestoreRollsBackUndecidedRevisionUnlessThatOpensAccess(t *testing.T) {
	t.Parallel()
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra"}, CanaryDuration: time.Hour})
	op, ctx := f.Operator(), t.Context()
	must := splitFixture{f, t}.must
	want := map[string]perigee.RevisionID{}
	for name, private := range map[string]bool{"shop": false, "ledger": true} {
		first, _, err := deployAs(ctx, op, pack(t, name, wasmtest.Answer("first"), perigee.Policy{}))
		must(first, err)
		served(t, f, name, "first")
		next := pack(t, name, wasmtest.Answer("next"), perigee.Policy{})
		next.Private = private
		second, _, err := deployAs(ctx, op, next)
		must(second, err)
		if want[name] = first.Revision; private {
			want[name] = second.Revision
		}
		eventually(t, time.Minute, "the canary runs", func() error {
			if s := status(t, op, name); s.Live.ID != second.Revision || s.Replicas[0].Canary != perigee.Trying {
				return fmt.Errorf("replicas %+v", s.Replicas)
			}
			return nil
		})
	}
	stream, err := op.Backup(ctx)
	must(admin.Deployed{}, err)
	defer stream.Close()
	file, err := io.ReadAll(stream)
	must(admin.Deployed{}, err)
	dir := node.Dir(t.TempDir())
	restored, err := join.Restore(ctx, join.RestoreConfig{FoundConfig: node.FoundConfig{Dir: dir, Region: "fra"}, Operator: op.Key, Backup: bytes.NewReader(file)})
	must(admin.Deployed{}, err)
	if got := restored.NotRolledBack; len(got) != 1 || got[0].Function != "ledger" {
		t.Errorf("not rolled back: %v, want ledger", got)
	}
	n, err := node.New(node.SingleConfig(t, dir))
	must(admin.Deployed{}, err)
	defer n.Close()
	for name, id := range want {
		if got := n.View().Desired.Functions[name].Live.ID; got != id {
			t.Errorf("%s: revision %s is live, want %s", name, got, id)
		}
	}
}
