package node_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// TestRollbackRespectsHardPlacementRules returns to an earlier revision, first with the current hard rules and then
// with its original ones.
func TestRollbackRespectsHardPlacementRules(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "wdc")
	op := f.Operator()
	first := deploy(t, f, pack(t, "shop", wasmtest.Answer("one"), perigee.Policy{Prefer: []string{"fra"}}))
	if _, err := op.Rollback(t.Context(), "shop", admin.DeployOptions{}); err == nil {
		t.Error("rolled back from the first revision")
	}
	deploy(t, f, pack(t, "shop", wasmtest.Answer("two"), perigee.Policy{Residency: []string{"wdc"}}))

	back, err := op.Rollback(t.Context(), "shop", admin.DeployOptions{})
	if err != nil || back.Revision != first.Revision || !back.Changed || len(back.Stored) == 0 {
		t.Fatalf("rollback: %+v, %v", back, err)
	}
	warm(t, f, "shop", first.Revision)
	s := status(t, op, "shop")
	if p := s.Policy(); !slices.Equal(p.Residency, []string{"wdc"}) || !slices.Equal(p.Prefer, []string{"fra"}) {
		t.Errorf("policy %+v, want the soft rules of the first and the hard ones of the second", p)
	}
	eventually(t, time.Minute, "nobody holds it against the residency", func() error {
		for _, h := range status(t, op, "shop").Replicas {
			if h.Region != "wdc" && h.Warmth != perigee.Absent {
				return fmt.Errorf("%s holds it", h.Node)
			}
		}
		return nil
	})
	served(t, f, "shop", "one")
	if s.Revisions[0].State != admin.RevisionKept || s.Revisions[1].State != admin.RevisionLive {
		t.Errorf("revisions %+v", s.Revisions)
	}

	// Deploying a manifest with different hard rules requires choosing which rules apply.
	third := pack(t, "shop", wasmtest.Answer("three"), perigee.Policy{})
	_, _, err = deployAs(t.Context(), op, third)
	wantError(t, "deploy over rules set apart", err, "--placement keep")
	body := third.Open()
	defer body.Close()
	d, err := op.DeployWith(t.Context(), admin.DeployOptions{Placement: admin.PlacementKeep}, third.Manifest, third.Digest, perigee.Bytes(third.Size), body, nil)
	if err != nil {
		t.Fatal(err)
	}
	warm(t, f, "shop", d.Revision)
	if p := status(t, op, "shop").Policy(); !slices.Equal(p.Residency, []string{"wdc"}) {
		t.Errorf("policy %+v, want the kept residency", p)
	}

	// Return to the first revision, with the rules that it was deployed with.
	if _, err := op.Promote(t.Context(), "shop", first.Revision, admin.DeployOptions{Placement: admin.PlacementManifest}); err != nil {
		t.Fatal(err)
	}
	warm(t, f, "shop", first.Revision)
	if p := status(t, op, "shop").Policy(); len(p.Residency) != 0 {
		t.Errorf("policy %+v, want the revision's own", p)
	}
	if again, err := op.Promote(t.Context(), "shop", first.Revision, admin.DeployOptions{Placement: admin.PlacementManifest}); err != nil || again.Changed {
		t.Errorf("promote what is live: %+v, %v", again, err)
	}
	_, err = op.Promote(t.Context(), "shop", "000000000000", admin.DeployOptions{})
	wantError(t, "promote an unknown revision", err, "perigee show shop")
}

func status(t *testing.T, p *admin.UserClient, name string) *admin.FunctionStatus {
	t.Helper()
	s, _, err := p.Function(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestDeployIsRefusedIfExpectedRevisionIsNotLive(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra")
	op := f.Operator()
	try := func(answer string, expect perigee.RevisionID) (admin.Deployed, error) {
		fn := pack(t, "shop", wasmtest.Answer(answer), perigee.Policy{})
		body := fn.Open()
		defer body.Close()
		return op.DeployWith(t.Context(), admin.DeployOptions{If: expect}, fn.Manifest, fn.Digest, perigee.Bytes(fn.Size), body, nil)
	}
	_, err := try("one", "0123456789ab")
	wantError(t, "in the place of one that is not there", err, "revision none is live")
	first, err := try("one", admin.NoRevision)
	if err != nil {
		t.Fatal(err)
	}
	_, err = try("two", admin.NoRevision)
	wantError(t, "again as the first", err, string(first.Revision), "is live, not none")
	if _, err = try("two", first.Revision); err != nil {
		t.Error(err)
	}
}
