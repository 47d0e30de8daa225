package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/launch"
)

const loopback = "127.0.0.1"

// keptDir has the packages that `make bench-breadth` installs, and the compiled engines of earlier runs.
var keptDir, _ = filepath.Abs("../bin/breadth")

// language is a way to run a program of testdata on Perigee.
type language struct {
	name, program string
	settings      string                                                         // the keys of its manifest, apart from outbound
	native        func(ctx context.Context, dir, addr string) (*exec.Cmd, error) // nil for JavaScript
}

// stores gives Python and Go the stores that JavaScript has in wrangler.json.
const stores = `
isolation = "request"
state.kv = {}
blob.files = {}
sql.main.file = "main.db"
[[on]]
queue = "jobs"
path = "/job"`

var languages = []language{
	{"js", "js", "", nil},
	{"v8", "js", `runtime = "v8"`, nil},
	{"python", "python", `source = "app.py"` + stores, gunicornCommand},
	{"go", "go", `source = "main.go"` + stores, goCommand},
}

// server is a running program.
type server struct {
	name, addr, host string
	origin           string // the address of serveOrigin
	pids             []int  // its CPU time is that of these processes and their descendants
	node             *node  // nil for Miniflare and native programs
}

func (s *server) processes() (pids []int) {
	for _, pid := range s.pids {
		pids = append(pids, serve.ProcessTree(pid)...)
	}
	return pids
}

// pair is a program on Perigee and the server that it is compared with.
type pair struct {
	ours, peer *server
	peerName   string
}

// node runs all the functions of one binary.
type node struct {
	*serve.Node
	dir, admin string
	codeDir    string // keeps its compiled code
	sandbox    int    // the process ID of its sandbox service
	v8Error    error  // why it has no such service
}

// fleet starts each server when a row first needs it.
type fleet struct {
	dir, origin string
	nodes       map[string]*node   // by the path of the binary
	servers     map[string]*server // by the name of the directory
	stops       []func()
	withoutV8   bool
}

// errNoV8 skips the rows on V8 instead of failing the run.
var errNoV8 = errors.New("V8 cannot run here")

func newFleet(origin string) (*fleet, error) {
	dir, err := os.MkdirTemp("", "breadth-") // The path of the sandbox's socket must be short.
	return &fleet{dir: dir, origin: origin, nodes: map[string]*node{}, servers: map[string]*server{}}, err
}

func (f *fleet) stop() {
	for _, stop := range slices.Backward(f.stops) {
		stop()
	}
	os.RemoveAll(f.dir)
}

// pairsFor returns a pair for each selected language that has the row.
func (f *fleet) pairsFor(ctx context.Context, r row) (pairs []pair, err error) {
	for _, l := range languages {
		lacksRow := l.native != nil && !r.portable
		if lacksRow || !selected(r.label+"_"+l.name) || (l.name == "v8" && f.withoutV8) {
			continue
		}

		var p pair
		p.ours, err = f.onPerigee(ctx, "../bin/perigee", l)
		if errors.Is(err, errNoV8) {
			log.Printf("skipping its rows, because %v", err)
			f.withoutV8 = true
			continue
		} else if err != nil {
			return nil, err
		}

		switch {
		case *baseline != "":
			p.peerName = "baseline"
			p.peer, err = f.onPerigee(ctx, *baseline, l)
		case l.native == nil || r.needsStore:
			p.peerName = "miniflare"
			p.peer, err = f.onPeer(ctx, "miniflare", "js", miniflareCommand)
		default:
			p.peerName = "native"
			p.peer, err = f.onPeer(ctx, "native_"+l.name, l.program, l.native)
		}
		if err != nil {
			return nil, err
		}
		pairs = append(pairs, p)
	}
	return pairs, nil
}

func (f *fleet) onPerigee(ctx context.Context, binary string, l language) (*server, error) {
	n, err := f.nodeOf(ctx, binary)
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", binary, err)
	}
	dir := filepath.Join(n.dir, l.name)
	if s := f.servers[dir]; s != nil {
		return s, nil
	}

	s := &server{name: l.name, addr: n.Addr, host: l.name + ".test", origin: f.origin, pids: []int{n.Process.Process.Pid}, node: n}
	if l.name == "v8" {
		if n.v8Error != nil {
			return nil, fmt.Errorf("%w: %w", errNoV8, n.v8Error)
		}
		s.pids = append(s.pids, n.sandbox)
	}

	if l.native == nil {
		if err := n.deploy(ctx, l.name+"-callee", "callee", l.settings); err != nil {
			return nil, err
		}
	}
	if err := n.deploy(ctx, l.name, l.program, fmt.Sprintf("outbound = [%q]\n%s", "http://"+f.origin, l.settings)); err != nil {
		return nil, err
	}
	// The rows measure only the sending of messages.
	if err := errors.Join(n.Run(ctx, "queue", "pause", l.name, "jobs"), n.SaveCode(n.codeDir)); err != nil {
		return nil, err
	}
	return s, f.add(ctx, dir, s)
}

func (n *node) deploy(ctx context.Context, name, program, settings string) error {
	if err := copyProgram(program, filepath.Join(n.dir, name), name); err != nil {
		return err
	}
	return n.DeployDir(ctx, name, settings)
}

