package gossip

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// preview deploys a function with a secret and a purge, and removes it.
func (w *world) preview(t *testing.T, n *testNode, name string) {
	t.Helper()
	w.hlc = max(w.hlc, n.Now())
	n.submit(t, w.secret("operator", name, "DB", "value"), w.sign("operator", nil, &record.Purge{PurgeMatch: perigee.PurgeMatch{Function: name}}))
	rev, ptr := w.deploy("operator", manifest(name))
	n.submit(t, rev, ptr)
	n.submit(t, w.sign("operator", n.Heads(name), &record.Pointer{Function: name, Past: n.Past(name)}))
}

// Only the removal record remains of a removed function, and long-expired certificates of unused hosts are deleted.
// Records that may still have an effect stay.
func TestRecordsOfRemovedFunctionsAndHostsAreGarbageCollected(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	issuer := []perigee.Role{perigee.RoleIssuer}
	rev, ptr := w.deploy("operator", manifest("shop", "shop.example.com"))
	n.submit(t, rev, ptr, w.secret("operator", "shop", "DB", "value"), w.secret("operator", "not-yet", "DB", "value"))
	over := func(r *record.SharedTLSData) { r.Expires = time.Now().Add(-2 * expiredCertGrace).Unix() }
	for _, host := range []string{"shop.example.com", "*.example.com", "pr-1.example.org"} {
		n.submit(t, w.issued("fra-1", host, issuer, over))
	}
	before := n.Usage().Records
	w.preview(t, n, "pr-1")
	n.submit(t, w.issued("fra-1", "shop.example.com", issuer))
	if got := n.Usage().Records; got != before { // the removal was added, and the certificate of pr-1 was collected
		t.Errorf("%d records are left, of %d before", got, before)
	}
	d := n.View().Desired
	if len(d.Secrets) != 2 || len(d.Web) != 2 || len(d.Purges["pr-1"]) != 0 || d.Functions["shop"] == nil {
		t.Errorf("left: secrets %v, web %v, purges %v", d.Secrets, d.Web, d.Purges)
	}
	n.submit(t, w.secret("operator", "pr-1", "DB", "another")) // for the next deploy
	if n.View().Desired.Secrets["pr-1"]["DB"] == nil {
		t.Error("a value that was set after the removal is gone")
	}
}

// One side of a partition removes a function while the other side deploys it again.
func TestRedeployAcrossPartitionKeepsSecrets(t *testing.T) {
	w := newWorld(t)
	a, b := w.node("fra-1", "fra"), w.node("fra-2", "fra")
	rev, ptr := w.deploy("operator", manifest("shop"))
	both := [][]byte{w.secret("operator", "shop", "DB", "value"), rev, ptr}
	a.submit(t, both...)
	b.submit(t, both...)
	a.submit(t, w.sign("operator", a.Heads("shop"), &record.Pointer{Function: "shop"}))
	if len(a.View().Desired.Secrets) != 0 {
		t.Error("the removal left the secret")
	}
	b.submit(t, w.redeploy(b, manifest("shop"))...)
	for range 2 {
		if _, _, err := a.compare(direct(handlerOf(b))); err != nil {
			t.Fatal(err)
		}
	}
	if a.core.Root() != b.core.Root() {
		t.Error("the nodes hold different records")
	}
	for _, n := range []*testNode{a, b} {
		if d := n.View().Desired; d.Functions["shop"] == nil || d.Secrets["shop"]["DB"] == nil {
			t.Errorf("%s: live %v, secrets %v", n.self, d.Functions["shop"] != nil, d.Secrets)
		}
	}
}

func TestRestartedNodeAgreesWithPeersThatCollectedOrphans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		nodes := w.fleet(3)
		within(t, 10*time.Second, "they know each other", func() bool { return allAlive(nodes...) })
		agree := func() bool {
			digest := nodes[0].View().Desired.Digest
			return allAlive(nodes...) && nodes[1].View().Desired.Digest == digest && nodes[2].View().Desired.Digest == digest
		}
		nodes[2].submit(t, w.secret("operator", "pr-1", "KEY", "value")) // so that it is in that node's log
		w.preview(t, nodes[2], "pr-1")
		within(t, 10*time.Second, "all have the removal", agree)
		nodes[2].stop(t)
		nodes[2] = nodes[2].again(w)
		if nodes[2].View().Desired.Digest != nodes[0].View().Desired.Digest {
			t.Error("the orphaned records in the node's log are back")
		}
		nodes[2].start()
		within(t, 20*time.Second, "the restarted node agrees", agree)
		stopAll(t, nodes...)
	})
}
