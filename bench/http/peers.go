package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/perigee-edge/perigee/bench/serve"
)

// serversToCompare lists the servers in measurement order. Each start function takes a working directory and a listen
// address, and its process is killed when the context is done. A started process is returned even on error.
var serversToCompare = []struct {
	name  string
	start func(ctx context.Context, dir, addr string) (*exec.Cmd, error)
}{
	{"perigee", startPerigee}, {"workerd", startWorkerd}, {"wasmtime", startWasmtime}, {"bare", startBare},
}

func startBare(ctx context.Context, _, addr string) (*exec.Cmd, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	c := exec.CommandContext(ctx, self, "-bare", addr)
	return c, c.Start()
}

// startPerigee starts a single node that serves examples/hello with request isolation.
func startPerigee(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
	wasm := filepath.Join(dir, "hello.wasm")
	build := exec.CommandContext(ctx, "go", "build", "-buildmode=c-shared", "-o", wasm, ".")
	build.Dir, build.Env = "../examples/hello", append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm")
	if err := serve.Run(build); err != nil {
		return nil, err
	}
	node, err := serve.StartNode(ctx, dir, addr)
	if node == nil {
		return nil, err
	}
	if err == nil {
		err = node.Deploy(ctx, "hello", wasm)
	}
	return node.Process, err
}

const workerdConfig = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [(name = "hello", worker = (modules = [(name = "hello", esModule = embed "hello.js")], compatibilityDate = "2026-01-01"))],
  sockets = [(name = "http", address = %q, http = (), service = "hello")],
);
`

func startWorkerd(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
	found, _ := filepath.Glob("node_modules/@cloudflare/workerd-*/bin/workerd") // bypass npm's wrapper process
	if len(found) == 0 {
		return nil, errors.New("workerd is not installed in node_modules")
	}
	if err := os.WriteFile(filepath.Join(dir, "hello.js"), []byte("export default { fetch() { return new Response('hello from nowhere\\n') } }\n"), 0o600); err != nil {
		return nil, err
	}
	config := filepath.Join(dir, "workerd.capnp")
	if err := os.WriteFile(config, fmt.Appendf(nil, workerdConfig, addr), 0o600); err != nil {
		return nil, err
	}
	c := exec.CommandContext(ctx, found[0], "serve", config)
	return c, c.Start()
}

// startWasmtime serves examples/rust with wasmtime.
func startWasmtime(ctx context.Context, _, addr string) (*exec.Cmd, error) {
	build := exec.CommandContext(ctx, "cargo", "build", "--release", "--target", "wasm32-wasip2")
	build.Dir = "../examples/rust"
	if err := serve.Run(build); err != nil {
		return nil, err
	}
	return serve.StartWasmtime(ctx, "../examples/rust/target/wasm32-wasip2/release/shop.wasm", addr)
}
