package node_test

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

func TestNodeRefusesOnlyTheFunctionThatNeedsALaterRelease(t *testing.T) {
	t.Parallel()
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra"}, UnloadDelay: 10 * time.Millisecond})
	ctx, m := t.Context(), f.Members()[0]

	shop := pack(t, "shop", nil, perigee.Policy{})
	deploy(t, f, shop)
	if got := m.View().Desired.Functions["shop"].Live.Manifest.FeatureLevel; got != uint32(feature.Base) {
		t.Errorf("a new function states level %d", got)
	}
	stored := bundles(t, m)
	tenants := pack(t, "tenants", nil, perigee.Policy{})
	tenants.Routes = []perigee.Route{{Host: "*.shops.localhost"}}
	deploy(t, f, tenants)

	later := *shop.Manifest
	later.Compatibility = manifest.CurrentCompatibility
	later.FeatureLevel, later.Isolation = feature.Level+1, "a later mode"
	later.Routes = []perigee.Route{{}, {Host: "one.shops.localhost"}}
	later.Placement.Survive = "a later failure domain"
	records := signedDeploy(t, f, later)
	wantError(t, "submitting the revision", node.GossipOf(m.Node()).Verify(records...), "needs a later release")
	if err := node.GossipOf(m.Node()).Learn(ctx, records...); err != nil {
		t.Fatal(err)
	}

	wantRefusal := func() {
		t.Helper()
		served(t, f, "two.shops", "tenants")
		for _, host := range []string{"shop", "one.shops"} {
			if a, err := get(ctx, f, m, host); a.status != http.StatusServiceUnavailable || !strings.Contains(a.body, "needs a later release") {
				t.Errorf("%s: %+v, %v", host, a, err)
			}
		}
		awaitReadyWithProblem(t, m, "too old for shop")
	}
	wantRefusal()
	restartAfter(t, f, m, func() {})
	wantRefusal()

	// When the other function's bundle is gone, garbage collection has run.
	elsewhere := *tenants.Manifest
	elsewhere.Placement.Residency = []string{"syd"}
	if err := node.GossipOf(m.Node()).Learn(ctx, signedDeploy(t, f, elsewhere)...); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "only the refused function's code remains", func() error {
		if got := bundles(t, m); !slices.Equal(got, stored) {
			return fmt.Errorf("got %v, want %v", got, stored)
		}
		return nil
	})

	deploy(t, f, shop)
	served(t, f, "shop", "shop")
}

func TestNodeOfUnsupportedReleaseGetsNoCodeSecretsOrRequests(t *testing.T) {
	t.Parallel()
	f, ctx := cluster(t, "fra", "syd"), t.Context()
	fra, syd := f.Members()[0], f.Members()[1]
	deploy(t, f, pack(t, "shop", nil, perigee.Policy{Pin: []string{"fra"}}))
	served(t, f, "shop", "shop")

	setRelease := func(version string, level uint32) {
		node.GossipOf(syd.Node()).SetRow(func(r *perigee.Row) { r.Version, r.Manifests = version, level })
	}
	setRelease("0.9.0", uint32(feature.Base)-1)
	awaitReadyWithProblem(t, fra, "syd-1 has release 0.9.0")

	if a, err := get(ctx, f, syd, "shop"); err == nil && a.status == http.StatusOK {
		t.Errorf("its request was served: %+v", a)
	}
	bundle := fra.View().Desired.Functions["shop"].Live.Bundle
	_, err := node.FetchFromPeer(ctx, syd.Node(), fra.ID(), "/bundles/"+bundle.String())
	wantError(t, "fetching code", err, "cannot work with release")

	_, readers, err := f.Operator().SetSecret(ctx, "blog", "KEY", []byte("value"), &perigee.Policy{})
	if err != nil || !slices.Equal(readers, []perigee.NodeID{fra.ID()}) {
		t.Errorf("the secret is encrypted for %v: %v", readers, err)
	}

	setRelease("0.10.0", uint32(feature.Base))
	served(t, f, "shop", "shop")
}

func TestLostCodeDoesNotBlockReadiness(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra")
	m := f.Members()[0]
	deploy(t, f, pack(t, "shop", nil, perigee.Policy{}))

	restartAfter(t, f, m, func() {
		for _, file := range bundles(t, m) {
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
		}
	})
	awaitReadyWithProblem(t, m, "no running node has the code of function shop")
}

// signedDeploy returns the records of a deploy whose bundle no node has. Its placement is also an override.
func signedDeploy(t *testing.T, f *devcluster.Cluster, m perigee.Manifest) [][]byte {
	t.Helper()
	op, g := f.Operator(), node.GossipOf(f.Members()[0].Node())
	rev, revision, err := record.Sign(op.Key, op.Cluster, op.Epoch, g.Now(), nil, &record.Revision{Manifest: m, Bundle: perigee.Digest{1}, Size: 1})
	if err != nil {
		t.Fatal(err)
	}

	ptr := &record.Pointer{Function: m.Name, Revision: record.ID(revision), Placement: &m.Placement}
	_, pointer, err := record.Sign(op.Key, op.Cluster, op.Epoch, rev.HLC+1, g.Heads(m.Name), ptr)
	if err != nil {
		t.Fatal(err)
	}
	return [][]byte{revision, pointer}
}

func restartAfter(t *testing.T, f *devcluster.Cluster, m *devcluster.Member, whileStopped func()) {
	t.Helper()
	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	whileStopped()
	if err := f.Restart(t.Context(), m); err != nil {
		t.Fatal(err)
	}
}

func awaitReadyWithProblem(t *testing.T, m *devcluster.Member, text string) {
	t.Helper()
	eventually(t, time.Minute, "ready, with the problem "+text, func() error {
		s, err := m.Client().Status(t.Context())
		if !s.Ready || !slices.ContainsFunc(s.Problems, func(p admin.Problem) bool { return strings.Contains(p.Message, text) }) {
			return fmt.Errorf("%q, %+v, %v", s.Why, s.Problems, err)
		}
		return nil
	})
}
