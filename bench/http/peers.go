package main

import (
	"context"
	"errors"
	"fmt"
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

const workerdConfig = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [(name = "app", worker = (modules = [(name = "app", esModule = embed "bundle.js")], compatibilityDate = "2026-01-01"))],
  sockets = [(name = "http", address = %q, http = (), service = "app")],
);
`

func onWorkerd(file string) server {
	return server{name: "workerd", start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
		found, _ := filepath.Glob(filepath.Join(packagesDir, "node_modules/@cloudflare/workerd-*/bin/workerd")) // bypass npm's wrapper process
		if len(found) == 0 {
			return nil, errors.New("workerd is not installed in " + packagesDir)
		}
		config := filepath.Join(dir, "workerd.capnp")
		if err := errors.Join(copySource(dir, file), os.WriteFile(config, fmt.Appendf(nil, workerdConfig, addr), 0o600)); err != nil {
			return nil, err
		}
		bundle := esbuild.Build(esbuild.BuildOptions{
			EntryPoints: []string{filepath.Join(dir, file)}, Outfile: filepath.Join(dir, "bundle.js"), Write: true,
			Bundle: true, Format: esbuild.FormatESModule, Define: map[string]string{"process.env.NODE_ENV": `"production"`},
		})
		if len(bundle.Errors) > 0 {
			return nil, errors.New(bundle.Errors[0].Text)
		}
		c := exec.CommandContext(ctx, found[0], "serve", config)
		return c, c.Start()
	}}
}

// onGunicorn runs one worker per core.
func onGunicorn(file string) server {
	return server{name: "gunicorn", start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
		if err := copySource(dir, file); err != nil {
			return nil, err
		}
		c := exec.CommandContext(ctx, "python3", "-m", "gunicorn", "-w", strconv.Itoa(runtime.NumCPU()), "-b", addr, strings.TrimSuffix(file, ".py")+":app")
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
