package gossip

import (
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

func previewManifest(ttl time.Duration) perigee.Manifest {
	m := manifest("pr")
	m.Environment = perigee.Environment{Of: "shop", Name: perigee.PreviewEnvironment, Branch: "pr", TTL: perigee.Duration(ttl)}
	return m
}

// desiredAt returns the desired state that a node has when its clock shows the given time.
func desiredAt(n *testNode, at time.Time) *perigee.Desired {
	n.core.expirePreviews(at)
	return n.core.Desired()
}

func TestPreviewExpiresAtDeadline(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.submit(t, w.secret("operator", "pr", "DB", "value"), w.secret("operator", "shop", "DB", "value"))
	n.submit(t, w.redeploy(n, manifest("shop"))...)
	for range 10 {
		n.submit(t, w.redeploy(n, previewManifest(time.Hour))...)
	}
	deadline, records := n.View().Desired.Functions["pr"].Expires, n.core.records.len()
	if d := desiredAt(n, deadline.Add(-time.Millisecond)); d.Functions["pr"] == nil || d.Secrets["pr"] == nil || len(d.EndedPreviews) > 0 {
		t.Fatalf("the preview ended before its deadline: %+v", d)
	}
	d := desiredAt(n, deadline)
	if d.Functions["pr"] != nil || d.Secrets["pr"] != nil || !d.EndedPreviews["pr"].Equal(deadline) || len(n.core.records.secrets["pr"]) > 0 {
		t.Errorf("the preview still exists after its deadline: %+v", d)
	}
	if d.Functions["shop"] == nil || d.Secrets["shop"] == nil {
		t.Error("production expired too")
	}
	if freed := records - n.core.records.len(); freed < 15 || len(n.core.Heads("pr")) != 1 {
		t.Errorf("%d records were collected and %d latest deployments remain, want at least 15 and 1", freed, len(n.core.Heads("pr")))
	}
	if d := desiredAt(n, deadline.Add(-time.Minute)); d.Functions["pr"] == nil {
		t.Error("the preview did not return when the clock was corrected")
	}
}

// A node that missed a deploy lets the preview expire, and recovers it with its secrets from a peer.
func TestNodeThatMissedRedeployRecoversExpiredPreviewFromPeer(t *testing.T) {
	w := newWorld(t)
	a, b := w.node("fra-1", "fra"), w.node("fra-2", "fra")
	w.hlc = max(w.hlc, a.Now(), b.Now())
	secret := w.secret("operator", "pr", "DB", "value")
	rev, ptr := w.deploy("operator", previewManifest(time.Hour))
	a.submit(t, secret, rev, ptr)
	b.submit(t, secret, rev, ptr)
	b.submit(t, w.redeploy(b, previewManifest(9*time.Hour))...)
	desiredAt(a, time.Now().Add(2*time.Hour))
	for range 2 {
		if _, _, err := a.compare(direct(handlerOf(b))); err != nil {
			t.Fatal(err)
		}
	}
	if d := desiredAt(a, time.Now().Add(2*time.Hour)); d.Functions["pr"] == nil || d.Secrets["pr"] == nil || d.Digest != b.View().Desired.Digest {
		t.Errorf("after the nodes synchronized: %+v", d)
	}
}

func TestRemovingPreviewFreesItsRevision(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.submit(t, w.redeploy(n, previewManifest(time.Hour))...)
	revision := weak.Make(n.View().Desired.Functions["pr"].Live)
	n.submit(t, w.sign("operator", n.Heads("pr"), &record.Pointer{Function: "pr", Past: n.Past("pr"), EndsPreview: true}))

	runtime.GC()
	if revision.Value() != nil {
		t.Error("the revision is still in memory")
	}
	if n.currentState.Load().functions["pr"].history.byID != nil {
		t.Error("the graph of deployments is still in memory")
	}
}

func TestRemovingPreviewDeletesItsSecrets(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.submit(t, w.secret("operator", "pr", "DB", "value"))
	n.submit(t, w.redeploy(n, previewManifest(time.Hour))...)
	n.submit(t, w.sign("operator", n.Heads("pr"), &record.Pointer{Function: "pr", Past: n.Past("pr"), EndsPreview: true}))
	n = n.again(w)
	if d := n.View().Desired; d.Functions["pr"] != nil || d.Secrets["pr"] != nil || d.EndedPreviews["pr"].IsZero() {
		t.Errorf("after the removal and a restart: %+v", d)
	}
}
