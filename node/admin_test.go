package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/member"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/adminapi"
	"github.com/perigee-edge/perigee/node/join"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// echo is a guest that responds with the request: method, space, path and query, newline, body.
func echo() []byte {
	var m Module
	method := m.Import("http_handler", "get_method", "ii:i")
	uri := m.Import("http_handler", "get_uri", "ii:i")
	read := m.Import("http_handler", "read_body", "iii:I")
	write := m.Import("http_handler", "write_body", "iii:")
	m.Memory(1, 0)
	m.Data(16, " \n")
	const text, room = 1024, 8192
	set, got := []byte{0x21, 0}, []byte{0x20, 0}
	store64, load32 := []byte{0x37, 3, 0}, []byte{0x28, 2, 0}
	say := func(at, size []byte) []byte { return Cat(Const(1), at, size, Call(write)) }
	m.Export("handle_request", 0, m.Func(":I", 1,
		Const(text), Const(room), Call(method), set, say(Const(text), got), say(Const(16), Const(1)),
		Const(text), Const(room), Call(uri), set, say(Const(text), got), say(Const(17), Const(1)),
		// the result is stored at address 0: the length, then the end-of-body flag
		Loop(Const(0), Const(0), Const(text), Const(room), Call(read), store64,
			say(Const(text), Cat(Const(0), load32)),
			Const(4), load32, []byte{0x45, 0x0d, 0}),
		Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// ask sends one request to a handler.
func ask(h http.Handler, method, target string, body io.Reader) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(method, target, body))
	return w
}

// A request sent through the admin API must reach the function as it would from a client.
func TestFunctionSeesSameRequestViaAdminAPIAsFromClient(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	s.run()
	p := s.pack("echo", echo(), perigee.Policy{})
	p.Manifest.Routes = []perigee.Route{{Host: "echo.example.com", Path: "/api"}}
	s.deploy(p)
	c := s.Client()
	for _, path := range []string{
		"/", "/a/b", "/a%2Fb", "/a//b", "/a/../b", "/a/./b/", "/%C3%A9", "/a?x=1&y=%20z", "/?", "/a%20b", "/a+b",
		"/v1/status", "/..%2f..%2fv1/status", "/a;b=c",
	} {
		r := httptest.NewRequest("PATCH", path, strings.NewReader("some body"))
		resp, err := c.Invoke(t.Context(), "echo", r)
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		want := "PATCH /api" + strings.TrimSuffix(path, "?") + "\nsome body"
		if err != nil || resp.StatusCode != 200 || strings.Replace(string(b), "?\n", "\n", 1) != want {
			t.Errorf("%s: %d %q, %v, want %q", path, resp.StatusCode, b, err, want)
		}
		if receipt, ok := edgeproxy.ReceiptOf(resp.Header); !ok || receipt.Region != "fra" || receipt.Reason == "" {
			t.Errorf("%s: receipt %+v", path, receipt)
		}
	}
	h := s.adminAPI.Handler()
	for target, want := range map[string]int{
		"/v1/invoke/": 400, "/v1/invoke/echo": 400, "/v1/invoke//": 404, "/v1/invoke/none/": 404, "/v1/invoke/%2e%2e/": 404, "/v1/invoke/echo/%zz": 400,
	} {
		r := httptest.NewRequest("GET", "/", nil)
		r.URL.Path, r.URL.RawPath = target, ""
		if strings.Contains(target, "%zz") {
			r.URL.Path, r.URL.RawPath = "/v1/invoke/echo/x", "/v1/invoke/echo/x%zz"
			want = 200 // the escaping is invalid, so the decoded path is used
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != want {
			t.Errorf("%s: %d, want %d", target, w.Code, want)
		}
	}
	resp, err := c.Invoke(t.Context(), "../status", httptest.NewRequest("GET", "/", nil))
	if err != nil || resp.StatusCode != 404 {
		t.Errorf("a name that is a path: %+v, %v", resp, err)
	} else {
		resp.Body.Close()
	}
}

func TestAdminAPIReturnsClusterStateAndRejectsMalformedRequests(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	rev := s.deploy(s.pack("a", guest("1"), perigee.Policy{Pin: []string{"fra"}}))
	h := s.adminAPI.Handler()
	read := func(path string, into any) {
		t.Helper()
		w := ask(h, "GET", path, nil)
		if w.Code != 200 {
			t.Fatalf("%s: %d %s", path, w.Code, w.Body)
		}
		if err := json.Unmarshal(w.Body.Bytes(), into); err != nil {
			t.Fatal(err)
		}
	}
	var st admin.Status
	if read("/v1/status", &st); st.Node != "fra-1" || st.Nodes != 1 || st.Alive != 1 || st.Agree != 1 || st.Signers != 1 || st.Functions != 1 ||
		st.Ready || st.Why == "" || len(st.Addrs) != 1 || st.Genesis != s.membership.GenesisDigest || st.Domain != "localhost" {
		t.Errorf("%+v", st)
	}
	var nodes []admin.NodeStatus
	if read("/v1/nodes", &nodes); len(nodes) != 1 || !nodes[0].Self || nodes[0].Revisions[rev.ID] != perigee.Warm {
		t.Errorf("%+v", nodes)
	}
	var fns []admin.FunctionStatus
	if read("/v1/functions", &fns); len(fns) != 1 || fns[0].URLs[0] != "https://a.localhost/" || !fns[0].Ready() || len(fns[0].Heads) != 1 {
		t.Errorf("%+v", fns)
	}
	var fn admin.FunctionStatus
	if read("/v1/functions/a", &fn); fn.Live.ID != rev.ID || !reflect.DeepEqual(fn.Replicas, []admin.Replica{{Node: "fra-1", Region: "fra", Groups: []string{"eu", "eu27"}, State: perigee.NodeAlive, Planned: true, Wanted: perigee.Warm, Warmth: perigee.Warm, Canary: perigee.Trying}}) {
		t.Errorf("%+v", fn)
	}
	var regions []perigee.RegionInfo
	if read("/v1/regions", &regions); len(regions) < 10 {
		t.Errorf("%d regions", len(regions))
	}
	var tokens []admin.TokenStatus
	if read("/v1/tokens", &tokens); tokens == nil || len(tokens) != 0 {
		t.Errorf("%+v", tokens)
	}

	s.remove("a")
	w := ask(h, "GET", "/v1/functions/a", nil)
	var free admin.APIError
	if err := json.Unmarshal(w.Body.Bytes(), &free); err != nil || w.Code != 404 || len(free.Heads) != 1 {
		t.Errorf("a removed function: %d %s", w.Code, w.Body)
	}

	manifest, err := json.Marshal(s.pack("b", guest("1"), perigee.Policy{Pin: []string{"fra"}}).Manifest)
	if err != nil {
		t.Fatal(err)
	}
	if w := ask(h, "POST", "/v1/plan", bytes.NewReader(manifest)); w.Code != 200 || !strings.Contains(w.Body.String(), "fra-1") {
		t.Errorf("plan: %d %s", w.Code, w.Body)
	}
	frame := func(b []byte) []byte {
		var out bytes.Buffer
		if err := admin.WriteFrames(&out, b); err != nil {
			t.Fatal(err)
		}
		return out.Bytes()
	}
	_, stranger, err := record.Sign(mustKey(t), s.membership.Genesis.Cluster, 1, s.gossip.Now(), nil, &record.Revoke{Node: "fra-1"})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		method, path string
		body         []byte
		status       int
		words        string
	}{
		{"POST", "/v1/plan", []byte("{"), 409, "read the manifest"},
		{"POST", "/v1/plan", bytes.Repeat([]byte(" "), adminapi.MaxManifestBytes+1), 413, "too large"},
		{"POST", "/v1/plan", []byte(`{"name":"b"}`), 409, "wasm"},
		{"POST", "/v1/records", nil, 409, "no record"},
		{"POST", "/v1/records", []byte{0, 0}, 409, "unexpected EOF"},
		{"POST", "/v1/records", []byte{0xff, 0xff, 0xff, 0xff}, 409, "the limit is"},
		{"POST", "/v1/records", frame([]byte("x")), 400, "decode record"},
		{"POST", "/v1/records", bytes.Repeat(frame(nil), adminapi.MaxRecordsPerRequest+1), 409, "more than 64"},
		{"POST", "/v1/records", frame(stranger), 403, "not known"},
		{"POST", "/v1/deploy", []byte{0, 0, 0, 9}, 400, "read the revision"},
		{"POST", "/v1/deploy", frame(stranger), 400, "read the record that makes the revision live"},
		{"GET", "/v1/none", nil, 404, ""},
		{"DELETE", "/v1/status", nil, 405, ""},
	} {
		w := ask(h, c.method, c.path, bytes.NewReader(c.body))
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.words) {
			t.Errorf("%s %s %.20q: %d %s, want %d and %q", c.method, c.path, c.body, w.Code, w.Body, c.status, c.words)
		}
	}
}

