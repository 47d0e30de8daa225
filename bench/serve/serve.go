// Package serve starts server processes for benchmarks and generates load on them. Paths are relative to
// bench/.
package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/test/freeport"
	"github.com/perigee-edge/perigee/internal/test/launch"
)

// Node is a single Perigee node that serves plain HTTP.
type Node struct {
	Process *exec.Cmd
	Addr    string
	cli     launch.Node
}

// Binary is a build of the perigee command. The zero value is ../bin/perigee.
type Binary struct {
	Path  string
	Cache string // its XDG_CACHE_HOME, since releases evict each other's compiled engines; "" = the user's

	Admin    string // the address of the node's /metrics; "" = none
	Settings string // further top-level keys of node.toml, each with its line end

	// A node needs both of these for runtime = "v8".
	Workerd string // the path of the program
	Sandbox string // the socket of the service
}

// StartNode starts a node that listens on addr and stores its files in dir. The node is killed when ctx is
// done. A started process is returned even on error.
func StartNode(ctx context.Context, dir, addr string) (*Node, error) {
	return StartNodeWithCode(ctx, Binary{}, dir, addr, "")
}

// StartNodeWithCode is like StartNode, but starts with the compiled code that SaveCode wrote to codeDir, if any.
func StartNodeWithCode(ctx context.Context, binary Binary, dir, addr, codeDir string) (*Node, error) {
	program, err := filepath.Abs(cmp.Or(binary.Path, "../bin/perigee"))
	if err != nil {
		return nil, err
	}
	n := &Node{Addr: addr, cli: launch.Node{Program: program, Dir: dir}}
	if binary.Cache != "" {
		n.cli.Env = []string{"XDG_CACHE_HOME=" + binary.Cache}
	}
	ip, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	mesh, err := freeport.Addr(ip)
	if err != nil {
		return nil, err
	}
	if err := n.cli.Init(ctx, "fra", launch.Listeners{Mesh: mesh, HTTP: addr, Admin: binary.Admin}.Flags()...); err != nil {
		return nil, err
	}
	if err := n.configure(binary); err != nil {
		return nil, err
	}
	if _, err := os.Stat(codeDir); err == nil {
		if err := os.CopyFS(filepath.Join(dir, "data", "code"), os.DirFS(codeDir)); err != nil {
			return nil, err
		}
	}
	n.Process = n.cli.Server(ctx)
	if err := n.Process.Start(); err != nil {
		return nil, err
	}
	return n, awaitListener(addr)
}

func (n *Node) configure(binary Binary) error {
	added := binary.Settings
	if binary.Workerd != "" {
		n.cli.Env = append(n.cli.Env, "PERIGEE_WORKERD="+binary.Workerd)
		added += fmt.Sprintf("containers.socket = %q\n", binary.Sandbox)
	}

	file := filepath.Join(n.cli.Dir, "node.toml")
	settings, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return os.WriteFile(file, append([]byte(added), settings...), 0o600)
}

// SaveCode replaces codeDir with a copy of the node's compiled code.
func (n *Node) SaveCode(codeDir string) error {
	return errors.Join(os.RemoveAll(codeDir), os.CopyFS(codeDir, os.DirFS(filepath.Join(n.cli.Dir, "data", "code"))))
}

// Run runs a command of perigee against the node.
func (n *Node) Run(ctx context.Context, args ...string) error {
	_, err := n.cli.Run(ctx, args...)
	return err
}

// Deploy deploys a module at http://NAME.test and waits until it is warm.
func (n *Node) Deploy(ctx context.Context, name, wasm string) error {
	dir := filepath.Join(n.cli.Dir, name)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	wasm, err := filepath.Abs(wasm)
	if err != nil {
		return err
	}
	if err := os.Link(wasm, filepath.Join(dir, "f.wasm")); err != nil { // bundles cannot contain symbolic links
		return err
	}
	return n.DeployDir(ctx, name, `wasm = "f.wasm"`)
}

