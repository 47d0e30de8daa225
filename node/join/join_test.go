package join

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
)

// TestRefusedJoinKeepsTokenValid covers unusable tokens, names and addresses. The valid token must still work at the
// end.
func TestRefusedJoinKeepsTokenValid(t *testing.T) {
	t.Parallel()
	s := first(t)
	s.Start()
	ctx := t.Context()
	addrs := []string{s.Addr.String()}
	genesis := s.m.GenesisDigest
	short := s.token(record.Token{Kind: record.TokenNode, Region: "wdc", Expires: time.Now().Add(time.Second).Unix()})
	expires := time.Now().Add(1100 * time.Millisecond)
	good := s.token(node("wdc"))

	other := first(t)
	made := func(kind record.TokenKind, genesis perigee.Digest) identity.Token {
		token, err := identity.NewToken(kind, genesis, "fra-1", addrs)
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	revoked := s.token(node("wdc"))
	s.write(&record.Revoke{Key: record.KeyIDOf(revoked.Key().Public().(ed25519.PublicKey))})
	deployToken := s.token(record.Token{Kind: record.TokenDeploy})
	disguised := deployToken
	disguised.Kind = record.TokenNode
	noAddr := good
	noAddr.Addrs = nil
	closed, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer closed.Close()

	t.Run("all", func(t *testing.T) {
		for what, c := range map[string]struct {
			token identity.Token
			set   func(*JoinConfig)
			words []string
		}{
			"a token for people":            {token: deployToken, words: []string{"for users", "perigee login"}},
			"one that says it is not":       {token: disguised, words: []string{"this is a deploy token"}},
			"of another cluster":            {token: made(record.TokenNode, other.m.GenesisDigest), words: []string{"different cluster", "create a token there"}},
			"unknown here":                  {token: made(record.TokenNode, genesis), words: []string{"does not know this token"}},
			"revoked":                       {token: revoked, words: []string{"was revoked"}},
			"without an address":            {token: noAddr, words: []string{"no address"}},
			"the id of a member":            {token: good, set: func(c *JoinConfig) { c.ID = "fra-1" }, words: []string{`has or had a node "fra-1"`, "set another id"}},
			"an id that is no label":        {token: good, set: func(c *JoinConfig) { c.ID = "No Label" }, words: []string{"node id", "a-z"}},
			"an address that is none":       {token: good, set: func(c *JoinConfig) { c.Advertise = "example.com:7443" }, words: []string{"advertise", "IP:PORT"}},
			"an address that is everywhere": {token: good, set: func(c *JoinConfig) { c.Advertise = "0.0.0.0:7443" }, words: []string{"no other machine"}},
			"port 0":                        {token: good, set: func(c *JoinConfig) { c.Advertise = ":0" }, words: []string{"port must not be 0"}},
			"a port that does not answer": {token: good, set: func(c *JoinConfig) { c.Advertise = closed.LocalAddr().String() },
				words: []string{closed.LocalAddr().String(), "is not reachable from fra-1 (fra)", "--advertise", "the token is still valid"}},
			"a directory of a member": {token: good, set: func(c *JoinConfig) { c.Dir = other.dir }, words: []string{"another node is using"}},
		} {
			t.Run(what, func(t *testing.T) {
				t.Parallel()
				cfg := joiner(t, c.token)
				if c.set != nil {
					c.set(&cfg)
				}
				_, err := Join(ctx, cfg)
				member.WantErr(t, what, err, append(c.words, "join: ")...)
				if strings.HasPrefix(what, "a directory") {
					return
				}
				if cfg.Dir.Member() {
					t.Error("the directory is that of a member")
				}
			})
		}
	})
	other.Close()
	cfg := joiner(t, good)
	cfg.Dir = other.dir
	_, err = Join(ctx, cfg)
	member.WantErr(t, "a directory of a member", err, "already belongs to a cluster", "use another data_dir")
	_, err = Login(ctx, good)
	member.WantErr(t, "login with a token for a node", err, "--join")
	disguised = good
	disguised.Kind = record.TokenDeploy
	_, err = Login(ctx, disguised)
	member.WantErr(t, "login with a token for a node that says it is not", err, "this is a node token")

	time.Sleep(time.Until(expires))
	_, err = Join(ctx, joiner(t, short))
	member.WantErr(t, "expired", err, "expired at", "create another")

	cfg = joiner(t, good)
	claims, err := Join(ctx, cfg)
	if err != nil || claims.ID != "wdc-1" || claims.Region != "wdc" {
		t.Fatalf("the good token: %+v, %v", claims, err)
	}
	_, err = Join(ctx, joiner(t, good))
	member.WantErr(t, "used", err, "used already", "create another")
	_, err = Join(ctx, cfg)
	member.WantErr(t, "again", err, "already belongs to a cluster")
	if _, _, err := cfg.Dir.Load(); err != nil {
		t.Error(err)
	}
	if _, err := Login(ctx, deployToken); err != nil {
		t.Fatal(err)
	}
	_, err = Login(ctx, deployToken)
	member.WantErr(t, "login with a used token", err, "used already")
}

// The responses to a join and to a login are lost. Only the same key can get them again, whatever else an attacker
// knows.
func TestJoinCanBeRepeatedOnlyWithSameKey(t *testing.T) {
	t.Parallel()
	s := first(t)
	s.Start()
	ctx := t.Context()
	token := s.token(record.Token{Kind: record.TokenNode, Region: "wdc", Roles: []perigee.Role{perigee.RoleSigner}})
	cfg := joiner(t, token)
	key, unlock, err := cfg.Dir.lockForJoin()
	if err != nil {
		t.Fatal(err)
	}
	_, _, err = cfg.Dir.lockForJoin()
	member.WantErr(t, "two joins in one directory", err, "another node is using")
	open := func() *joinSession {
		session, err := openJoinSession(ctx, token, func(ctx context.Context, addr string, conf *tls.Config) (*peerlink.Client, error) {
			return peerlink.DialFromSocket(ctx, cfg.Socket, nil, addr, conf)
		})
		if err != nil {
			t.Fatal(err)
		}
		return session
	}
	session := open()
	session.client.Close() // the connection breaks, so another is opened
	if _, _, err := session.join(ctx, cfg, key); err != nil {
		t.Fatal(err)
	}
	unlock() // the machine dies before it has written anything but its key

	// A thief has the token, and has seen the public key.
	pub := key.Public().(ed25519.PublicKey)
	thief, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	req := joinRequest{
		Token: session.tokenID(), ID: "wdc-1", PublicKey: pub,
		RedeemSignature: ed25519.Sign(token.Key(), record.RedeemMessage(session.genesis.Cluster, pub, "wdc-1")),
	}
	var stolen joinReply
	err = session.postSigned(ctx, "/join", token.Key(), thief, req, &stolen)
	member.WantErr(t, "without the node's key", err, "does not hold the key")
	err = session.postSigned(ctx, "/join", token.Key(), nil, req, &stolen)
	member.WantErr(t, "with one proof only", err, "does not hold the key")
	err = session.postSigned(ctx, "/join", thief, key, req, &stolen)
	member.WantErr(t, "without the token", err, "does not match the token")
	if len(stolen.Chain)+len(stolen.IntermediateCA)+len(stolen.GossipKey) > 0 {
		t.Errorf("the thief got %+v", stolen)
	}
	session.close()
	_, err = Join(ctx, joiner(t, token))
	member.WantErr(t, "with a key of its own", err, "used already")
	renamed := cfg
	renamed.ID = "wdc-9"
	_, err = Join(ctx, renamed)
	member.WantErr(t, "again, under another name", err, "already registered this machine as wdc-1")

	claims, err := Join(ctx, cfg)
	if err != nil || claims.ID != "wdc-1" || !claims.HasRole(perigee.RoleSigner) {
		t.Fatalf("again: %+v, %v", claims, err)
	}
	m, _, err := cfg.Dir.Load()
	if err != nil || !m.Key().Equal(pub) || m.Signer == nil {
		t.Fatalf("%+v, %v", m, err)
	}
	if n := len(s.Tokens()); n != 1 {
		t.Errorf("%d tokens", n)
	}

	person := s.token(record.Token{Kind: record.TokenOperator})
	session, err = openJoinSession(ctx, person, peerlink.Dial)
	if err != nil {
		t.Fatal(err)
	}
	defer session.close()
	for range 2 {
		session.client.Close()
		reply, err := session.login(ctx, thief)
		if err != nil || reply.Role != "operator" || len(reply.Addrs) == 0 {
			t.Errorf("login: %+v, %v", reply, err)
		}
	}
	_, err = session.login(ctx, key)
	member.WantErr(t, "login with another key", err, "used already")
}

// Several machines join concurrently and request the same name.
func TestConcurrentJoinsGetDistinctNames(t *testing.T) {
	t.Parallel()
	s := first(t)
	s.Start()
	const n = 4
	var wg sync.WaitGroup
	ids, errs := make([]perigee.NodeID, n), make([]error, n)
	for i := range n {
		cfg := joiner(t, s.token(node("wdc")))
		wg.Go(func() {
			c, err := Join(t.Context(), cfg)
			ids[i], errs[i] = c.ID, err
		})
	}
	wg.Wait()
	seen := map[perigee.NodeID]bool{}
	for i, id := range ids {
		if errs[i] != nil || seen[id] || !strings.HasPrefix(string(id), "wdc-") {
			t.Errorf("machine %d is %q: %v", i, id, errs[i])
		}
		seen[id] = true
	}
	for i := range n {
		cfg := joiner(t, s.token(node("wdc")))
		cfg.ID = "same"
		wg.Go(func() { _, errs[i] = Join(t.Context(), cfg) })
	}
	wg.Wait()
	won := 0
	for _, err := range errs {
		if err == nil {
			won++
			continue
		}
		member.WantErr(t, "the name is taken", err, `a node "same"`)
	}
	if won != 1 {
		t.Errorf("%d machines are named same", won)
	}
}

func TestValidJoinSucceedsDuringInvalidFlood(t *testing.T) {
	t.Parallel()
	s := first(t)
	s.Start()
	token := s.token(node("wdc"))
	junk, err := identity.NewToken(record.TokenNode, s.m.GenesisDigest, "fra-1", token.Addrs)
	if err != nil {
		t.Fatal(err)
	}
	session, err := openJoinSession(t.Context(), token, peerlink.Dial)
	if err != nil {
		t.Fatal(err)
	}
	defer session.close()
	used := s.token(record.Token{Kind: record.TokenDeploy})
	if _, err := Login(t.Context(), used); err != nil {
		t.Fatal(err)
	}
	for range 3 * joinRequestBurstLimit {
		var reply joinReply
		err := session.postSigned(t.Context(), "/join", junk.Key(), junk.Key(), joinRequest{Token: record.KeyIDOf(used.Key().Public().(ed25519.PublicKey)), ID: "x"}, &reply)
		var said *serverError
		if !errors.As(err, &said) {
			t.Fatal(err)
		}
		if err := session.post(t.Context(), "/join", "nonsense", &reply); !errors.As(err, &said) || !strings.Contains(err.Error(), "bad request") {
			t.Fatal(err)
		}
	}
	for range 3 * joinRequestBurstLimit { // the node verifies only a limited number of invalid signatures
		err := session.postSigned(t.Context(), "/renew", junk.Key(), nil, renewRequest{Chain: s.m.Identity.Chain()}, &renewReply{})
		if err == nil {
			t.Fatal("a certificate was renewed without its key")
		}
	}
	if _, err := Join(t.Context(), joiner(t, token)); err != nil {
		t.Errorf("behind a flood: %v", err)
	}
	big := make([]byte, maxJoinBodyBytes+1)
	err = session.post(t.Context(), "/join", big, nil)
	member.WantErr(t, "a large body", err, "too large")
}

// This node and one of the peers that it asks must reach the address. Peers that do not respond are ignored.
func TestJoinRequiresReachabilityFromPeers(t *testing.T) {
	addr := netip.MustParseAddrPort("203.0.113.7:7443")
	view := &perigee.View{Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}}
	for id, region := range map[perigee.NodeID]perigee.Region{"fra-1": "fra", "fra-2": "fra", "wdc-1": "wdc", "syd-1": "syd"} {
		view.Observed.Nodes[id] = &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id, Region: region}, State: perigee.NodeAlive}
	}
	no, yes, silent := member.FixedResponsePeer(http.StatusConflict, nil), member.FixedResponsePeer(http.StatusNoContent, nil), member.FixedResponsePeer(http.StatusInternalServerError, nil)
	for _, c := range []struct {
		here     error
		syd, wdc member.Peer
		words    string // "" = it may join
	}{
		{nil, yes, yes, ""},
		{nil, no, yes, ""},
		{nil, silent, silent, ""},
		{nil, no, no, "is not reachable from syd-1 (syd), wdc-1 (wdc):"},
		{nil, no, silent, "is not reachable from syd-1 (syd):"},
		{errAddressUnreachable, yes, no, "is not reachable from fra-1 (fra), wdc-1 (wdc):"},
		{errAddressUnreachable, yes, yes, "is not reachable from fra-1 (fra):"},
	} {
		r := reachabilityChecker{
			self: view.Observed.Nodes["fra-1"].NodeClaims, view: func() *perigee.View { return view },
			probe: func(context.Context, netip.AddrPort) error { return c.here },
			controlTransport: func(id perigee.NodeID) http.RoundTripper {
				return map[perigee.NodeID]member.Peer{"syd-1": c.syd, "wdc-1": c.wdc}[id]
			},
		}
		if err := r.check(t.Context(), addr); c.words != "" {
			member.WantErr(t, c.words, err, c.words, addr.String(), "the token is still valid")
			var e *requestError
			if errors.As(err, &e); e.joinerUnreachable != (c.here != nil) {
				t.Errorf("%s: deaf is %v, though this node heard from it, %v", c.words, e.joinerUnreachable, c.here == nil)
			}
		} else if err != nil {
			t.Errorf("%v", err)
		}
	}
}

