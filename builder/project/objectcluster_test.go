package project

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
)

// objectOrigin is the server that the objects call. /wait returns once /waiting and then /answer have been requested.
func objectOrigin(t *testing.T) *httptest.Server {
	waiting, answer := make(chan struct{}), make(chan struct{})
	origin := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/leaked":
			t.Errorf("a request over %s left an object before its writes were durable", r.Proto)
		case "/wait":
			close(waiting)
			select {
			case <-answer:
			case <-r.Context().Done():
			}
		case "/waiting":
			select {
			case <-waiting:
			case <-r.Context().Done():
			}
		case "/answer":
			close(answer)
		}
	}))
	t.Cleanup(origin.Close)
	return origin
}

func TestObjectsKeepTheirGuaranteesOnCluster(t *testing.T) {
	need.Long(t)
	origin := objectOrigin(t)
	address := origin.Listener.Addr().String()
	cluster, err := devcluster.Start(t.Context(), devcluster.Config{
		Dir: t.TempDir(), CodeDir: enginetest.CodeDir(t), Admit: []string{os.Args[0], "admit"}, NoLatency: true,
		Regions: []perigee.Region{"fra", "ams", "par"}, OutboundAllow: []string{address}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	archive, err := txtar.ParseFile("testdata/resident/objects.txtar")
	if err != nil {
		t.Fatal(err)
	}
	tree := files{}
	for _, f := range archive.Files {
		tree[f.Name] = strings.NewReplacer("$ORIGIN", origin.URL, "$ADDRESS", address).Replace(string(f.Data))
	}
	dir := tree.write(t)
	run := func(name string, test func(s objectSession, primary *devcluster.Member, others []*devcluster.Member)) {
		t.Run(name, func(t *testing.T) {
			s := objectSession{&session{t: t, cluster: cluster, dir: dir, function: "rooms"}}
			defer func() {
				if t.Failed() {
					s.printLog()
				}
			}()
			primary, others := s.awaitVoters()
			test(s, primary, others)
		})
	}
	(&session{t: t, cluster: cluster, dir: dir}).deploy("rooms", "")

	run("calls", func(s objectSession, primary *devcluster.Member, others []*devcluster.Member) {
		for m, checks := range map[*devcluster.Member]string{primary: "order bodies abort limits burst", others[0]: "order bodies abort sections cycle"} {
			for check := range strings.FieldsSeq(checks) {
				if got := s.get(m, "/"+check); got != "ok" {
					s.t.Errorf("%s through %s: %s", check, m.ID(), got)
				}
			}
		}
		status, err := primary.Client().ClusterStatus(s.t.Context())
		s.check(err)
		if !slices.ContainsFunc(status.Problems, func(p admin.Problem) bool { return p.Kind == admin.ProblemObjectsFailing }) {
			s.t.Errorf("the status does not explain the failures: %v", status.Problems)
		}
	})
	run("sockets", func(s objectSession, primary *devcluster.Member, others []*devcluster.Member) {
		s.connectTo(others[0], "/plain").send("a").expect("plain a")
		all, large := []*chatClient{s.connect(primary), s.connect(others[0]), s.connectTo(others[1], "/chain")}, strings.Repeat("x", 200_000)
		for _, sender := range all {
			sender.send(large).send("h€llo")
			for _, c := range all {
				c.expect(large).expect("h€llo")
			}
		}
		guest := *s.session
		guest.deploy("guest", "")
		guest.expect([]string{"GET", "/"}, "200 plain hello")
	})
	run("a deploy and a handover lose and repeat no call", func(s objectSession, primary *devcluster.Member, others []*devcluster.Member) {
		local, remote := s.connect(primary), s.connect(others[0])
		done, count, unknown := make(chan struct{}), 0, 0
		var calling sync.WaitGroup
		stop := sync.OnceFunc(func() { close(done); calling.Wait() })
		defer stop()
		calling.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-done:
					return
				case <-time.After(20 * time.Millisecond):
				}
				got := s.bodyOf(cluster.Members()[i%3], http.MethodPost, "/count") // a gateway may repeat a GET on a slow machine
				switch n, _ := strconv.Atoi(got); {
				case n > count && n <= count+1+unknown:
					count, unknown = n, 0
				case strings.HasPrefix(got, "true ") && unknown == 0: // A slow machine can outlast the time for running calls.
					unknown++
				default:
					s.t.Errorf("the call after %d got %s", count, got)
					return
				}
			}
		})
		if text := s.deployError("rooms", func(m *perigee.Manifest) { m.Env = map[string]string{"VERSION": "2"} }); text != "" {
			s.t.Fatal(text)
		}
		local.expect("closed 1012")
		remote.expect("closed 1012")
		s.expect([]string{"POLL", "/version"}, "200 2")
		remote = s.connect(others[0])
		s.check(primary.Client().MoveState(s.t.Context(), "rooms", others[1].ID()))
		remote.expect("closed 1012")
		stop()
	})
	run("a primary that is cut off releases nothing", func(s objectSession, primary *devcluster.Member, others []*devcluster.Member) {
		connect := func(gateway, worker *devcluster.Member) *chatClient {
			return s.connectTo(gateway, "/?perigee-prefer="+string(worker.Region()))
		}
		isolated, remote, relayed := connect(primary, primary), connect(others[0], others[0]), connect(others[1], primary)
		count, err := strconv.Atoi(s.get(primary, "/count"))
		s.check(err)
		isolated.send("count").expect(strconv.Itoa(count + 1))
		cluster.SetPartitioned(primary.Region(), true)
		defer cluster.SetPartitioned(primary.Region(), false)
		isolated.send("lose").expect("closed 1012")
		remote.expect("closed 1012")
		relayed.expect("closed 1012")
		s.connect(others[0]).send("count").expect(strconv.Itoa(count + 2))
	})
}

