package project

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
	"github.com/rogpeppe/go-internal/txtar"
	"golang.org/x/net/http2"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/h2test"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	hostsocket "github.com/perigee-edge/perigee/runtime/host/websocket"
)

func webSocketServers(t *testing.T, origin string) files {
	archive, err := txtar.ParseFile("testdata/websocket/servers.txtar")
	if err != nil {
		t.Fatal(err)
	}
	tree := files{}
	for _, f := range archive.Files {
		tree[f.Name] = strings.ReplaceAll(string(f.Data), "$ORIGIN", origin)
	}
	return tree
}

func TestWebSocketServersRunOnCluster(t *testing.T) {
	need.Long(t)
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/origin/deny" {
			w.WriteHeader(http.StatusUnauthorized)
		} else if c, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{"chat"}}); err == nil {
			defer c.CloseNow()
			for kind, data, err := c.Read(r.Context()); err == nil; kind, data, err = c.Read(r.Context()) {
				_ = c.Write(r.Context(), kind, data) // the next read fails too
			}
		}
	}))
	defer origin.Close()
	cluster, err := devcluster.Start(t.Context(), devcluster.Config{
		Dir: t.TempDir(), CodeDir: enginetest.CodeDir(t), Admit: []string{os.Args[0], "admit"}, NoLatency: true,
		Regions: []perigee.Region{"fra", "ams", "par"}, OutboundAllow: []string{origin.Listener.Addr().String()}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	dir, members := webSocketServers(t, origin.URL).write(t), cluster.Members()
	run := func(name, function string, test func(s *session)) {
		t.Run(name, func(t *testing.T) {
			s := &session{t: t, cluster: cluster, dir: dir, function: function}
			defer func() {
				if t.Failed() {
					s.printLog()
				}
			}()
			test(s)
		})
	}
	for _, app := range []string{"deno", "node", "python", "go"} {
		run(app+" broadcasts", app, func(s *session) {
			s.deploy(app, "")
			s.checkBroadcasts()
		})
	}
	run("client", "deno", func(s *session) {
		s.expect([]string{"GET", "/relay?to=" + origin.URL}, "200 4000 chat")
		s.expect([]string{"GET", "/relay?to=ws://127.0.0.1:9"}, "not-listed")
	})
	run("unsuitable functions", "", func(s *session) {
		s.contains("WSGI", s.deployError("wsgi", func(*perigee.Manifest) {}), "an ASGI application")
		s.contains("callers", s.deployError("deno", func(m *perigee.Manifest) {
			m.Placement.Callers = []perigee.CallerRule{{From: []string{"fra"}, Run: []string{"fra"}}, {From: []string{"ams"}, Run: []string{"ams"}}}
		}), "no node satisfies every rule")
	})
	run("a staged rollout replaces the instance", "deno", func(s *session) {
		old := s.connect(members[0])
		if text := s.deployError("deno", func(m *perigee.Manifest) {
			m.Env, m.Placement.Callers = map[string]string{"VERSION": "2"}, []perigee.CallerRule{{From: []string{"fra"}, Run: []string{"par"}}}
		}); text != "" {
			s.t.Fatal(text)
		}
		old.expect("closed 1012")
		// Clients in ams may run anywhere, but must meet those in fra.
		poll.Until(s.t, "the instance to move", func() bool {
			c, resp, err := s.dial(members[1], "/")
			if err != nil {
				return false
			}
			defer c.CloseNow()
			return strings.Contains(resp.Header.Get("Perigee-Receipt"), "region=par")
		})
	})
	run("an instance for each connection", "pair", func(s *session) {
		s.deploy("pair", "")
		var open []*chatClient
		for _, m := range members[:2] { // over a hop, and directly
			c := s.connect(m)
			c.expect("first")
			c.send("a").send("b").expect("1 a").expect("2 b")
			open = append(open, c)
			s.checkExtendedConnect(m)
		}
		poll.Until(s.t, "the usage of the open sockets", func() bool {
			u, err := members[1].Client().Usage(s.t.Context(), "pair")
			s.check(err)
			var in, fuel uint64
			for _, row := range u.Rows {
				in, fuel = in+row.BytesIn, fuel+row.Fuel
			}
			return in == 8 && fuel > 0
		})
		if text := s.deployError("pair", func(m *perigee.Manifest) { m.Env = map[string]string{"VERSION": "2"} }); text != "" {
			s.t.Fatal(text)
		}
		for _, c := range open {
			c.expect("closed 1012")
		}
	})
	run("a Worker passes a socket on with fetch", "pair", func(s *session) {
		s.expect([]string{"GET", "/"}, "200 blob")
		if _, resp, _ := s.dial(members[0], "/origin/deny"); resp == nil || resp.StatusCode != http.StatusUnauthorized {
			s.t.Errorf("a refused handshake got %v", resp)
		}
		c := s.connectTo(members[0], "/origin")
		s.check(c.conn.Write(s.t.Context(), websocket.MessageBinary, []byte{0xff}))
		c.send("text").expect("binary ff").expect("text")
	})
	run("failover", "node", func(s *session) {
		primary := func() *devcluster.Member {
			return cluster.Member(members[0].View().Desired.Primaries["node"][0].Node)
		}
		first := primary()
		others := slices.DeleteFunc(slices.Clone(members), func(m *devcluster.Member) bool { return m == first })
		poll.Until(s.t, "three voters", func() bool {
			all, err := first.Client().State(s.t.Context(), "node")
			s.check(err)
			r := all.Primaries["node"].Replication
			return r != nil && len(r.Replicas) == 3 && !slices.ContainsFunc(r.Replicas, func(m perigee.Replica) bool { return !m.Voter || !m.Current })
		})
		poll.Until(s.t, "the code on every voter, although the plan has two replicas", func() bool {
			v := first.View()
			return !slices.ContainsFunc(v.Observed.ByID(), func(p *perigee.Peer) bool { return p.Revisions[v.Desired.Functions["node"].Live.ID] != perigee.Warm })
		})
		isolated := s.connect(first)
		cluster.SetPartitioned(first.Region(), true)
		isolated.expect("closed 1012")
		a, b := s.connect(others[0]), s.connect(others[1])
		a.send("again").expect("again")
		b.expect("again")

		// The primary returns to its preferred region, which closes the sockets again.
		cluster.SetPartitioned(first.Region(), false)
		a.expect("closed 1012")
		b.expect("closed 1012")
		poll.Until(s.t, "the primary's return", func() bool { return primary() == first })
		a, b = s.connect(first), s.connect(others[1])
		a.send("healed").expect("healed")
		b.expect("healed")

		stopped := make(chan error)
		go func() { stopped <- first.Stop() }()
		b.expect("closed 1012")
		s.check(<-stopped)
		s.connect(others[0]).send("moved").expect("moved")
	})
}

// checkBroadcasts checks the behaviour that all servers in servers.txtar share, through different gateways.
func (s *session) checkBroadcasts() {
	members := s.cluster.Members()
	a, b, c := s.connect(members[0]), s.connect(members[1]), s.connect(members[2]) // This waits until each gateway knows the function.
	if _, resp, err := s.dial(members[1], "/deny"); resp == nil || resp.StatusCode != http.StatusForbidden {
		s.t.Errorf("a refused handshake got %v: %v", resp, err)
	}
	body := strings.Repeat("0123456789", 20_000)
	client := s.cluster.Client(members[1])
	defer client.CloseIdleConnections()
	resp, err := client.Post("https://"+s.function+".localhost/", "text/plain", strings.NewReader(body))
	s.check(err)
	defer resp.Body.Close()
	if got, err := io.ReadAll(resp.Body); err != nil || string(got) != "3"+body {
		s.t.Errorf("a request got %s with %d bytes, %.20q: %v", resp.Status, len(got), got, err)
	}
	a.send("h€llo").send(body)
	s.check(a.conn.Write(s.t.Context(), websocket.MessageBinary, []byte{0xff}))
	for _, each := range []*chatClient{a, b, c} {
		each.expect("h€llo").expect(body).expect("binary ff")
	}
	a.send("bye").expect("closed 4001")
	s.check(b.conn.Close(4002, ""))
	s.check(c.conn.CloseNow())
	s.expect([]string{"POLL", "/"}, "200 0")
}

// deployError deploys a project with a changed manifest and the default rollout, and returns the text of the error.
func (s *session) deployError(dir string, change func(*perigee.Manifest)) string {
	p, err := Load(filepath.Join(s.dir, dir), Options{})
	s.check(err)
	change(p.Manifest)
	archive, err := p.Pack(nil)
	s.check(err)
	_, err = s.cluster.Operator().DeployWith(s.t.Context(), admin.DeployOptions{}, p.Manifest, archive.Digest, perigee.Bytes(archive.Size), archive.Open(), func(admin.DeployEvent) {})
	if err == nil {
		return ""
	}
	return err.Error()
}

type chatClient struct {
	*session
	conn *websocket.Conn
}

func (s *session) dial(m *devcluster.Member, path string) (*websocket.Conn, *http.Response, error) {
	return websocket.Dial(s.t.Context(), "wss://"+s.function+".localhost"+path, &websocket.DialOptions{HTTPClient: s.cluster.Client(m), Subprotocols: []string{"other", "chat"}})
}

func (s *session) connect(m *devcluster.Member) *chatClient {
	s.t.Helper()
	return s.connectTo(m, "/")
}

// connectTo opens a socket. Like a real client, it tries again while there is no primary.
func (s *session) connectTo(m *devcluster.Member, path string) *chatClient {
	s.t.Helper()
	c := &chatClient{session: s}
	poll.NoError(s.t, 2*time.Minute, "a WebSocket through "+string(m.ID()), func() (err error) {
		c.conn, _, err = s.dial(m, path)
		return err
	})
	s.t.Cleanup(func() { c.conn.CloseNow() })
	if c.conn.SetReadLimit(-1); c.conn.Subprotocol() != "chat" {
		s.t.Errorf("the subprotocol is %q", c.conn.Subprotocol())
	}
	return c
}

func (c *chatClient) send(text string) *chatClient {
	c.t.Helper()
	c.check(c.conn.Write(c.t.Context(), websocket.MessageText, []byte(text)))
	return c
}

func (c *chatClient) expect(want string) *chatClient {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	kind, data, err := c.conn.Read(ctx)
	got := string(data)
	if err != nil {
		got = fmt.Sprint("closed ", int(websocket.CloseStatus(err)))
	} else if kind == websocket.MessageBinary {
		got = fmt.Sprintf("binary %x", data)
	}
	if got != want {
		c.t.Fatalf("got %.40q, want %.40q (%v)", got, want, err)
	}
	return c
}

// checkExtendedConnect exchanges a message with the server "pair" over HTTP/2 and HTTP/3.
func (s *session) checkExtendedConnect(m *devcluster.Member) {
	config := &tls.Config{RootCAs: s.cluster.Roots()}
	//lint:ignore SA1019 this client never falls back to HTTP/1
	h2 := &http2.Transport{TLSClientConfig: config, DialTLSContext: func(ctx context.Context, network, _ string, c *tls.Config) (net.Conn, error) {
		return (&tls.Dialer{Config: c}).DialContext(ctx, network, m.HTTPS())
	}}
	h3 := &http3.Transport{TLSClientConfig: config, Dial: func(ctx context.Context, _ string, c *tls.Config, q *quic.Config) (*quic.Conn, error) {
		return quic.DialAddrEarly(ctx, m.HTTPS(), c, q)
	}}
	defer h3.Close()
	for version, transport := range map[int]http.RoundTripper{2: h2, 3: h3} {
		body, to := io.Pipe()
		r, err := http.NewRequestWithContext(s.t.Context(), http.MethodConnect, "https://pair.localhost/", body)
		s.check(err)
		if r.Header.Set("Sec-WebSocket-Version", "13"); version == 2 {
			r = h2test.WithProtocol(r, "websocket")
		} else {
			r.Proto = "websocket"
		}
		resp, err := transport.RoundTrip(r)
		s.check(err)
		_, err = to.Write(append(hostsocket.Frame(hostsocket.OpText, []byte("x")), hostsocket.CloseFrame(4000, "")...))
		s.check(err)
		const want = "\x81\x05first\x81\x031 x\x88\x02\x0f\xa0"
		if got, err := io.ReadAll(resp.Body); err != nil || (string(got) != want && string(got) != strings.Replace(want, "\x81\x031 x", "", 1)) { // A slow reply loses against the close.
			s.t.Errorf("HTTP/%d through %s: %s %q, %v", version, m.ID(), resp.Status, got, err)
		}
		to.Close()
		resp.Body.Close()
	}
}
