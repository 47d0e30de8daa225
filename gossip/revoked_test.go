package gossip

import (
	"cmp"
	"crypto/ed25519"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
)

// TestRevokedKeysTokensAndNodesCannotWrite has one case for each kind of write that a revoked key, token or node might
// attempt. Each is tried with timestamps ranging from before the revocation to the future.
func TestRevokedKeysTokensAndNodesCannotWrite(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.submit(t, w.person("op2", record.TokenOperator, record.Scope{})...)
	n.submit(t, w.person("dep", record.TokenDeploy, record.Scope{})...)
	n.submit(t, w.joined("of ams-1", "ams-1", "ams-1")...)
	by := func(signer perigee.NodeID) func(*record.Token) { return func(t *record.Token) { t.Signer = signer } }
	n.submit(t, w.token("ended", record.TokenDeploy), w.token("of a node that ended", record.TokenDeploy, by("ams-1")))
	n.submit(t, w.sign("op2", nil, &record.Token{Kind: record.TokenOperator, Public: pub("back door"), Signer: "fra-1", Expires: 1 << 33}))
	rev, ptr := w.deploy("op2", manifest("hello"))
	n.submit(t, rev, ptr)
	before := w.hlc
	time.Sleep(2 * time.Millisecond)
	for _, r := range []record.Revoke{{Key: keyID("op2")}, {Key: keyID("dep")}, {Key: keyID("ended")}, {Node: "ams-1"}} {
		n.submit(t, w.sign("operator", nil, &r))
	}
	end := w.hlc

	redeem := func(token string, signer perigee.NodeID) *record.Redeem {
		return &record.Redeem{
			Token: keyID(token), Public: pub("again"), Chain: w.chain(signerClaims(signer)),
			Proof: ed25519.Sign(key(token), record.RedeemMessage(w.cluster, pub("again"), "")),
		}
	}
	web, err := record.Decode(w.issued("ams-1", "hello.com", []perigee.Role{perigee.RoleIssuer}))
	w.must(err)
	certificate, err := web.Open()
	w.must(err)
	tests := []struct {
		name, author string
		what         record.Payload
	}{
		{"operator: token", "op2", &record.Token{Kind: record.TokenOperator, Public: pub("x"), Signer: "fra-1", Expires: 1 << 33}},
		{"operator: revocation", "op2", &record.Revoke{Key: keyID("operator")}},
		{"operator: region", "op2", &record.Region{Info: perigee.RegionInfo{Code: "zrh"}}},
		{"operator: revision", "op2", &record.Revision{Manifest: manifest("hello"), Bundle: perigee.Digest{6}, Size: 6}},
		{"deploy key: revision", "dep", &record.Revision{Manifest: manifest("hello"), Bundle: perigee.Digest{6}, Size: 6}},
		{"deploy key: pointer", "dep", &record.Pointer{Function: "hello", Revision: record.ID(rev)}},
		{"deploy key: removal", "dep", &record.Pointer{Function: "hello"}},
		{"deploy key: secret", "dep", &record.Secret{Function: "hello", Name: "KEY"}},
		{"deploy key: purge", "dep", &record.Purge{PurgeMatch: perigee.PurgeMatch{Function: "hello"}}},
		{"token that was revoked", "fra-1", redeem("ended", "fra-1")},
		{"token of a revoked operator", "fra-1", redeem("back door", "fra-1")},
		{"token at a revoked signer", "ams-1", redeem("of a node that ended", "ams-1")},
		{"revoked issuer: certificate", "ams-1", certificate},
	}
	for _, tt := range tests {
		for when, at := range map[string]record.HLC{
			"before": before, "at the end": end, "after": end + 1, "soon": record.HLCAt(time.Now().Add(maxSubmitClockSkew / 2)), "in a year": record.HLCAt(time.Now().AddDate(1, 0, 0)),
		} {
			t.Run(fmt.Sprint(tt.name, " ", when), func(t *testing.T) {
				root := n.core.Root()
				_, err := n.Submit(t.Context(), w.signAt(at, tt.author, nil, tt.what))
				if rule := RuleOf(err); (rule != RuleRevoked && when != "in a year") || err == nil || n.core.Root() != root {
					t.Errorf("refused by %q: %v", rule, err)
				}
			})
		}
	}
	n.submit(t, rev, ptr) // resubmitting known records succeeds
	if !n.KeyEnded(pub("op2")) || n.KeyEnded(pub("operator")) || n.KeyEnded(pub("a stranger")) {
		t.Error("it is not known which keys ended")
	}
}