// DeployDir deploys the files in the node's subdirectory NAME at http://NAME.test and waits until they are warm.
// settings holds the top-level keys of the manifest.
func (n *Node) DeployDir(ctx context.Context, name, settings string, flags ...string) error {
	manifest := fmt.Sprintf("name = %q\n%s\n[[route]]\nhost = %q\n", name, settings, name+".test")
	if err := os.WriteFile(filepath.Join(n.cli.Dir, name, "perigee.toml"), []byte(manifest), 0o600); err != nil {
		return err
	}
	_, err := n.cli.Run(ctx, append([]string{"deploy", name, "--wait", "5m", "--timeout", "5m"}, flags...)...)
	return err
}

// StartWasmtime serves a component with the pooling allocator, the fastest setting. By default, wasmtime creates an
// instance for each request with WASI 0.2, and reuses instances with 0.3.
func StartWasmtime(ctx context.Context, component, addr string, flags ...string) (*exec.Cmd, error) {
	args := append([]string{"serve", "-S", "cli", "-O", "pooling-allocator=y", "--addr", addr}, flags...)
	c := exec.CommandContext(ctx, "../bin/wasmtime", append(args, component)...)
	return c, c.Start()
}

// StartWorkerd writes a configuration to dir, and runs it with the workerd that npm has installed in packagesDir.
func StartWorkerd(ctx context.Context, packagesDir, dir, config string) (*exec.Cmd, error) {
	workerd, err := FindWorkerd(packagesDir)
	if err != nil {
		return nil, err
	}
	file := filepath.Join(dir, "workerd.capnp")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		return nil, err
	}
	c := exec.CommandContext(ctx, workerd, "serve", file)
	return c, c.Start()
}

// FindWorkerd returns the program that npm has installed in packagesDir, without npm's wrapper process.
func FindWorkerd(packagesDir string) (string, error) {
	found, _ := filepath.Glob(filepath.Join(packagesDir, "node_modules/@cloudflare/workerd-*/bin/workerd"))
	if len(found) == 0 {
		return "", errors.New("workerd is not installed in " + packagesDir)
	}
	return found[0], nil
}

// CaddyProxyConfig is the format of Caddy's configuration as a reverse proxy, with its own address and that of the app.
// Like the gateway, it compresses responses for the clients that accept that.
const CaddyProxyConfig = `{
	"admin": {"disabled": true, "config": {"persist": false}},
	"apps": {"http": {"servers": {"app": {
		"listen": [%q],
		"routes": [{"handle": [
			{"handler": "encode", "encodings": {"gzip": {}, "zstd": {}}, "prefer": ["zstd", "gzip"]},
			{"handler": "reverse_proxy", "upstreams": [{"dial": %q}]}
		]}]
	}}}}
}`

// Run runs a command and includes its output in any error.
func Run(c *exec.Cmd) error {
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", c, err, out)
	}
	return nil
}

// awaitListener waits until a server accepts connections.
func awaitListener(addr string) error {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			return c.Close()
		}
		if time.Now().After(deadline) {
			return err
		}
	}
}

// Await waits until a server responds with 200.
func Await(ctx context.Context, addr, host, path string, headers ...string) error {
	_, err := AwaitBody(ctx, addr, host, path, headers...)
	return err
}

// AwaitBody is like Await, and returns the response body.
func AwaitBody(ctx context.Context, addr, host, path string, headers ...string) (string, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		return "", err
	}
	r.Host = host
	for _, line := range headers {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Add(name, value)
	}
	for deadline := time.Now().Add(10 * time.Minute); ; time.Sleep(50 * time.Millisecond) {
		resp, err := http.DefaultClient.Do(r)
		if err == nil {
			body, readErr := io.ReadAll(resp.Body)
			resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return string(body), readErr
			}
			err = errors.New(resp.Status)
		}
		if time.Now().After(deadline) {
			return "", err
		}
	}
}
