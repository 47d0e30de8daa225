// Package enginetest is for tests that run an engine.
package enginetest

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/tetratelabs/wazero"

	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// CodeDir returns a compilation cache that is shared by all tests and kept between runs, because compiling an engine
// takes between 20 s and several minutes. The Makefile links tests with wazero's version and sets PERIGEE_SHARED_CODE,
// which selects the cache of `perigee dev`. Other test binaries would replace its entries, so they get their own.
// The test is skipped with -short, since compiling takes minutes under the race detector.
func CodeDir(t testing.TB) string {
	t.Helper()
	if testing.Short() {
		t.Skip("skipped with -short because compiling a language engine is slow")
	}
	dir, err := os.UserCacheDir()
	if err != nil {
		dir = os.TempDir()
	}
	name := "test-code"
	if os.Getenv("PERIGEE_SHARED_CODE") != "" {
		name = "code"
	}
	dir = filepath.Join(dir, "perigee", name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return dir
}

// GuestCodeDir returns the compilation cache for the guests of one package's tests. It is below tempDir, unless
// PERIGEE_TEST_CODE names a directory that keeps it for later runs. Packages do not share one, because a cache compiles
// only one module at a time.
func GuestCodeDir(tempDir string) string {
	return filepath.Join(cmp.Or(os.Getenv("PERIGEE_TEST_CODE"), tempDir), filepath.Base(os.Args[0]))
}

// CachingConfig is for tests that run a large guest on wazero directly. It keeps the compiled code in GuestCodeDir.
func CachingConfig(t testing.TB) wazero.RuntimeConfig {
	t.Helper()
	cache, err := wazero.NewCompilationCacheWithDir(GuestCodeDir(t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cache.Close(context.Background()) })
	return wazero.NewRuntimeConfig().WithCompilationCache(cache)
}

// CompilerArgs returns the arguments for runtime.AdmitMain in a test binary that a node has started as its compiler. They
// keep the normal priority. At a node's low priority, parallel tests can starve the compiler until a deploy times out.
func CompilerArgs() []string {
	return []string{"--foreground", os.Args[len(os.Args)-1]}
}

// Python returns the Python engine. Compiling it takes minutes, so the test counts as long.
func Python(t testing.TB) *engine.Engine {
	t.Helper()
	need.Long(t)
	e, err := engine.Python()
	if err != nil {
		t.Fatal(err)
	}
	return e
}
