package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/perigee-edge/perigee/bench/serve"
)

// packagesDir is where `make bench-http` installs the npm packages and, in lib, the Python packages.
var packagesDir, _ = filepath.Abs("../bin/http")

// program is an application and the servers that run it.
type program struct {
	name         string
	servers      []server
	sameResponse bool // all servers run the same source, so their responses must be equal
}

// server is one way to run a program.
type server struct {
	name      string
	isPerigee bool
	// start starts a server that listens on addr and keeps its files in dir. It returns a started process even on error.
	start func(ctx context.Context, dir, addr string) (*exec.Cmd, error)
}

var programs = []program{
	{name: "go", servers: []server{
		onPerigee("default", buildGoHello, `wasm = "f.wasm"`),
		onPerigee("shared", buildGoHello, "wasm = \"f.wasm\"\nisolation = \"shared\""),
		onWorkerd("hello.js"), {name: "wasmtime", start: startRustOnWasmtime}, {name: "bare", start: startBare},
	}},
	sourceProgram("hello", "hello.js", onWorkerd, onWasmtime),
	sourceProgram("hono", "hono.js", onWorkerd, onWasmtime),
	sourceProgram("react", "react.js", onWorkerd, onWasmtime),
	sourceProgram("flask", "web.py", onGunicorn),
}

// sourceProgram runs a file in testdata on its peers, and on Perigee with default and tuned settings.
func sourceProgram(name, file string, peers ...func(file string) server) program {
	p := program{name: name, sameResponse: true}
	for _, v := range [][2]string{{"default", ""}, {"warm", "warm = \"" + path + "\""}, {"shared", `isolation = "shared"`}} {
		prepare := func(_ context.Context, dir string) error { return copySource(dir, file) }
		p.servers = append(p.servers, onPerigee(v[0], prepare, "source = \""+file+"\"\n"+v[1]))
	}
	for _, peer := range peers {
		p.servers = append(p.servers, peer(file))
	}
	return p
}

// copySource copies a program into dir, with its packages if it is written in Python.
func copySource(dir, file string) error {
	source, err := os.ReadFile(filepath.Join("http/testdata", file))
	if err != nil {
		return err
	}
	if filepath.Ext(file) == ".py" {
		if err := os.CopyFS(filepath.Join(dir, "lib"), os.DirFS(filepath.Join(packagesDir, "lib"))); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(dir, file), source, 0o600)
}

func buildGoHello(ctx context.Context, dir string) error {
	build := exec.CommandContext(ctx, "go", "build", "-buildmode=c-shared", "-o", filepath.Join(dir, "f.wasm"), ".")
	build.Dir, build.Env = "../examples/hello", append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm")
	return serve.Run(build)
}

// onPerigee returns a node that runs only this function. prepare writes the function's files to a directory.
func onPerigee(name string, prepare func(ctx context.Context, dir string) error, settings string) server {
	return server{name: name, isPerigee: true, start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
		app := filepath.Join(dir, "app")
		if err := os.Mkdir(app, 0o700); err != nil {
			return nil, err
		}
		if err := prepare(ctx, app); err != nil {
			return nil, err
		}
		node, err := serve.StartNodeWithCode(ctx, dir, addr, filepath.Join(packagesDir, "code"))
		if node == nil {
			return nil, err
		}
		if err == nil {
			err = node.DeployDir(ctx, "app", settings)
		}
		if err == nil {
			err = node.SaveCode(filepath.Join(packagesDir, "code"))
		}
		return node.Process, err
	}}
}
