package node

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
)

// loggedIn returns a user who has just logged in with a token and is connected over the mesh.
func (s *single) loggedIn(spec admin.TokenSpec) *admin.UserClient {
	s.t.Helper()
	in, err := join.Login(s.t.Context(), s.token(spec))
	if err != nil {
		s.t.Fatal(err)
	}
	p, done, err := admin.Dial(s.t.Context(), []string{s.cfg.Socket.LocalAddr().String()}, in.Key, s.membership.GenesisRecord)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(done)
	return p
}

// Revoking a key aborts the reads and deploys in progress on its connections.
func TestRevokedKeyLosesOpenConnections(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	s.run()
	p := s.pack("a", guest("1"), perigee.Policy{})
	s.deploy(p)
	key, other := s.loggedIn(admin.TokenSpec{Kind: record.TokenDeploy}), s.loggedIn(admin.TokenSpec{Kind: record.TokenDeploy})
	follow := func(p *admin.UserClient) chan error {
		ended, caughtUp := make(chan error, 1), make(chan bool, 1)
		go func() {
			ended <- p.Logs(t.Context(), "a", admin.LogsQuery{Follow: true}, func(e admin.LogEvent) error {
				if e.CaughtUp {
					caughtUp <- true
				}
				return nil
			})
		}()
		<-caughtUp
		return ended
	}
	logs, others := follow(key), follow(other)
	deploy := make(chan error, 1)
	archive, rest := io.Pipe()
	defer rest.Close()
	go func() {
		q := s.pack("b", guest("2"), perigee.Policy{})
		_, err := key.Deploy(t.Context(), q.Manifest, q.Archive.Digest, perigee.Bytes(q.Archive.Size), archive, nil)
		deploy <- err
	}()
	if _, err := rest.Write([]byte("b")); err != nil { // returns once the node is reading the body
		t.Fatal(err)
	}
	if _, err := s.person().Revoke(t.Context(), record.Revoke{Key: record.KeyIDOf(key.Key.Public().(ed25519.PublicKey))}); err != nil {
		t.Fatal(err)
	}
	for what, ended := range map[string]chan error{"perigee logs -f": logs, "a deploy": deploy} {
		select {
		case err := <-ended:
			member.WantErr(t, what, err, "was revoked")
		case <-time.After(time.Minute):
			t.Errorf("%s goes on after the key was revoked", what)
		}
	}
	select {
	case err := <-others:
		t.Errorf("somebody else's connection ended, too: %v", err)
	default:
	}
}

