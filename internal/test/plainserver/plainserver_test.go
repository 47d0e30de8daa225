package plainserver

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

const (
	tickPeriod = 3 * time.Second
	perRequest = `isolation = "request"`
	chosen     = "the manifest has accepted it"
)

// programs lists each language on each runtime. A new one needs a row.
var programs = []struct {
	name  string
	start func(*server)
	// tickerWarning is what the deploy must say if the runtime cannot run the ticker. "" means that it must run, and
	// chosen that the deploy need not say anything.
	tickerWarning string
}{
	{"Go/native", (*server).runGo, ""},
	{"Go/server", deployed("go", `source = "main.go"`), ""},
	{"Go/request", deployed("go", `source = "main.go"`, perRequest), chosen},
	{"Go/warm", deployed("go", `source = "main.go"`, `warm = "/token"`, perRequest), chosen},
	{"Rust/native", (*server).runRust, ""},
	{"Rust/warm", (*server).deployRust, "takes a seed or a deadline from the monotonic clock"},
	{"JavaScript/native", (*server).runNode, ""},
	{"JavaScript/server", deployed("javascript", `source = "server.mjs"`), ""},
	{"JavaScript/request", deployed("javascript", `source = "server.mjs"`, perRequest), chosen},
	{"JavaScript/V8", (*server).deployOnV8, ""},
	{"Python/native", (*server).runPython, ""},
	{"Python/WebAssembly", deployed("python", `source = "app.py"`, perRequest), chosen},
}

func TestProgramsBehaveAsOnAPlainServer(t *testing.T) {
	need.Long(t)
	var origins []*origin // They outlast the node, on which a ticker may still run.
	for range programs {
		origins = append(origins, startOrigin(t))
	}
	cluster := startNode(t)

	for i, p := range programs {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel() // most of the time goes to waiting for the ticker
			s := &server{t: t, cluster: cluster, origin: origins[i]}
			p.start(s)
			poll.NoError(t, patience, "the first response", func() error {
				_, err := s.fetch(t.Context(), http.MethodGet, "/token")
				return err
			})
			started := time.Now()

			s.checkTokens()
			s.checkLocalAddress()
			s.checkQueue()
			s.checkDepartingClient()
			s.checkTicker(started, p.tickerWarning)
		})
	}
}

func (s *server) checkTokens() {
	seen := map[string]bool{}
	for range 10 {
		token := s.get("/token")
		if seen[token] {
			s.t.Errorf("two visitors got the token %s", token)
			return
		}
		seen[token] = true
	}
}

// checkLocalAddress expects that a function is not told that a visitor has come through the loopback.
func (s *server) checkLocalAddress() {
	isNative := strings.HasPrefix(s.url, "http://127.0.0.1:")
	reportsNone := strings.Contains(s.t.Name(), "Rust") || strings.Contains(s.t.Name(), "V8")
	if isNative || reportsNone {
		return
	}

	address := s.get("/local")
	host, _, err := net.SplitHostPort(address)
	if err != nil || host == "localhost" || net.ParseIP(host).IsLoopback() {
		s.t.Errorf("the request has arrived at %q", address)
	}
}

func (s *server) checkQueue() {
	const jobs = 8
	var clients sync.WaitGroup
	for n := range jobs {
		clients.Go(func() {
			if got, want := s.get(fmt.Sprint("/job/", n)), fmt.Sprint("done ", n); got != want {
				s.t.Errorf("got %q, want %q", got, want)
			}
		})
	}

	clients.Wait()
	if n := s.origin.calls("/work"); n != jobs {
		s.t.Errorf("%d jobs have run %d times", jobs, n)
	}
}

func (s *server) checkDepartingClient() {
	ctx, leave := context.WithCancel(s.t.Context())
	defer leave()
	s.origin.onCharge.Store(&leave)
	if body, err := s.fetch(ctx, http.MethodPost, "/pay"); err == nil {
		s.t.Errorf("a client that has left got %q", body)
	}

	poll.Within(s.t, patience, "the payment to be recorded", func() bool { return s.origin.calls("/record") > 0 })
	if charges, records := s.origin.calls("/charge"), s.origin.calls("/record"); charges != 1 || records != 1 {
		s.t.Errorf("one payment was charged %d times and recorded %d times", charges, records)
	}
}

// checkTicker expects that the ticker runs or that the deploy has warned, and that requests do not multiply its work.
func (s *server) checkTicker(started time.Time, warning string) {
	if warning != chosen && !strings.Contains(s.warning, warning) {
		s.t.Errorf("the deploy warns %q, want %q", s.warning, warning)
	}
	time.Sleep(time.Until(started.Add(tickPeriod))) // A timer in a snapshot would be overdue from now on.

	before, from := s.origin.calls("/tick"), time.Now()
	for range 10 {
		s.get("/job/0")
	}
	ticks, elapsed := s.origin.calls("/tick")-before, time.Since(from)
	if due := int(elapsed/tickPeriod) + 2; ticks > due { // one tick may have been under way at the beginning
		s.t.Errorf("the ticker fired %d times during 10 requests in %v", ticks, elapsed)
	}

	if warning == "" {
		poll.Within(s.t, patience, "a tick", func() bool { return s.origin.calls("/tick") > 0 })
	}
}