// A machine whose probe replies arrive too late retries, because it did receive the probes. A machine that no probe
// reaches fails immediately.
func TestJoinIsRetriedIfProbeRepliesAreLateButFailsIfPortIsClosed(t *testing.T) {
	t.Parallel()
	s := first(t)
	s.Start()
	cfg := joiner(t, s.token(node("wdc")))
	line := &badLine{PacketConn: cfg.Socket}
	cfg.Socket = line
	cfg.Advertise = line.LocalAddr().String() // without it, the node would join through a relay
	line.deaf.Store(true)
	if _, err := Join(t.Context(), cfg); err == nil || errors.Is(err, errNodeTooSlow) || !strings.Contains(err.Error(), "is not reachable") {
		t.Errorf("a closed port: %v", err)
	}
	line.deaf.Store(false)
	line.lost.Store(3) // all replies of one attempt
	if _, err := Join(t.Context(), cfg); err != nil || line.lost.Load() >= 0 {
		t.Errorf("a slow machine: %v, %d answers are not lost yet", err, line.lost.Load())
	}
}

// badLine is a socket that drops probes or the replies to them.
type badLine struct {
	net.PacketConn
	deaf atomic.Bool
	lost atomic.Int32 // the number of replies to drop
}

func (l *badLine) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		n, from, err := l.PacketConn.ReadFrom(b)
		if err != nil || !l.deaf.Load() || !bytes.HasPrefix(b[:n], []byte("?pg")) {
			return n, from, err
		}
	}
}

