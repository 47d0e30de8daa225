package restoretest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/mutant"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

func TestSuiteFailsWhenASafetyCheckIsRemovedFromTheCode(t *testing.T) {
	mutant.Run(t, "testdata/mutants.txt")
}

// world is a cluster with the function shop. The requests of its restore.Cluster can be made to fail.
type world struct {
	restore.Cluster
	t        *testing.T
	ctx      context.Context
	nodes    *devcluster.Cluster
	operator *admin.UserClient
	warnings string

	mu      sync.Mutex // guards the fields below
	fault   fault
	tripped bool
}

type fault struct {
	request string // a pattern for "METHOD URI"
	lasts   bool   // all later requests fail too, as if the command had been killed
	late    bool   // only the response is lost
}

var errInjected = errors.New("injected failure")

func newWorld(t *testing.T, cfg devcluster.Config) *world {
	t.Parallel()
	cfg.NoLatency, cfg.Regions = true, append(cfg.Regions, "fra")
	w := &world{t: t, ctx: t.Context(), nodes: clustertest.Start(t, cfg)}
	w.operator = w.nodes.Operator()
	w.Cluster = restore.Cluster{
		Admin: w.connect(w.nodes.Members()[0]),
		Via: func(_ context.Context, id perigee.NodeID) (*admin.UserClient, error) {
			return w.connect(w.nodes.Member(id)), nil
		},
		MissingSecrets: remote.MissingSecrets,
		AwaitServing:   func(*admin.UserClient, string, perigee.RevisionID) error { return w.nodes.WaitInSync(w.ctx) },
		Confirm:        func(string) error { return nil },
		Warn:           func(format string, args ...any) { w.warnings += fmt.Sprintf(format, args...) },
		Progress:       func(string, ...any) {},
		Output:         func([]byte) {},
	}
	return w
}

func (w *world) connect(m *devcluster.Member) *admin.UserClient {
	dial := func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", admin.SocketPath(m.Dir.Socket()))
	}
	p := *w.operator
	p.Client = admin.NewClient(faultyTransport{w, &http.Transport{DialContext: dial, DisableKeepAlives: true}}, string(m.ID()))
	return &p
}

type faultyTransport struct {
	*world
	next http.RoundTripper
}

func (f faultyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	f.mu.Lock()
	matches := f.fault.request != "" && regexp.MustCompile(f.fault.request).MatchString(r.Method+" "+r.URL.RequestURI())
	fails, late := matches || (f.tripped && f.fault.lasts), matches && f.fault.late
	f.tripped = f.tripped || matches
	f.mu.Unlock()
	if !fails {
		return f.next.RoundTrip(r)
	}
	if late {
		if resp, err := f.next.RoundTrip(r); err == nil {
			resp.Body.Close()
		}
	}
	return nil, errInjected
}

// failing runs an operation that a fault must end, and returns its error.
func (w *world) failing(f fault, operation func() error) string {
	w.t.Helper()
	set := func(f fault) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.fault, w.tripped = f, false
	}
	set(f)
	defer set(fault{})
	text := fmt.Sprint(operation())
	w.contains(text, errInjected.Error())
	return text
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) contains(text, part string) {
	w.t.Helper()
	if !strings.Contains(text, part) {
		w.t.Fatalf("%.1000q lacks %q", text, part)
	}
}

func (w *world) read(body io.ReadCloser, err error) string {
	w.t.Helper()
	w.must(err)
	defer body.Close()
	data, err := io.ReadAll(body)
	w.must(err)
	return string(data)
}

// deploy deploys a revision with the bucket carts, whose table the settings continue.
func (w *world) deploy(settings string) perigee.RevisionID {
	w.t.Helper()
	w.must(w.nodes.Deploy(w.ctx, "name = 'shop'\nwasm = 'f.wasm'\n[state.carts]\n"+settings, string(wasmtest.Relay())))
	poll.NoError(w.t, time.Minute, "the rollout", func() error {
		if r := w.function().Rollout; r != nil {
			return errors.New(r.Text())
		}
		return nil
	})
	return w.function().Live.ID
}

func (w *world) function() *admin.FunctionStatus {
	fn, _, err := w.operator.Function(w.ctx, "shop")
	w.must(err)
	return fn
}

func (w *world) bucket(method, key, value string) string {
	w.t.Helper()
	r, err := http.NewRequest(method, "/", strings.NewReader(value))
	w.must(err)
	r.URL.Path += key
	resp, err := w.operator.Bucket(w.ctx, "shop", "carts", r)
	w.must(err)
	return w.read(resp.Body, nil)
}

// expect checks the live revision and the value of the key k.
func (w *world) expect(id perigee.RevisionID, value string) {
	w.t.Helper()
	poll.NoError(w.t, time.Minute, "revision "+string(id), func() error {
		fn, _, err := w.operator.Function(w.ctx, "shop")
		if err == nil && fn.Live.OriginalID() != id {
			return fmt.Errorf("%s is live", fn.Live.ID)
		}
		return err
	})
	w.contains(w.bucket("GET", "k", ""), value)
}

func (w *world) backup() *restore.Source {
	w.t.Helper()
	path := filepath.Join(w.t.TempDir(), "backup")
	w.must(os.WriteFile(path, []byte(w.read(w.operator.Backup(w.ctx))), 0o600))
	s, err := restore.Open(path)
	w.must(err)
	return s
}

func (w *world) restoring(s *restore.Source) func() error {
	return func() error {
		_, err := w.RestoreFunction(w.ctx, s, "shop", false)
		return err
	}
}

// advice waits for the status to report an unfinished restore.
func (w *world) advice() (text string) {
	w.t.Helper()
	poll.NoError(w.t, time.Minute, "the status", func() error {
		s, err := w.operator.Health(w.ctx)
		for _, p := range s.Problems {
			if text = p.Message; strings.Contains(text, "a restore of shop has not finished, so") {
				return nil
			}
		}
		return fmt.Errorf("%v, %v", s.Problems, err)
	})
	return text
}

// undo runs the reinstate command in a text.
func (w *world) undo(text string) error {
	m := regexp.MustCompile(`state reinstate shop (\S+)/(\w+) --revision (\w+)`).FindStringSubmatch(text)
	if m == nil {
		return fmt.Errorf("no undo in %q", text)
	}
	return w.Reinstate(w.ctx, "shop", admin.ReplacedState{Node: perigee.NodeID(m[1]), Copy: m[2]}, perigee.RevisionID(m[3]))
}