// A restored cluster no longer knows which nodes had been removed. Such a node must still be unable to use records of
// the old epoch.
func TestNodeRemovedBeforeBackupRestoreCannotRedeemOldTokens(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.submit(t, w.token("open", record.TokenOperator, func(t *record.Token) { t.Signer = "ams-1" }))
	old := w.redeem("open", "again", func(r *record.Redeem) { r.Chain = w.chain(signerClaims("ams-1")) })
	rec, err := record.Decode(old)
	w.must(err)
	body, err := rec.Open()
	w.must(err)
	old = w.sign("ams-1", nil, body)
	n.submit(t, w.sign("operator", nil, &record.Revoke{Node: "ams-1"}))
	past, err := OpenPast(w.genesis, n.Records(), checkTestManifest)
	w.must(err)
	w.hlc = past.Until()
	w.restore()
	disk := simdisk.New()
	_, err = past.Continue(w.genesis, disk, "/state", key("fra-1"))
	w.must(err)
	n = w.node("fra-1", "fra", func(c *Config) { c.FS = disk })
	if _, err := n.Submit(t.Context(), old); RuleOf(err) != RuleEpoch {
		t.Errorf("a redemption at a signer that was removed before the restore: %v", err)
	}
}

// Operators cannot revoke their own keys. If two revoke each other on opposite sides of a partition, one of them
// remains.
func TestTwoOperatorsRevokingEachOtherLeaveOneOperator(t *testing.T) {
	w := newWorld(t)
	a, b := w.node("fra-1", "fra"), w.node("fra-2", "fra")
	a.submit(t, w.person("op2", record.TokenOperator, record.Scope{})...)
	sync := func() {
		t.Helper()
		if _, _, err := b.compare(direct(handlerOf(a))); err != nil || a.core.Root() != b.core.Root() {
			t.Fatalf("the nodes differ: %v", err)
		}
	}
	sync()
	for n, who := range map[*testNode]string{a: "operator", b: "op2"} {
		_, err := n.Submit(t.Context(), w.sign(who, nil, &record.Revoke{Key: keyID(who)}))
		if RuleOf(err) != RuleRight || !strings.Contains(err.Error(), "cannot revoke itself") {
			t.Errorf("%s ends itself: %v", who, err)
		}
	}
	a.submit(t, w.sign("operator", nil, &record.Revoke{Key: keyID("op2")}))
	b.submit(t, w.sign("op2", nil, &record.Revoke{Key: keyID("operator")}))
	sync()
	for _, n := range []*testNode{a, b} {
		if _, ok := n.Person(keyID("operator")); !ok || !n.KeyEnded(pub("op2")) {
			t.Errorf("%s: the operator who was first is not left", n.self)
		}
		if got := n.Operators(); !slices.Equal(got, []perigee.KeyID{keyID("operator")}) {
			t.Errorf("%s: operators %v", n.self, got)
		}
	}
	if _, _, err := a.take([][]byte{w.sign("operator", nil, &record.Revoke{Key: keyID("operator")})}); err != nil || len(a.Operators()) != 0 {
		t.Errorf("what a node of the first release let happen: %v, operators %v", err, a.Operators())
	}
}

