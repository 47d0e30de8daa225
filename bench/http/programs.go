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

// packagesDir is where `make bench-http` installs the npm packages, and where builds and compiled engines are kept.
var packagesDir, _ = filepath.Abs("../bin/http")

// program is an application and the servers that run it.
type program struct {
	request
	name         string
	build        func(context.Context) error // may be nil
	servers      []server
	routes       []string // paths without their slash, each measured as NAME_ROUTE instead of target
	seconds      int      // the length of a turn, if one second has too few requests
	sameResponse bool     // all servers run the same source, so their responses must be equal
}

// request is the GET that a program is measured with.
type request struct {
	target  string   // "" = path
	headers []string // lines of the form "Name: value"
}

// server is one way to run a program.
type server struct {
	name     string
	function *function // nil for a peer
	// start starts a server that listens on addr and keeps its files in dir. It returns a started process even on error.
	start func(ctx context.Context, dir, addr string) (*exec.Cmd, error)
	// backend, which may be nil, first starts a process that counts as a part of the server.
	backend func(ctx context.Context, dir string) (*exec.Cmd, error)
}

// function is a program for Perigee.
type function struct {
	write    func(ctx context.Context, dir string) error // writes its files
	settings string                                      // the top-level keys of its manifest
}

var programs = []program{
	{name: "go", servers: []server{
		onPerigee("default", function{buildGoHello, `wasm = "f.wasm"`}),
		onPerigee("shared", function{buildGoHello, "wasm = \"f.wasm\"\nisolation = \"shared\""}),
		onWorkerd("hello.js"), {name: "wasmtime", start: startRustOnWasmtime}, {name: "bare", start: startBare},
	}},
	withV8(sourceProgram("hello", "hello.js", onWorkerd, onWasmtime)),
	withV8(sourceProgram("hono", "hono.js", onWorkerd, onWasmtime)),
	withV8(sourceProgram("react", "react.js", onWorkerd, onWasmtime)),
	withV8(sourceProgram("stream", "stream.js", onWorkerd)),
	pythonProgram("flask", "web.py", "flask==3.1.3"),
	{
		name:         "server",
		sameResponse: true,
		servers: []server{
			onPerigee("default", function{copyTestdata("server"), "source = \"main.go\"\n" + perRequest}),
			onPerigee("server", function{copyTestdata("server"), "source = \"main.go\"\n" + asServer}),
			onPerigee("image", function{copyTestdata("server"), "source = \"main.go\"\nisolation = \"image\""}),
			{name: "native", start: startNativeServer},
		},
	},
	sourceProgram("express", "express.cjs", onPerigeeAsServer, onNode),
	withV8(frameworkProgram("sveltekit", "out/worker.js", 1)),
	withV8(frameworkProgram("next", ".open-next/worker.js", 3, server{name: "node", start: startNextOnNode})),
	pythonProgram("django", "wsgi.py", "django==5.2.20"),
}

// The variants named "default" and "warm" have perRequest, even for a program that would get asServer by default.
const (
	perRequest = `isolation = "request"`
	asServer   = `isolation = "server"`
)

func onPerigeeAsServer(file string) server { return onPerigee("server", oneFile(file, asServer)) }

// variants runs source code on Perigee with default and tuned settings.
func variants(write func(context.Context, string) error, entry string) (servers []server) {
	for _, v := range [][2]string{{"default", perRequest}, {"warm", "warm = \"" + path + "\"\n" + perRequest}, {"shared", `isolation = "shared"`}} {
		servers = append(servers, onPerigee(v[0], function{write, "source = \"" + entry + "\"\n" + v[1]}))
	}
	return servers
}

// sourceProgram runs a JavaScript file in testdata.
func sourceProgram(name, file string, peers ...func(file string) server) program {
	p := program{
		name:         name,
		sameResponse: true,
		servers:      variants(func(_ context.Context, dir string) error { return copySource(dir, file) }, file),
	}
	for _, peer := range peers {
		p.servers = append(p.servers, peer(file))
	}
	return p
}