type objectSession struct{ *session }

// awaitVoters waits until all three nodes are voters and have loaded the live revision.
func (s objectSession) awaitVoters() (primary *devcluster.Member, others []*devcluster.Member) {
	poll.Until(s.t, "three voters with the code", func() bool {
		v := s.cluster.Members()[0].View()
		primary = s.cluster.Member(v.Desired.Primaries[s.function][0].Node)
		all, err := primary.Client().State(s.t.Context(), s.function)
		s.check(err)
		r := all.Primaries[s.function].Replication
		return r != nil && len(r.Replicas) == 3 && !slices.ContainsFunc(r.Replicas, func(m perigee.Replica) bool { return !m.Voter || !m.Current }) &&
			!slices.ContainsFunc(v.Observed.ByID(), func(p *perigee.Peer) bool {
				return p.Revisions[v.Desired.Functions[s.function].Live.ID] != perigee.Warm
			})
	})
	return primary, slices.DeleteFunc(slices.Clone(s.cluster.Members()), func(m *devcluster.Member) bool { return m == primary })
}

// get returns the body of a response, or the error. It may be called from any goroutine.
func (s objectSession) get(m *devcluster.Member, path string) string {
	return s.bodyOf(m, http.MethodGet, path)
}

func (s objectSession) bodyOf(m *devcluster.Member, method, path string) string {
	client := s.cluster.Client(m)
	defer client.CloseIdleConnections()
	request, _ := http.NewRequest(method, "https://"+s.function+".localhost"+path, nil) // the URL is valid
	resp, err := client.Do(request)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return string(body)
}

func (s objectSession) connectTo(m *devcluster.Member, path string) *chatClient {
	conn, _, err := s.dial(m, path)
	s.check(err)
	s.t.Cleanup(func() { conn.CloseNow() })
	conn.SetReadLimit(-1)
	return &chatClient{s.session, conn}
}
