package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/internal/test/launch"
)

// perigeeNode runs perigee commands in one node's directory.
type perigeeNode struct{ launch.Node }

func (n perigeeNode) run(args ...string) (string, error) { return n.Run(context.Background(), args...) }

// start runs the node and waits until it listens on addr.
func (n perigeeNode) start(name, addr string, log io.Writer, flags ...string) (*server, error) {
	n.Log = log
	return startCommand(name, addr, n.Server(context.Background(), flags...))
}

// runUntil repeats a command until it succeeds and ok accepts its output.
func (n perigeeNode) runUntil(limit time.Duration, ok func(out string) bool, args ...string) error {
	var out string
	var err error
	for began := time.Now(); time.Since(began) < limit; time.Sleep(100 * time.Millisecond) {
		if out, err = n.run(args...); err == nil && ok(out) {
			return nil
		}
	}
	return fmt.Errorf("perigee %v did not succeed within %v: %v\n%s", args, limit, err, out)
}

// pid returns the process ID that the node reports, or 0 on failure.
func (n perigeeNode) pid() int {
	out, err := n.run("status", "--json", "--config", "node.toml")
	var s struct{ PID int }
	if err != nil || json.Unmarshal([]byte(out), &s) != nil {
		return 0
	}
	return s.PID
}

func kill(pid int) error { return syscall.Kill(pid, syscall.SIGKILL) }

// buildExample builds an example into dir and writes the given manifest.
func buildExample(example, dir, manifest string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	build := exec.Command("go", "build", "-buildmode=c-shared", "-o", filepath.Join(dir, example+".wasm"), ".")
	build.Dir, build.Env = "../../examples/"+example, append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build examples/%s: %w\n%s", example, err, out)
	}
	return os.WriteFile(filepath.Join(dir, "perigee.toml"), fmt.Appendf(nil, "wasm = \"%s.wasm\"\n%s", example, manifest), 0o600)
}

// buildHello builds examples/hello with a route for localhost.
func buildHello(dir string) error {
	return buildExample("hello", dir, fmt.Sprintf("name = \"hello\"\n[[route]]\nhost = %q\n", host))
}

// buildWebSocketProxy builds examples/middleware as a proxy for a WebSocket origin.
func buildWebSocketProxy(dir, origin string) error {
	return buildExample("middleware", dir, fmt.Sprintf("name = \"socket\"\nnext = \"http://%s\"\n[[route]]\nhost = %q\npath = %q\n[env]\nKEYS = \"%x\"\n",
		origin, host, websocketPath, sha256.Sum256([]byte(websocketAPIKey))))
}

// startNode starts a node that serves examples/hello at localhost with request isolation. If origin is set, it
// also deploys a WebSocket proxy for it.
func startNode(bin, dir, origin string) (*server, error) {
	bin, err := filepath.Abs(bin)
	if err != nil {
		return nil, err
	}
	n := perigeeNode{launch.Node{Program: bin, Dir: filepath.Join(dir, "node")}}
	if err := buildHello(filepath.Join(n.Dir, "hello")); err != nil {
		return nil, err
	}
	https := freeAddr()
	if err := n.Init(context.Background(), "fra", launch.Listeners{Mesh: freeAddr(), HTTPS: https}.Flags()...); err != nil {
		return nil, err
	}
	functions := []string{"hello"}
	if origin != "" {
		functions = append(functions, "socket")
		if err := buildWebSocketProxy(filepath.Join(n.Dir, "socket"), origin); err != nil {
			return nil, err
		}
		if err := n.allowOutbound(origin); err != nil {
			return nil, err
		}
	}
	log, err := os.Create(filepath.Join(n.Dir, "log"))
	if err != nil {
		return nil, err
	}
	s, err := n.start("isolated", https, log)
	if err != nil {
		return nil, err
	}
	for _, fn := range functions {
		if _, err := n.run("deploy", fn, "--wait", "1m"); err != nil {
			s.Kill()
			return nil, err
		}
	}
	return s, nil
}

// allowOutbound adds addr to the node's outbound_allow setting.
func (n perigeeNode) allowOutbound(addr string) error {
	path := filepath.Join(n.Dir, "node.toml")
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(fmt.Appendf(nil, "outbound_allow = [%q]\n", addr), b...), 0o600)
}
