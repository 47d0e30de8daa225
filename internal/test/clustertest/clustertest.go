// Package clustertest provides fixtures for tests that run real nodes in the test process.
package clustertest

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/goleak"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/sys/heap"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime"
)

// CodeDir is a code cache shared by all tests, so that each guest is compiled once. Main sets it.
var CodeDir string

// Main implements TestMain. It runs the tests and checks for leaked goroutines. When a node starts the test binary
// with the argument "admit", Main compiles a module instead.
func Main(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "admit" {
		os.Exit(runtime.AdmitMain(os.Stdin, os.Stdout, os.Stderr, enginetest.CompilerArgs()))
	}
	dir, err := os.MkdirTemp("", "perigee-code-")
	if err != nil {
		panic(err)
	}
	CodeDir = enginetest.GuestCodeDir(dir)
	heap.TuneGC() // as `perigee node run` does
	code := m.Run()
	if code == 0 {
		// A memberlist probe keeps running after shutdown until it times out.
		if err := goleak.Find(goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode")); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	_ = os.RemoveAll(dir)
	os.Exit(code)
}

// Start runs a cluster in a temporary directory until the test ends. By default, warnings go to the test's output.
func Start(t *testing.T, cfg devcluster.Config) *devcluster.Cluster {
	t.Helper()
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	}
	cfg.Dir, cfg.CodeDir, cfg.Admit = t.TempDir(), cmp.Or(cfg.CodeDir, CodeDir), []string{os.Args[0], "admit"}
	c, err := devcluster.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Errorf("stop the cluster: %v", err)
		}
	})
	return c
}

// Pack bundles a module as a function with the given name and placement.
func Pack(t *testing.T, name string, wasm []byte, policy perigee.Policy) (*perigee.Manifest, *bundle.Archive) {
	t.Helper()
	dir := t.TempDir()
	if err := errors.Join(
		os.WriteFile(filepath.Join(dir, "perigee.toml"), fmt.Appendf(nil, "name = %q\nwasm = \"a.wasm\"\n", name), 0o644),
		os.WriteFile(filepath.Join(dir, "a.wasm"), wasm, 0o644),
	); err != nil {
		t.Fatal(err)
	}
	m, err := bundle.LoadManifest(dir)
	if err != nil {
		t.Fatal(err)
	}
	archive, err := bundle.Pack(dir, m)
	if err != nil {
		t.Fatal(err)
	}
	m.Placement = policy
	return m, archive
}
