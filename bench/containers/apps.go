package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/bench/serve"
	"github.com/perigee-edge/perigee/internal/test/launch"
)

// app is a folder that is appended to a base image. It can also run outside a container, with the image's interpreter.
type app struct {
	name    string
	base    string   // the argument of internal/test/containers/base.sh
	script  string   // this shell script fills the directory $OUT
	command []string // an absolute program is a file of the image

	image string // the directory of the base image, after build
}

const (
	node       = "/opt/conda/bin/node"
	npmInstall = "npm install --no-audit --no-fund --prefix "
)

// The packages have the same versions as in bench/http.
var (
	express = &app{
		name:    "express",
		base:    "node",
		script:  `cp http/testdata/express.cjs "$OUT"; ` + npmInstall + `"$OUT" express@5.3.0`,
		command: []string{node, "express.cjs"},
	}
	react = &app{
		name: "react",
		base: "node",
		script: `cp http/testdata/react.js "$OUT/react.mjs"; cp containers/testdata/react-server.mjs "$OUT"; ` +
			npmInstall + `"$OUT" react@19.3.1 react-dom@19.3.1`,
		command: []string{node, "react-server.mjs"},
	}
	next = &app{
		name: "next",
		base: "node",
		script: `work=$(mktemp -d); trap 'rm -rf "$work"' EXIT; cp -r http/testdata/next/app "$work"; cd "$work"
			echo 'export default { output: "standalone" };' >next.config.mjs
			` + npmInstall + `. next@16.4.5 react@19.3.1 react-dom@19.3.1
			NEXT_TELEMETRY_DISABLED=1 npx next build; cp -r .next/standalone/. "$OUT"`,
		command: []string{node, "server.js"},
	}
	django = &app{
		name:    "django",
		base:    "python",
		script:  `cp -r http/testdata/django/. "$OUT"; python3 -m pip install --target "$OUT" django==5.2.20 gunicorn==23.0.0`,
		command: []string{"/usr/bin/python3", "-m", "gunicorn", "-w", strconv.Itoa(runtime.NumCPU()), "wsgi:app"},
	}
	// small starts in a few milliseconds, so it shows Perigee's share of a result.
	small = &app{
		name:    "small",
		base:    "debian",
		script:  `CGO_ENABLED=0 go build -C .. -trimpath -ldflags=-s -o "$OUT/server" ./runtime/container/process/processtest/testdata/app`,
		command: []string{"./server"},
	}
)

func (a *app) projectDir() string { return filepath.Join(buildsDir, a.name) }
func (a *app) filesDir() string   { return filepath.Join(a.projectDir(), "files") }

// build builds the base image and the app, unless an earlier run has done so.
func (a *app) build(ctx context.Context) error {
	base := exec.CommandContext(ctx, "../internal/test/containers/base.sh", a.base)
	base.Stderr = os.Stderr
	image, err := base.Output()
	if err != nil {
		return fmt.Errorf("build the image %s: %w", a.base, err)
	}
	a.image = strings.TrimSpace(string(image))
	if _, err := os.Stat(a.filesDir()); err == nil {
		return nil
	}
	out := a.filesDir() + ".partial"
	script := exec.CommandContext(ctx, "sh", "-ec", a.script)
	script.Env = append(os.Environ(), "OUT="+out)
	if err := errors.Join(os.RemoveAll(out), os.MkdirAll(out, 0o755), serve.Run(script)); err != nil {
		return err
	}
	return os.Rename(out, a.filesDir())
}

const manifest = `name = %q
receipt = "full"
container.image = "oci:%s"
container.add = "files"
container.command = %s
env.NODE_ENV = "production"
env.NEXT_TELEMETRY_DISABLED = "1"
%s
`

func (a *app) writeManifest(name string, settings ...string) error {
	command, _ := json.Marshal(a.command) // a list of strings always encodes
	text := fmt.Appendf(nil, manifest, name, a.image, command, strings.Join(settings, "\n"))
	return os.WriteFile(filepath.Join(a.projectDir(), "perigee.toml"), text, 0o644)
}

// startBare starts the app without a container.
func (a *app) startBare(ctx context.Context, addr string) (*launch.Process, error) {
	ip, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	program := a.command[0]
	if filepath.IsAbs(program) {
		program = a.image + ".root" + program
	}
	c := exec.CommandContext(ctx, program, a.command[1:]...)
	c.Dir = a.filesDir()
	c.Env = []string{"PORT=" + port, "HOST=" + ip, "HOSTNAME=" + ip, "GUNICORN_CMD_ARGS=-b " + addr, "NODE_ENV=production", "NEXT_TELEMETRY_DISABLED=1"}
	return launch.Start(c)
}