// A node was offline while a new operator was added and removed it. It accepts the chain of records that proves this,
// which a node of an earlier release passes to Submit.
func TestOfflineNodeAcceptsItsRemovalByOperatorAddedMeanwhile(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.submit(t, w.joined("of ams-1", "ams-1", "ams-1")...)
	away := [2]*testNode{w.node("ams-1", "ams"), w.node("ams-1", "ams")}
	author := "operator"
	for _, next := range []string{"op2", "op3"} {
		token := w.sign(author, nil, &record.Token{Kind: record.TokenOperator, Public: pub("token of " + next), Signer: "fra-1", Expires: 1 << 33})
		n.submit(t, token, w.redeem("token of "+next, next))
		author = next
	}
	n.submit(t, w.person("op4", record.TokenOperator, record.Scope{})...)
	if got := n.Revocations("ams-1", pub("ams-1")); got != nil {
		t.Errorf("%d records against a member", len(got))
	}
	n.submit(t, w.sign("op3", nil, &record.Revoke{Node: "ams-1"}), w.sign("op4", nil, &record.Revoke{Key: keyID("op3")}))
	proof := n.Revocations("ams-1", pub("ams-1"))
	if len(proof) != 5 {
		t.Errorf("%d records, want two tokens, their redemptions and the revocation", len(proof))
	}
	if _, err := away[0].Submit(t.Context(), proof...); err != nil || !away[0].View().Desired.Revoked["ams-1"] {
		t.Errorf("handed to Submit: %v", err)
	}
	if err := away[1].Learn(t.Context(), proof...); err != nil || !away[1].View().Desired.Revoked["ams-1"] {
		t.Errorf("handed to Learn: %v", err)
	}
}

// A removed signer can still issue certificates. Such a certificate can neither add a node nor take over another node's
// name.
func TestCertificateFromRemovedSignerIsIgnored(t *testing.T) {
	w := newWorld(t)
	n := w.node("fra-1", "fra")
	n.submit(t, w.joined("of ams-1", "ams-1", "ams-1")...)
	n.submit(t, w.sign("operator", nil, &record.Revoke{Node: "ams-1"}))
	shown := func(row []byte) *perigee.Peer {
		t.Helper()
		id, _, err := n.takeRow(row, time.Now())
		w.must(err)
		n.members.recordContact(id, time.Now())
		n.refreshObserved(time.Now())
		return n.View().Observed.Nodes[id]
	}
	ghost := w.row(signerClaims("wdc-1"), "ghost", func(r *perigee.Row) { r.Incarnation = 1 << 60 })
	if p := shown(ghost); p != nil || n.Member("wdc-1") {
		t.Errorf("a node that nobody admitted is shown as %+v", p)
	}
	if rows := n.Rows(); len(rows) != 0 {
		t.Errorf("%d rows to seal secrets to, want none but its own", len(rows))
	}
	web := w.issued("wdc-1", "hello.com", []perigee.Role{perigee.RoleIssuer})
	if _, err := n.Submit(t.Context(), web); RuleOf(err) != RuleRight {
		t.Errorf("a certificate that it shares: %v", err)
	}
	push := func(from perigee.NodeID) bool {
		t.Helper()
		reply, err := stepAndWait(t.Context(), n.Gossip, n.replyChans, func(number uint64) Event { return Asked{from, number, NewPush([][]byte{web}, nil, ReachOne)} })
		w.must(cmp.Or(err, reply.Err))
		_, here := n.Record(record.ID(web))
		return here
	}
	if push("wdc-1") {
		t.Error("a certificate that it shares is taken from it")
	}
	n.submit(t, w.joined("of wdc-1", "wdc-1", "wdc-1")...)
	if !push("wdc-1") {
		t.Error("nothing is taken from it when it was admitted")
	}
	if p := shown(w.row(signerClaims("wdc-1"), "wdc-1", func(r *perigee.Row) {})); p == nil || !n.Member("wdc-1") {
		t.Error("the node that got the name is not shown")
	}
	if key := n.NameKey("wdc-1"); !key.Equal(pub("wdc-1")) {
		t.Error("the name belongs to somebody else")
	}
}