func (l *badLine) WriteTo(b []byte, to net.Addr) (int, error) {
	if bytes.HasPrefix(b, []byte("?pg")) && l.lost.Add(-1) >= 0 {
		return len(b), nil
	}
	return l.PacketConn.WriteTo(b, to)
}

func TestReachabilityCheckRejectsBadAddressesAndIsRateLimited(t *testing.T) {
	t.Parallel()
	s := first(t)
	s.Start()
	h := newReachabilityChecker(s.m.Identity.Claims(), s.View, s.Link).handler()
	try := func(addr string) int {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("POST", "/reach", strings.NewReader(addr)))
		return w.Code
	}
	self := s.Addr.String()
	for addr, want := range map[string]int{self: 204, "": 400, "localhost:1": 400, "224.0.0.1:1": 400, ":80": 400, "127.0.0.1:1": 409} {
		if got := try(addr); got != want {
			t.Errorf("reach %q: %d, want %d", addr, got, want)
		}
	}
	refused := 0
	for range 2 * reachabilityBurstLimit {
		if try(self) == http.StatusTooManyRequests {
			refused++
		}
	}
	if refused == 0 {
		t.Error("a member may have any number of addresses tried")
	}
}

// alone deletes the backup copies of a directory's files.
func alone(t *testing.T, dir Dir) {
	t.Helper()
	if err := os.RemoveAll(dir.Path(backupCopiesDir)); err != nil {
		t.Fatal(err)
	}
}