func (f *fleet) nodeOf(ctx context.Context, path string) (_ *node, err error) {
	if n := f.nodes[path]; n != nil {
		return n, nil
	}

	n := &node{dir: filepath.Join(f.dir, "node"), codeDir: filepath.Join(keptDir, "code")}
	binary := serve.Binary{Path: path}
	if path == *baseline {
		n.dir += "-baseline"
		n.codeDir += "-baseline"
		binary.Cache = filepath.Join(keptDir, "cache-baseline")
	}

	addr, errAddr := freeport.Addr(loopback)
	n.admin, err = freeport.Addr(loopback)
	if err := cmp.Or(errAddr, err, os.Mkdir(n.dir, 0o700)); err != nil {
		return nil, err
	}
	binary.Admin = n.admin
	binary.Settings = fmt.Sprintf("outbound_allow = [%q]\n", f.origin)
	n.sandbox, n.v8Error = f.startSandbox(ctx, &binary, n.dir)

	n.Node, err = serve.StartNodeWithCode(ctx, binary, n.dir, addr, n.codeDir)
	if n.Node != nil {
		f.stops = append(f.stops, func() {
			_ = n.Process.Process.Kill()
			_ = n.Process.Wait()
		})
	}
	f.nodes[path] = n
	return n, err
}

// startSandbox adds workerd and the service to the binary if they work.
func (f *fleet) startSandbox(ctx context.Context, binary *serve.Binary, dir string) (pid int, err error) {
	workerd, err := filepath.Abs("../bin/v8/workerd")
	if err == nil {
		_, err = os.Stat(workerd)
	}
	if err != nil {
		return 0, err
	}

	socket := filepath.Join(dir, "socket")
	service := exec.Command(binary.Path, "sandbox", "--development", "--dir", filepath.Join(dir, "sandbox"), "--socket", socket)
	pid, err = f.start(ctx, service, func(ctx context.Context) error {
		time.Sleep(time.Second) // A check is expensive.
		return serve.Run(exec.CommandContext(ctx, binary.Path, "sandbox", "--check", "--socket", socket))
	})
	if err == nil {
		binary.Workerd, binary.Sandbox = workerd, socket
	}
	return pid, err
}

func (f *fleet) onPeer(ctx context.Context, name, program string, command func(context.Context, string, string) (*exec.Cmd, error)) (*server, error) {
	dir := filepath.Join(f.dir, name)
	if s := f.servers[dir]; s != nil {
		return s, nil
	}

	addr, err := freeport.Addr(loopback)
	if err := cmp.Or(err, copyProgram(program, dir, name)); err != nil {
		return nil, err
	}
	c, err := command(ctx, dir, addr)
	if err != nil {
		return nil, err
	}
	c.Dir, c.Stderr = dir, os.Stderr
	pid, err := f.start(ctx, c, launch.Listening(addr))
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}

	s := &server{name: name, addr: addr, host: "app.test", origin: f.origin, pids: []int{pid}}
	return s, f.add(ctx, dir, s)
}

func (f *fleet) start(ctx context.Context, c *exec.Cmd, ready func(context.Context) error) (pid int, err error) {
	p, err := launch.Start(c)
	if err != nil {
		return 0, err
	}
	f.stops = append(f.stops, func() { _ = p.Stop(5 * time.Second) })
	return p.PID(), p.Await(ctx, time.Minute, ready)
}

// add records a new server and creates its table.
func (f *fleet) add(ctx context.Context, dir string, s *server) error {
	f.servers[dir] = s
	return s.ask(ctx, row{name: "sql_create", calls: 1})
}

// copyProgram replaces the placeholders in the files that configure the program.
func copyProgram(program, dir, name string) error {
	guest, err := filepath.Abs("../guest")
	if err := cmp.Or(err, os.CopyFS(dir, os.DirFS(filepath.Join("breadth/testdata", program)))); err != nil {
		return err
	}
	if program == "python" {
		return os.CopyFS(filepath.Join(dir, "lib"), os.DirFS(filepath.Join(keptDir, "lib")))
	}

	file := filepath.Join(dir, "wrangler.json")
	if program == "go" {
		file = filepath.Join(dir, "go.mod")
	}
	content, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return os.WriteFile(file, []byte(strings.NewReplacer("FUNCTION", name, "../../../../guest", guest).Replace(string(content))), 0o600)
}

func miniflareCommand(_ context.Context, _, addr string) (*exec.Cmd, error) {
	script, err := filepath.Abs("breadth/testdata/miniflare.cjs")
	c := exec.Command("node", script, addr)
	c.Env = append(os.Environ(), "NODE_PATH="+filepath.Join(keptDir, "node_modules"))
	return c, err
}

func gunicornCommand(_ context.Context, dir, addr string) (*exec.Cmd, error) {
	c := exec.Command("python3", "-m", "gunicorn", "--log-level", "warning", "--threads", "2", "--bind", addr, "app:app")
	c.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(dir, "lib"))
	return c, nil
}

// goCommand links the system's SQLite.
func goCommand(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
	build := exec.CommandContext(ctx, "go", "build", "-tags", "libsqlite3", "-o", "server")
	build.Dir, build.Env = dir, append(os.Environ(), "CGO_ENABLED=1")

	c := exec.Command(filepath.Join(dir, "server"))
	c.Env = []string{"ADDRESS=" + addr}
	return c, serve.Run(build)
}
