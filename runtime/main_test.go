package runtime_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	goruntime "runtime"
	"testing"

	"go.uber.org/goleak"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/testprog"
	"github.com/perigee-edge/perigee/runtime"
)

// Like perigee, the test binary also acts as the compiler process. With the argument "engine", it compiles modules that
// might crash it.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 {
		switch os.Args[1] {
		case "admit":
			os.Exit(runtime.AdmitMain(os.Stdin, os.Stdout, os.Stderr, enginetest.CompilerArgs()))
		case "engine":
			os.Exit(engineMain(os.Args[2:]))
		case "bombs":
			os.Exit(bombsMain(os.Args[2]))
		case "hog":
			os.Exit(hogMain(os.Args[2]))
		}
	}
	dir, err := os.MkdirTemp("", "perigee-runtime-")
	if err != nil {
		panic(err)
	}
	shared = dir
	code := m.Run()
	if code == 0 {
		if err := goleak.Find(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	_ = os.RemoveAll(dir)
	os.Exit(code)
}

// shared is the temporary directory of all tests.
var shared string

// open returns a runtime that is closed with the test.
func open(t testing.TB, c runtime.Config) *runtime.Runtime {
	t.Helper()
	if c.Dir == "" {
		c.Dir = enginetest.GuestCodeDir(shared)
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	}
	r, err := runtime.New(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := r.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return r
}

// load makes a revision ready.
func load(t testing.TB, r *runtime.Runtime, id perigee.RevisionID, wasm []byte, l perigee.Limits) {
	t.Helper()
	err := r.Load(t.Context(), id, runtime.Spec{Function: string(id), Wasm: wasm, Limits: l, Env: map[string]string{"GREETING": "good day"}})
	if err != nil {
		t.Fatal(err)
	}
}

// invoke sends one request to a revision, in memory.
func invoke(t testing.TB, r *runtime.Runtime, id perigee.RevisionID, req *http.Request) (*httptest.ResponseRecorder, runtime.Usage, error) {
	t.Helper()
	w := httptest.NewRecorder()
	usage, err := r.Invoke(req.Context(), id, w, req, nil)
	return w, usage, err
}

func get(target string) *http.Request { return httptest.NewRequest(http.MethodGet, target, nil) }

// build compiles a Go guest, once for all tests.
func build(t testing.TB, dir string) []byte {
	t.Helper()
	return testprog.Build(t, testprog.Reactor, dir, ".")
}

func hello(t testing.TB) []byte     { return build(t, filepath.Join("..", "examples", "hello")) }
func testguest(t testing.TB) []byte { return build(t, filepath.Join("testdata", "guest")) }

// laterStart returns the Usage.Start of a request that follows another. Only Linux resets an instance in place.
func laterStart() string {
	if goruntime.GOOS == "linux" {
		return runtime.StartReset
	}
	return runtime.StartImage
}