// TestDamagedDataDirErrorsNameFileAndRemedy damages each file of a data directory that has no backup copies.
func TestDamagedDataDirErrorsNameFileAndRemedy(t *testing.T) {
	s := first(t)
	s.Close()
	for _, c := range []struct {
		file   string
		damage string // "" = remove it
		words  []string
	}{
		{genesisFile, "", []string{"belongs to no cluster", "perigee cluster init"}},
		{genesisFile, "junk", []string{"genesis.rec", "join again"}},
		{nodeKeyFile, "", []string{"node.key", "join again"}},
		{nodeKeyFile, "junk", []string{"node.key", "not a key file"}},
		{certChainFile, "", []string{"node.pem", "join again"}},
		{certChainFile, "junk", []string{"node.pem", "no certificate"}},
		{gossipKeyFile, "", []string{"gossip.key", "copy the file from another node"}},
		{gossipKeyFile, "abcd", []string{"gossip.key", "32 bytes"}},
		{signerCAFile, "junk", []string{"signer.pem", "restore"}},
		{signerCAFile, "", []string{"signer.pem", "only one of"}},
		{webCAFile, "", []string{"web.pem", "only one of"}},
	} {
		path := s.dir.Path(c.file)
		was, readErr := os.ReadFile(path)
		if c.damage == "" {
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		} else if err := os.WriteFile(path, []byte(c.damage), 0o600); err != nil {
			t.Fatal(err)
		}
		alone(t, s.dir)
		_, _, err := s.dir.Load()
		member.WantErr(t, fmt.Sprintf("%s = %q", c.file, c.damage), err, append(c.words, string(s.dir))...)
		if readErr != nil {
			err = os.Remove(path)
		} else {
			err = os.WriteFile(path, was, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Chmod(s.dir.Path(nodeKeyFile), 0o644); err != nil {
		t.Fatal(err)
	}
	_, _, err := s.dir.Load()
	member.WantErr(t, "a key that others can read", err, "node.key")
	if err := os.Chmod(s.dir.Path(nodeKeyFile), 0o600); err != nil {
		t.Fatal(err)
	}

	// Mix the directories of two clusters.
	other := first(t)
	other.Close()
	swap := func(name string) (back func()) {
		t.Helper()
		keep, theirs := s.dir.Path(name+".keep"), other.dir.Path(name)
		if err := errors.Join(os.Rename(s.dir.Path(name), keep), os.Rename(theirs, s.dir.Path(name))); err != nil {
			t.Fatal(err)
		}
		return func() {
			if err := errors.Join(os.Rename(s.dir.Path(name), theirs), os.Rename(keep, s.dir.Path(name))); err != nil {
				t.Fatal(err)
			}
		}
	}
	for name, words := range map[string][]string{
		genesisFile: {"do not match"}, certChainFile: {"do not match"}, nodeKeyFile: {"do not match"},
		signerCAFile: {"signer.pem", "cluster"},
	} {
		back := swap(name)
		alone(t, s.dir)
		_, _, err := s.dir.Load()
		member.WantErr(t, "another cluster's "+name, err, append(words, string(s.dir))...)
		back()
	}
	s = open(t, s.dir, s.operator) // the directory is intact again
	_, err = s.dir.Lock()
	member.WantErr(t, "a second node on one directory", err, "another node is using this data directory")
	_, err = Create(FoundConfig{Dir: s.dir, Region: "fra"}, time.Now())
	member.WantErr(t, "found while it runs", err, "another node is using")
	s.Close()
	_, err = Create(FoundConfig{Dir: s.dir, Region: "fra"}, time.Now())
	member.WantErr(t, "found where there is one", err, "already belongs to a cluster")
	for what, cfg := range map[string]FoundConfig{
		"region":  {Region: "atlantis"},
		"node id": {Region: "fra", ID: "A"},
		"domain":  {Region: "fra", Domain: "-"},
	} {
		cfg.Dir = Dir(filepath.Join(t.TempDir(), "new"))
		_, err := Create(cfg, time.Now())
		member.WantErr(t, what, err, what)
		if cfg.Dir.Member() {
			t.Errorf("%s: the directory was written", what)
		}
	}
}

func TestAdvertisedAddressDefaultsToSocketAndRejectsUnusableOnes(t *testing.T) {
	s := first(t)
	socket := joiner(t, identity.Token{}).Socket
	local := socket.LocalAddr().String()
	parsed, err := localAddr(socket)
	if err != nil {
		t.Fatal(err)
	}
	port := fmt.Sprint(parsed.Port())
	for _, c := range []struct {
		set  string
		seed SeedFile
		want string
	}{
		{"", SeedFile{}, local},
		{"203.0.113.7:17443", SeedFile{}, "203.0.113.7:17443"},
		{":17443", SeedFile{}, "127.0.0.1:17443"},
		{"[2001:db8::1]:7443", SeedFile{}, "[2001:db8::1]:7443"},
		{"", SeedFile{Advertise: "203.0.113.7:17443", Local: parsed.Port()}, "203.0.113.7:17443"},
		{"", SeedFile{Advertise: "203.0.113.7:" + port, Local: 1}, local},
		{"", SeedFile{Advertise: "203.0.113.7:" + port, Local: parsed.Port(), Own: true}, local}, // the machine has moved
		{"", SeedFile{Advertise: "127.0.0.1:17443", Local: parsed.Port(), Own: true}, "127.0.0.1:17443"},
	} {
		got, err := c.seed.Address(socket, c.set)
		if err != nil || got.String() != c.want {
			t.Errorf("%q, %+v: %v, %v, want %s", c.set, c.seed, got, err, c.want)
		}
	}
	_, err = s.server.checkReachable(t.Context(), "203.0.113.9:1000", "127.0.0.1:7443")
	member.WantErr(t, "a loopback address from afar", err, "loopback")
	_, err = s.server.checkReachable(t.Context(), "pipe", "")
	member.WantErr(t, "no address at all", err, "pipe")
	for _, bad := range []string{"x", "host:1", "1.2.3.4", "1.2.3.4:0", ":99999", "[::]:7443", "224.0.0.1:1", "[fe80::1%eth0]:1"} {
		_, err := (&SeedFile{}).Address(socket, bad)
		member.WantErr(t, bad, err, "advertise", "IP:PORT")
	}
}

func TestOnlySupportedReleasesMayJoin(t *testing.T) {
	for header, mayJoin := range map[string]bool{"": false, "12": false, "13": true, "14": true} {
		if err := checkLevel(header); (err == nil) != mayJoin {
			t.Errorf("level %q: %v", header, err)
		}
	}
}
