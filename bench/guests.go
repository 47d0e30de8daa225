package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// bufferSize is the size of the guests' buffers.
const bufferSize = 64 << 10

// wizerPath is the path where npm installs the tool that pre-initializes modules.
const wizerPath = "node_modules/.bin/wizer"

// buildGo compiles the Go guest in dir as a WASI reactor.
func buildGo(dir string) ([]byte, error) {
	return commandOutputFile(func(name string) *exec.Cmd {
		cmd := exec.Command("go", "build", "-buildmode=c-shared", "-ldflags=-s -w", "-o", name, ".")
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0")
		return cmd
	})
}

// preInitialise returns a snapshot of a module after _initialize has run.
func preInitialise(wasm []byte) ([]byte, error) {
	f, err := os.CreateTemp("", "bench-*.wasm")
	if err != nil {
		return nil, err
	}
	defer os.Remove(f.Name())
	if _, err := f.Write(wasm); err != nil {
		return nil, err
	}
	if err := f.Close(); err != nil {
		return nil, err
	}
	return commandOutputFile(func(name string) *exec.Cmd {
		return exec.Command(wizerPath, "--allow-wasi", "--wasm-bulk-memory", "true", "--init-func", "_initialize", "-o", name, f.Name())
	})
}

// commandOutputFile runs a command and returns the contents of its output file.
func commandOutputFile(command func(name string) *exec.Cmd) ([]byte, error) {
	dir, err := os.MkdirTemp("", "bench")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	name := filepath.Join(dir, "made.wasm")
	cmd := command(name)
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return os.ReadFile(name)
}
