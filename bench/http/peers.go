package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/bench/serve"
)

func startBare(ctx context.Context, _, addr string) (*exec.Cmd, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	c := exec.CommandContext(ctx, self, "-bare", addr)
	return c, c.Start()
}

// workerdConfig gives the Worker a cache in which every lookup misses.
const workerdConfig = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "app", worker = (modules = [(name = "app", esModule = embed "bundle.js")], %s, cacheApiOutbound = "cache")),
    (name = "cache", worker = (modules = [(name = "cache", esModule = "export default { fetch: () => new Response(null, { status: 504, headers: { 'cf-cache-status': 'MISS' } }) }")], compatibilityDate = "2026-01-01")),
  ],
  sockets = [(name = "http", address = %q, http = (), service = "app")],
);
`

func onWorkerd(file string) server {
	return server{name: "workerd", start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
		if err := copySource(dir, file); err != nil {
			return nil, err
		}
		bundle := esbuild.Build(esbuild.BuildOptions{
			EntryPoints: []string{filepath.Join(dir, file)},
			Outfile:     filepath.Join(dir, "bundle.js"),
			Write:       true,
			Bundle:      true,
			Format:      esbuild.FormatESModule,
			Define:      map[string]string{"process.env.NODE_ENV": `"production"`},
		})
		if len(bundle.Errors) > 0 {
			return nil, errors.New(bundle.Errors[0].Text)
		}
		return startWorkerd(ctx, dir, addr, `compatibilityDate = "2026-01-01"`)
	}}
}

// bundleOnWorkerd runs a script that Wrangler has bundled.
func bundleOnWorkerd(script string) server {
	return server{name: "workerd", start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
		if err := os.Link(script, filepath.Join(dir, "bundle.js")); err != nil {
			return nil, err
		}
		return startWorkerd(ctx, dir, addr, `compatibilityDate = "2026-04-01", compatibilityFlags = ["nodejs_compat"]`)
	}}
}

// startWorkerd serves the file bundle.js in dir.
func startWorkerd(ctx context.Context, dir, addr, compatibility string) (*exec.Cmd, error) {
	return serve.StartWorkerd(ctx, packagesDir, dir, fmt.Sprintf(workerdConfig, compatibility, addr))
}

// startListening starts a command that takes its address from the variables HOST and PORT.
func startListening(ctx context.Context, dir, addr string, command ...string) (*exec.Cmd, error) {
	ip, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	c := exec.CommandContext(ctx, command[0], command[1:]...)
	c.Dir, c.Env = dir, append(os.Environ(), "HOST="+ip, "PORT="+port, "NODE_ENV=production", "NEXT_TELEMETRY_DISABLED=1")
	return c, c.Start()
}

func onNode(file string) server {
	return server{name: "node", start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
		if err := copySource(dir, file); err != nil {
			return nil, err
		}
		return startListening(ctx, dir, addr, "node", file)
	}}
}

func startNextOnNode(ctx context.Context, _, addr string) (*exec.Cmd, error) {
	return startListening(ctx, filepath.Join(packagesDir, "next"), addr, "node", "node_modules/next/dist/bin/next", "start", "--hostname", *ip)
}

func startNativeServer(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
	binary := filepath.Join(dir, "server")
	if err := serve.Run(exec.CommandContext(ctx, "go", "build", "-C", "http/testdata/server", "-trimpath", "-o", binary)); err != nil {
		return nil, err
	}
	return startListening(ctx, dir, addr, binary)
}

// onGunicorn runs one worker per core.
func onGunicorn(write func(context.Context, string) error, entry string) server {
	return server{name: "gunicorn", start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
		if err := write(ctx, dir); err != nil {
			return nil, err
		}
		c := exec.CommandContext(ctx, "python3", "-m", "gunicorn", "-w", strconv.Itoa(runtime.NumCPU()), "-b", addr, strings.TrimSuffix(entry, ".py")+":app")
		c.Dir, c.Env = dir, append(os.Environ(), "PYTHONPATH=lib")
		return c, c.Start()
	}}
}

// onWasmtime runs the component that `perigee build` makes, which contains the same JavaScript engine.
func onWasmtime(file string) server {
	return server{name: "wasmtime", start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
		if err := copySource(dir, file); err != nil {
			return nil, err
		}
		component := filepath.Join(dir, "app.wasm")
		if err := serve.Run(exec.CommandContext(ctx, "../bin/perigee", "build", filepath.Join(dir, file), "-o", component)); err != nil {
			return nil, err
		}
		return serve.StartWasmtime(ctx, component, addr)
	}}
}

// startRustOnWasmtime serves examples/rust, because wasmtime cannot run the Go function.
func startRustOnWasmtime(ctx context.Context, _, addr string) (*exec.Cmd, error) {
	build := exec.CommandContext(ctx, "cargo", "build", "--release", "--target", "wasm32-wasip2")
	build.Dir = "../examples/rust"
	if err := serve.Run(build); err != nil {
		return nil, err
	}
	return serve.StartWasmtime(ctx, "../examples/rust/target/wasm32-wasip2/release/shop.wasm", addr)
}