// Records signed by revoked keys are submitted locally, over another user's open connection, and at a node other than
// the one that received the revocation.
func TestRevokedKeysCannotWriteByAnyPath(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	a := newSingle(t)
	a.run()
	a.deploy(a.pack("a", guest("1"), perigee.Policy{}))
	join := func(region perigee.Region, roles ...perigee.Role) join.JoinConfig {
		t.Helper()
		cfg := joiner(t, a.token(admin.TokenSpec{Kind: record.TokenNode, Region: region, Roles: roles}))
		if _, err := join.Join(ctx, cfg); err != nil {
			t.Fatal(err)
		}
		return cfg
	}
	b, err := New(singleConfig(t, join("wdc").Dir))
	if err != nil {
		t.Fatal(err)
	}
	runNode(t, b)
	gone, _, err := join("syd", perigee.RoleSigner, perigee.RoleIssuer).Dir.Load()
	if err != nil {
		t.Fatal(err)
	}
	operator, deployer, good := a.loggedIn(admin.TokenSpec{Kind: record.TokenOperator}), a.loggedIn(admin.TokenSpec{Kind: record.TokenDeploy}), a.loggedIn(admin.TokenSpec{Kind: record.TokenDeploy})
	unused, err := identity.NewToken(record.TokenOperator, a.membership.GenesisDigest, "syd-1", []string{"127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}
	public := unused.Key().Public().(ed25519.PublicKey)
	_, late, err := record.Sign(a.operator, a.membership.Genesis.Cluster, 1, a.gossip.Now(), nil, &record.Token{Kind: record.TokenOperator, Public: public, Signer: "syd-1", Expires: 1 << 33})
	if err == nil {
		_, err = a.person().Submit(ctx, late)
	}
	if err != nil {
		t.Fatal(err)
	}

	before := a.gossip.Now()
	var end record.HLC
	for _, r := range []record.Revoke{{Key: record.KeyIDOf(operator.Key.Public().(ed25519.PublicKey))}, {Key: record.KeyIDOf(deployer.Key.Public().(ed25519.PublicKey))}, {Node: "syd-1"}} {
		if _, err := a.person().Revoke(ctx, r); err != nil {
			t.Fatal(err)
		}
		end = a.gossip.Now()
	}
	member.Wait(t, time.Minute, "the other node hears of it", func() bool { return b.View().Desired.Digest == a.View().Desired.Digest })

	chain := gone.Identity.Chain()
	env, err := identity.Seal([]byte("key"), []identity.Recipient{{Node: "syd-1", Key: gone.Identity.SealingKey()}}, identity.SealContext{Cluster: a.membership.Genesis.Cluster, Kind: "tls", Name: "a.example.com", Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	sealed, err := env.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	live, revision, _ := a.gossip.RevisionByID("a", a.View().Desired.Functions["a"].Live.ID)
	deploys := []record.Payload{
		&record.Revision{Manifest: live.Manifest, Bundle: live.Bundle, Size: live.Size}, &record.Pointer{Function: "a", Revision: revision}, &record.Pointer{Function: "a"},
		&record.Secret{Function: "a", Name: "KEY"}, &record.Purge{PurgeMatch: perigee.PurgeMatch{Function: "a"}},
	}
	writes := map[string]struct {
		key  ed25519.PrivateKey
		what []record.Payload
	}{
		"operator": {operator.Key, append([]record.Payload{
			&record.Token{Kind: record.TokenOperator, Public: public, Signer: "fra-1", Expires: 1 << 33}, &record.Revoke{Node: "wdc-1"}, &record.Region{Info: perigee.RegionInfo{Code: "moon"}},
		}, deploys...)},
		"deploy key": {deployer.Key, deploys},
		"signer": {gone.Identity.Key(), []record.Payload{&record.Redeem{
			Token: record.KeyIDOf(public), Public: public, Chain: chain, Proof: ed25519.Sign(unused.Key(), record.RedeemMessage(a.membership.Genesis.Cluster, public, "")),
		}}},
		"issuer": {gone.Identity.Key(), []record.Payload{&record.SharedTLSData{Item: perigee.WebCertificate, Name: "a.example.com", Version: 1, Expires: 1 << 33, Sealed: sealed, Chain: chain}}},
	}
	submit := map[string]func(context.Context, ...[]byte) (admin.Ack, error){"on the machine": a.Client().Submit, "over an open connection": good.Submit, "at another node": b.Client().Submit}
	trials, taken := 0, 0
	for role, w := range writes {
		for _, what := range w.what {
			for when, at := range map[string]record.HLC{
				"before the end": before, "at the end": end, "after it": a.gossip.Now(), "soon": record.HLCAt(time.Now().Add(300 * time.Millisecond)), "tomorrow": record.HLCAt(time.Now().Add(24 * time.Hour)),
			} {
				for way, submit := range submit {
					_, raw, err := record.Sign(w.key, a.membership.Genesis.Cluster, 1, at, nil, what)
					if err != nil {
						t.Fatal(err)
					}
					trials++
					_, err = submit(ctx, raw)
					if _, here := a.gossip.Record(record.ID(raw)); err == nil || here {
						taken++
						t.Errorf("%s, %T stamped %s, %s: taken", role, what, when, way)
					}
				}
			}
		}
	}
	if os.Getenv("PERIGEE_FIGURES") != "" {
		fmt.Printf("FIGURE revoked_writes %d\nFIGURE revoked_writes_trials %d\n", taken, trials)
	}
	if trials < 200 {
		t.Errorf("%d trials", trials)
	}
}

// While a machine is off, a new operator is added and removes it. The machine accepts its removal when it starts,
// although it has never seen that operator.
func TestOfflineNodeRemovedByNewlyAddedOperatorExitsWhenRestarted(t *testing.T) {
	t.Parallel()
	a := newSingle(t)
	a.run()
	cfg := joiner(t, a.token(node("wdc")))
	claims, err := join.Join(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.loggedIn(admin.TokenSpec{Kind: record.TokenOperator}).Revoke(t.Context(), record.Revoke{Node: claims.ID}); err != nil {
		t.Fatal(err)
	}
	b, err := New(singleConfig(t, cfg.Dir))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := b.Run(ctx); !errors.Is(err, ErrRemoved) {
		t.Errorf("the removed node ends with %v", err)
	}
}

// A removed signer issues itself a certificate under another name. That lets it exchange signed records and nothing
// else.
func TestNodeWithValidCertificateThatNeverJoinedMayOnlySyncRecords(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	s.run()
	s.loggedIn(admin.TokenSpec{Kind: record.TokenDeploy}) // from now on, records bind the founder's name to its key
	key, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	as := func(id perigee.NodeID) *peerlink.Client {
		t.Helper()
		chain, err := s.membership.Signer.IssueNode(s.membership.Genesis.Cluster, perigee.NodeClaims{ID: id, Region: "fra", Roles: []perigee.Role{perigee.RoleSigner}}, key.Public().(ed25519.PublicKey), time.Now())
		if err != nil {
			t.Fatal(err)
		}
		self, err := identity.NewNode(s.membership.Genesis.Cluster, s.membership.Identity.Root(), key, chain)
		if err != nil {
			t.Fatal(err)
		}
		c, err := peerlink.Dial(t.Context(), s.cfg.Socket.LocalAddr().String(), self.PeerClientTLS(peerlink.ALPNControl, "", func(perigee.NodeClaims) error { return nil }))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	ask := func(c *peerlink.Client, method, path string) (int, error) {
		r, err := http.NewRequestWithContext(t.Context(), method, "http://perigee"+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := c.RoundTrip(r)
		if err != nil {
			return 0, err
		}
		defer resp.Body.Close()
		return resp.StatusCode, nil
	}
	ghost := as("ghost-1")
	if status, err := ask(ghost, http.MethodGet, "/usage"); status != http.StatusForbidden {
		t.Errorf("a node that nobody admitted asks for usage: %d, %v", status, err)
	}
	if status, err := ask(ghost, http.MethodPost, "/gossip/sync"); status != http.StatusBadRequest { // an empty message is refused
		t.Errorf("it brings its records: %d, %v", status, err)
	}
	if _, err := ask(as("fra-1"), http.MethodGet, "/usage"); !errors.Is(err, peerlink.ErrIdentityRefused) {
		t.Errorf("under the name of another: %v", err)
	}
}
