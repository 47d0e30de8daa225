package plainserver

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/testprog"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/node/worker"
)

// patience limits every wait. It is far more than a busy machine needs.
const patience = 2 * time.Minute

// callee is a function that the others may call.
const callee = "request"

// server is one running program, and the origin that it calls.
type server struct {
	t       *testing.T
	cluster *devcluster.Cluster
	origin  *origin
	url     string
	client  *http.Client
	warning string // about the function's startup

	liveIsolation string // see project.Options
}

// startNode starts a node in fra, and one in each further region.
func startNode(t *testing.T, further ...perigee.Region) *devcluster.Cluster {
	return clustertest.Start(t, devcluster.Config{
		Regions:       append([]perigee.Region{"fra"}, further...),
		NoLatency:     true,
		CodeDir:       enginetest.CodeDir(t),
		OutboundAllow: []string{"127.0.0.1/32"},
		Containers:    worker.ContainerConfig{Memory: 64 * perigee.GiB},
	})
}

func (s *server) runGo() {
	if runtime.GOOS != "linux" {
		s.t.Skip("needs kernel support: the native program is built for Linux")
	}
	file := filepath.Join(s.t.TempDir(), "server")
	s.must(os.WriteFile(file, testprog.Build(s.t, testprog.Linux, "testdata/go", "."), 0o700))
	s.run(file)
}

func (s *server) runRust() { s.run(filepath.Join(s.cargoBuild("--bin", "native"), "debug", "native")) }

func (s *server) runNode() {
	need.Toolchain(s.t, "node")
	s.run("node", filepath.Join(s.copyProject("javascript"), "server.mjs"))
}

func (s *server) runPython() {
	s.run(need.Tool(s.t, "python3"), filepath.Join(s.copyProject("python"), "app.py"))
}

// run starts a native program, which ends with the test.
func (s *server) run(program string, args ...string) {
	port, err := freeport.Port("127.0.0.1")
	s.must(err)
	cmd := exec.CommandContext(s.t.Context(), program, args...)
	cmd.Env = append(cmd.Environ(), "PORT="+port, "ORIGIN="+s.origin.URL, "no_proxy=*")
	cmd.Stderr, cmd.WaitDelay = s.t.Output(), time.Second
	s.must(cmd.Start())
	s.t.Cleanup(func() { _ = cmd.Wait() }) // the error only says that it was killed

	s.url, s.client = "http://127.0.0.1:"+port, &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
}

func deployed(language string, manifest ...string) func(*server) {
	return func(s *server) { s.deploy(s.copyProject(language), manifest...) }
}

func (s *server) deployOnV8() {
	need.Tool(s.t, "workerd")
	s.deploy(s.copyProject("javascript"), `source = "worker.mjs"`, `runtime = "v8"`)
}

func (s *server) deployRust() {
	wasm, err := os.ReadFile(filepath.Join(s.cargoBuild("--lib", "--target", "wasm32-wasip2"), "wasm32-wasip2", "debug", "server.wasm"))
	s.must(err)
	dir := s.t.TempDir()
	s.must(os.WriteFile(filepath.Join(dir, "server.wasm"), wasm, 0o600))

	s.deploy(dir, `wasm = "server.wasm"`, `warm = "/token"`)
}

// deploy deploys a project with the given lines in its manifest.
func (s *server) deploy(dir string, manifest ...string) { s.must(s.tryDeploy(dir, manifest...)) }

func (s *server) name() string {
	return strings.ToLower(strings.Join(strings.Split(s.t.Name(), "/")[1:], "-"))
}

func (s *server) tryDeploy(dir string, manifest ...string) error {
	t, name := s.t, s.name()
	tcp := strings.Replace(s.origin.URL, "http", "tcp", 1)
	manifest = append(manifest, fmt.Sprintf("name = %q\nenv.ORIGIN = %q\noutbound = [%[2]q, %q, %q]\nlimits.timeout = \"2m\"", name, s.origin.URL, tcp, "fn:"+callee))
	s.must(os.WriteFile(filepath.Join(dir, "perigee.toml"), []byte(strings.Join(manifest, "\n")), 0o600))

	p, err := project.Load(dir, project.Options{LiveIsolation: s.liveIsolation})
	s.must(err)
	archive, err := p.PackContext(t.Context(), t.Output(), nil)
	s.must(err)
	body := archive.Open()
	defer body.Close()

	operator := s.cluster.Operator()
	_, err = operator.DeployWith(t.Context(), admin.DeployOptions{}, p.Manifest, archive.Digest, perigee.Bytes(archive.Size), body, nil)
	if err != nil {
		return err
	}
	startup, err := operator.Startup(t.Context(), name, false)
	s.must(err)

	s.url, s.warning = "https://"+name+".localhost", startup.Warning
	s.client = s.cluster.Client(s.cluster.Members()[0])
	t.Cleanup(s.client.CloseIdleConnections)
	return nil
}

// cargoBuild returns Cargo's target directory.
func (s *server) cargoBuild(flags ...string) string {
	need.Toolchain(s.t, "rust")
	dir := s.copyProject("rust")
	target := cmp.Or(os.Getenv("CARGO_TARGET_DIR"), filepath.Join(dir, "target"))

	cmd := exec.CommandContext(s.t.Context(), "cargo", append([]string{"build", "--target-dir", target}, flags...)...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("cargo build: %v\n%s", err, out)
	}
	return target
}

func (s *server) copyProject(language string) string {
	dir := s.t.TempDir()
	s.must(os.CopyFS(dir, os.DirFS(filepath.Join("testdata", language))))
	return dir
}

func (s *server) get(path string) string {
	body, err := s.fetch(s.t.Context(), http.MethodGet, path)
	if err != nil {
		s.t.Errorf("%s: %v", path, err)
	}
	return body
}

func (s *server) fetch(ctx context.Context, method, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, s.url+path, nil)
	if err != nil {
		return "", err
	}

	resp, err := s.client.Do(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("status %d: %q", resp.StatusCode, body)
	}
	return string(body), err
}

func (s *server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// origin counts the calls that a server makes.
type origin struct {
	*httptest.Server
	onCharge atomic.Pointer[context.CancelFunc] // makes the paying client leave
	held     context.Context                    // /hold responds when it is done
	release  context.CancelFunc

	mu     sync.Mutex // guards counts
	counts map[string]int
}

func startOrigin(t *testing.T) *origin {
	o := &origin{counts: map[string]int{}}
	o.Server = httptest.NewServer(o)
	o.held, o.release = context.WithCancel(t.Context())
	t.Cleanup(o.Close)
	return o
}

func (o *origin) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	o.mu.Lock()
	o.counts[r.URL.Path]++
	o.mu.Unlock()

	if r.URL.Path == "/hold" {
		<-o.held.Done()
	}
	if leave := o.onCharge.Load(); leave != nil && r.URL.Path == "/charge" {
		(*leave)()
	}
}

func (o *origin) calls(path string) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.counts[path]
}