func mustKey(t *testing.T) []byte {
	t.Helper()
	key, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// Over the mesh port, the API accepts only keys that the cluster knows, each within its permissions.
func TestAdminAPIOverMeshRequiresAuthorizedKey(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	s.run()
	ctx := t.Context()
	addrs := []string{s.cfg.Socket.LocalAddr().String()}
	dial := func(key []byte) *admin.UserClient {
		t.Helper()
		p, done, err := admin.Dial(ctx, addrs, key, s.membership.GenesisRecord)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(done)
		return p
	}
	op := dial(s.operator)
	if st, err := op.Status(ctx); err != nil || st.Node != "fra-1" {
		t.Fatalf("operator: %+v, %v", st, err)
	}
	_, err := dial(mustKey(t)).Status(ctx)
	member.WantErr(t, "an unknown key", err, "does not know key", "perigee login")

	token, err := op.CreateToken(ctx, admin.TokenSpec{Kind: record.TokenDeploy, Scope: record.Scope{Functions: []string{"a"}}})
	if err != nil {
		t.Fatal(err)
	}
	in, err := join.Login(ctx, token)
	if err != nil {
		t.Fatal(err)
	}
	deployer := dial(in.Key)
	if _, err := deployer.Nodes(ctx); err != nil {
		t.Errorf("a deploy key reads: %v", err)
	}
	member.WantErr(t, "a deploy key drains", deployer.Drain(ctx), "operator key")
	_, err = deployer.CreateToken(ctx, admin.TokenSpec{Kind: record.TokenOperator})
	member.WantErr(t, "a deploy key makes an operator", err, "may not write")
	p := s.pack("a", guest("1"), perigee.Policy{})
	if _, err := deployer.Deploy(ctx, p.Manifest, p.Archive.Digest, perigee.Bytes(p.Archive.Size), p.Archive.Open(), nil); err != nil {
		t.Errorf("a deploy key deploys: %v", err)
	}
	resp, err := deployer.Invoke(ctx, "a", httptest.NewRequest("GET", "/", nil))
	if err != nil || resp.StatusCode != 200 {
		t.Fatalf("invoke over the mesh: %+v, %v", resp, err)
	}
	resp.Body.Close()
	ack, err := op.Revoke(ctx, record.Revoke{Key: in.ID})
	if err != nil || len(ack.Stored) != 1 {
		t.Fatal(ack, err)
	}
	_, err = deployer.Status(ctx)
	member.WantErr(t, "a revoked key", err, "was revoked")
	tokens, err := op.Tokens(ctx)
	if err != nil || len(tokens) != 1 || tokens[0].Redeemed != string(in.ID) {
		t.Errorf("%+v, %v", tokens, err)
	}
	if err := op.Drain(ctx); err != nil {
		t.Error(err)
	}
	if st, err := op.Status(ctx); err != nil || st.Ready || st.Why != "draining" {
		t.Errorf("after the drain: %+v, %v", st, err)
	}
	_, _, err = admin.Dial(ctx, addrs, s.operator, []byte("junk"))
	member.WantErr(t, "without a genesis", err, "decode record")
	_, _, err = admin.Dial(ctx, []string{"no-port"}, s.operator, s.membership.GenesisRecord)
	member.WantErr(t, "no node", err, "no node of cluster", "no-port")
	for _, ttl := range []time.Duration{-time.Second, time.Millisecond, 30*24*time.Hour + 1} {
		_, err := op.CreateToken(ctx, admin.TokenSpec{Kind: record.TokenNode, Region: "wdc", TTL: ttl})
		member.WantErr(t, "life", err, "create token: invalid lifetime")
	}
	if ack, err := op.AddRegion(ctx, perigee.RegionInfo{Code: "moon", City: "Luna", Country: "XX"}); err != nil || len(ack.Stored) == 0 {
		t.Errorf("%+v, %v", ack, err)
	}
	if _, ok := s.View().Desired.Regions.Lookup("moon"); !ok {
		t.Error("the region is not there")
	}
	if _, err := op.Remove(ctx, "none"); !errors.Is(err, admin.ErrNotFound) {
		t.Errorf("remove what is not there: %v", err)
	}
}

func TestNodeRunsWithLongDataDirectoryPath(t *testing.T) {
	s := &single{t: t, dir: join.Dir(filepath.Join(t.TempDir(), strings.Repeat("long", 30)))}
	if _, err := join.Create(join.FoundConfig{Dir: s.dir, Region: "fra"}, time.Now()); err != nil {
		t.Fatal(err)
	}
	s.open()
	s.run()
}

func TestPortInUseErrorNamesSetting(t *testing.T) {
	s := newSingle(t)
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	taken := tcp.Addr().String()
	for key, set := range map[string]func(*Config){
		"listen":     func(c *Config) { c.Listen = s.cfg.Socket.LocalAddr().String() },
		"https":      func(c *Config) { c.HTTPS = taken },
		"http":       func(c *Config) { c.HTTP = taken },
		"admin_http": func(c *Config) { c.Admin = taken },
	} {
		dir := join.Dir(filepath.Join(t.TempDir(), "data"))
		if _, err := join.Create(join.FoundConfig{Dir: dir, Region: "fra"}, time.Now()); err != nil {
			t.Fatal(err)
		}
		cfg := singleConfig(t, dir)
		set(&cfg)
		_, err := New(cfg)
		member.WantErr(t, key, err, key+" in node.toml", "another program is using this port", "ss -lntup")
		if n, err := New(singleConfig(t, dir)); err != nil {
			t.Errorf("%s: after it was mended: %v", key, err)
		} else {
			n.Close()
		}
	}
	for what, cfg := range map[string]Config{"Dir": {}, "DrainTimeout": {Dir: "x", DrainTimeout: -1}} {
		_, err := New(cfg)
		member.WantErr(t, what, err, what)
	}
	cfg := singleConfig(t, s.dir)
	cfg.Receipt = "some"
	s.Close()
	_, err = New(cfg)
	member.WantErr(t, "receipt", err, "receipt")
}

func TestReadinessEndpointExplainsWhyNotReady(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	s.Close()
	cfg := singleConfig(t, s.dir)
	cfg.Admin = "127.0.0.1:0"
	n, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	s.Node = n
	get := func(path string) (int, string) {
		w := ask(s.healthHandler(), "GET", path, nil)
		return w.Code, w.Body.String()
	}
	if code, text := get("/readyz"); code != 503 || !strings.Contains(text, "starting") {
		t.Errorf("before it runs: %d %s", code, text)
	}
	late := s.pack("late", []byte("not wasm"), perigee.Policy{})
	s.declare(late)
	s.run()
	if code, text := get("/readyz"); code != 503 || !strings.Contains(text, "function late is not warm here yet") {
		t.Errorf("planned here, and not here: %d %s", code, text)
	}
	if err := s.bundleStore.Put(t.Context(), late.Archive.Digest, late.Archive.Size, late.Archive.Open()); err != nil {
		t.Fatal(err)
	}
	member.Wait(t, time.Minute, "what can't be loaded does not keep the node from serving the rest", func() bool {
		code, _ := get("/readyz")
		return code == 200
	})
	s.declare(s.pack("later", guest("3"), perigee.Policy{}))
	if code, text := get("/readyz"); code != 200 {
		t.Errorf("a deploy makes it unready: %d %s", code, text)
	}
	resp, err := http.Get("http://" + s.healthListener.Addr().String() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(resp.Body)
	resp.Body.Close()
	if err != nil || !strings.Contains(string(b), "perigee_node_certificate_left_seconds") {
		t.Errorf("%.200s, %v", b, err)
	}
	s.setDraining()
	if code, text := get("/readyz"); code != 503 || !strings.Contains(text, "draining") {
		t.Errorf("draining: %d %s", code, text)
	}
	if code, _ := get("/livez"); code != 200 {
		t.Errorf("alive: %d", code)
	}
	http.DefaultClient.CloseIdleConnections()
}

func TestNewNodeIsNotReadyUntilMetadataSyncs(t *testing.T) {
	t.Parallel()
	s := newSingle(t)
	s.readiness.markStarted(time.Now())
	s.seedFile = join.SeedFile{Advertise: "192.0.2.1:7443"}
	member.WantErr(t, "a new member", s.checkReady(), "has not arrived")
	s.seedFile = join.SeedFile{}
	if err := s.checkReady(); err != nil {
		t.Errorf("the first node of a cluster: %v", err)
	}
	one, two := perigee.Digest{1}, perigee.Digest{2}
	for i, c := range []struct {
		others []perigee.Peer
		want   bool
	}{
		{nil, true},
		{[]perigee.Peer{{State: perigee.NodeAlive, Row: perigee.Row{Digest: one}}}, true},
		{[]perigee.Peer{{State: perigee.NodeAlive, Row: perigee.Row{Digest: two}}}, false},
		{[]perigee.Peer{{State: perigee.NodeDead, Row: perigee.Row{Digest: one}}}, false},
		{[]perigee.Peer{{State: perigee.NodeAlive, Row: perigee.Row{Digest: two}}, {State: perigee.NodeAlive, Row: perigee.Row{Digest: one}}}, true},
	} {
		v := &perigee.View{Desired: &perigee.Desired{Digest: one}, Observed: &perigee.Observed{Self: "me", Nodes: map[perigee.NodeID]*perigee.Peer{"me": {}}}}
		for j := range c.others {
			v.Observed.Nodes[perigee.NodeID(fmt.Sprint(j))] = &c.others[j]
		}
		if got := metadataInSync(v); got != c.want {
			t.Errorf("case %d: %v", i, got)
		}
	}
}

func TestAdminServerShutdownCancelsAndWaitsForHandlers(t *testing.T) {
	t.Parallel()
	for _, stubborn := range []bool{false, true} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		in, out := make(chan struct{}), make(chan struct{})
		served := make(chan error, 1)
		go func() {
			served <- serveUntilCanceled(ctx, l, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				defer close(out)
				close(in)
				if stubborn {
					_, _ = io.ReadAll(r.Body) // blocks, because the client sends nothing more
					return
				}
				<-r.Context().Done()
			}))
		}()
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		fmt.Fprint(c, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n123")
		<-in
		began := time.Now()
		cancel()
		if err := <-served; err != nil {
			t.Errorf("stubborn %v: %v", stubborn, err)
		}
		select {
		case <-out:
		default:
			t.Errorf("stubborn %v: a handler runs on", stubborn)
		}
		if took := time.Since(began); took > shutdownGracePeriod+20*time.Second {
			t.Errorf("stubborn %v: it took %v", stubborn, took)
		}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	if err := serveUntilCanceled(t.Context(), l, http.NotFoundHandler()); err == nil {
		t.Error("a listener that failed is no error")
	}
}