// pythonProgram runs the directory NAME in testdata with one package and its dependencies.
func pythonProgram(name, entry, requirement string) program {
	lib := filepath.Join(packagesDir, requirement)
	write := func(ctx context.Context, dir string) error {
		return errors.Join(copyTestdata(name)(ctx, dir), os.CopyFS(filepath.Join(dir, "lib"), os.DirFS(lib)))
	}
	return program{
		name:         name,
		sameResponse: true,
		servers:      append(variants(write, entry), onGunicorn(write, entry)),
		build: func(ctx context.Context) error {
			if _, err := os.Stat(lib); err == nil {
				return nil
			}
			return serve.Run(exec.CommandContext(ctx, "python3", "-m", "pip", "install", "--no-compile", "--target", lib, requirement, "gunicorn==23.0.0"))
		},
	}
}

// frameworkProgram runs the Worker that the project NAME in testdata builds. The build is kept, since it takes minutes.
func frameworkProgram(name, worker string, seconds int, peers ...server) program {
	project := filepath.Join(packagesDir, name)
	write := func(_ context.Context, dir string) error {
		entry, err := filepath.Rel(dir, filepath.Join(project, worker))
		return errors.Join(err, os.WriteFile(filepath.Join(dir, "app.js"), fmt.Appendf(nil, "export { default } from %q;\n", entry), 0o600))
	}
	bundle := filepath.Join(project, "bundle", "worker.js")
	return program{
		name:    name,
		seconds: seconds,
		servers: append(append(variants(write, "app.js"), bundleOnWorkerd(bundle)), peers...),
		build: func(ctx context.Context) error {
			if _, err := os.Stat(bundle); err == nil {
				return nil
			}
			build := exec.CommandContext(ctx, "sh", "-c", "npm install --no-audit --no-fund && npm run worker")
			build.Dir, build.Env = project, append(os.Environ(), "CI=1", "NEXT_TELEMETRY_DISABLED=1", "WRANGLER_SEND_METRICS=false")
			if err := errors.Join(os.RemoveAll(project), copyTestdata(name)(ctx, project)); err != nil {
				return err
			}
			return serve.Run(build)
		},
	}
}

func copyTestdata(name string) func(context.Context, string) error {
	return func(_ context.Context, dir string) error {
		return os.CopyFS(dir, os.DirFS(filepath.Join("http/testdata", name)))
	}
}

func copySource(dir, file string) error {
	source, err := os.ReadFile(filepath.Join("http/testdata", file))
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, file), source, 0o600)
}

func buildGoHello(ctx context.Context, dir string) error {
	build := exec.CommandContext(ctx, "go", "build", "-buildmode=c-shared", "-o", filepath.Join(dir, "f.wasm"), ".")
	build.Dir, build.Env = "../examples/hello", append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm")
	return serve.Run(build)
}

// onPerigee returns a node that runs only this function.
func onPerigee(name string, f function) server { return onBinary(name, f, serve.Binary{}, "code") }

// baselinePrefix starts the names of the servers that run on the binary of the flag -baseline.
const baselinePrefix = "baseline_"

// withBaseline replaces the peers with a copy of each Perigee server that runs on the other binary.
func withBaseline(servers []server) (pairs []server) {
	binary := serve.Binary{Path: *baseline, Cache: filepath.Join(packagesDir, "baseline-cache")}
	for _, s := range servers {
		if s.function == nil || s.name == "server" { // the previous release lacks that isolation
			continue
		}
		twin := onBinary
		if s.name == "v8" {
			twin = onV8
		}
		pairs = append(pairs, s, twin(baselinePrefix+s.name, *s.function, binary, "baseline-code"))
	}
	return pairs
}

// onBinary keeps the node's compiled code in the directory codeName, for the next node.
func onBinary(name string, f function, binary serve.Binary, codeName string) server {
	return server{
		name:     name,
		function: &f,
		start: func(ctx context.Context, dir, addr string) (*exec.Cmd, error) {
			app, code := filepath.Join(dir, "app"), filepath.Join(packagesDir, codeName)
			if err := os.Mkdir(app, 0o700); err != nil {
				return nil, err
			}
			if err := f.write(ctx, app); err != nil {
				return nil, err
			}
			node, err := serve.StartNodeWithCode(ctx, binary, dir, addr, code)
			if node == nil {
				return nil, err
			}
			if err == nil {
				err = node.DeployDir(ctx, "app", f.settings)
			}
			if err == nil {
				err = node.SaveCode(code)
			}
			return node.Process, err
		},
	}
}
