package runtime_test

import (
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// expectStartup loads a guest as "f". It must warn with the given words, or not at all if there are none.
func expectStartup(t *testing.T, r *runtime.Runtime, spec runtime.Spec, warning string) {
	t.Helper()
	if err := r.Reload(t.Context(), "f", spec); err != nil {
		t.Fatal(err)
	}
	if got := r.StartWarning("f"); !strings.Contains(got, warning) || (warning == "" && got != "") {
		t.Errorf("got the warning %q, want %q", got, warning)
	}
}

func expectResponseFromImage(t *testing.T, r *runtime.Runtime, target, want string) {
	t.Helper()
	for range 2 {
		if w, usage, err := invoke(t, r, "f", get(target)); err != nil || w.Body.String() != want || usage.Start == runtime.StartFresh {
			t.Errorf("%s: got %q, %v after the start %q; want %q from the image", target, w.Body, err, usage.Start, want)
		}
	}
}

func TestGoCollectorDoesNotSpoilTheSnapshot(t *testing.T) {
	if runtime.Instrumented > 1 {
		t.Skip("each load takes seconds under the race detector, and the guest has one thread")
	}
	r := open(t, runtime.Config{})
	spec := func(env map[string]string, warm ...string) runtime.Spec {
		return runtime.Spec{Wasm: testguest(t), Env: env, Warm: warm, Limits: perigee.Limits{Memory: 64 * perigee.MiB}}
	}

	t.Run("a collection is nearly due", func(t *testing.T) {
		expectStartup(t, r, spec(map[string]string{"KEEP": "2"}), "")
		expectResponseFromImage(t, r, "/allocate?discard=5", "0")
		if _, _, err := invoke(t, r, "f", get("/allocate?keep=12&discard=100")); err != nil {
			t.Errorf("the headroom has multiplied a request's memory: %v", err)
		}
	})
	t.Run("the startup and the warm-up make more garbage than fits", func(t *testing.T) {
		expectStartup(t, r, spec(map[string]string{"KEEP": "2", "DISCARD": "70"}, "/allocate?discard=70", "/count"), "")
		expectResponseFromImage(t, r, "/allocate?discard=4", "0")
		expectResponseFromImage(t, r, "/count", "2")
	})
	t.Run("the program reads the clock too", func(t *testing.T) {
		expectStartup(t, r, spec(map[string]string{"DISCARD": "10", "CLOCK": "init"}), "its startup reads the time of day")
	})
	t.Run("a finalizer reads the clock in the last collection", func(t *testing.T) {
		expectStartup(t, r, spec(map[string]string{"CLOCK": "finalizer"}), "")
		expectResponseFromImage(t, r, "/started", "false")
	})
}

func TestRequestsDoNotInheritGoroutinesOfWarmUp(t *testing.T) {
	if runtime.Instrumented > 1 {
		t.Skip("each load takes seconds under the race detector, and the guest has one thread")
	}
	r := open(t, runtime.Config{})
	for work, tt := range map[string]struct{ finished, warning string }{
		"none":  {"1", ""},
		"sleep": {"0", "leaves a goroutine or task unfinished"},
		"clock": {"0", "reads the time of day"},
	} {
		t.Run(work, func(t *testing.T) {
			expectStartup(t, r, runtime.Spec{Wasm: testguest(t), Warm: []string{"/spawn?work=" + work}}, tt.warning)
			expectResponseFromImage(t, r, "/spawned", tt.finished)
		})
	}
}

// countingGuest responds with the number of requests that its memory has seen. Before that, it runs the given code.
func countingGuest(code func(m *Module) []byte) []byte {
	const loadByte, storeByte, add = 0x2d, 0x3a, 0x6a
	var m Module
	write := m.Import("http_handler", "write_body", "iii:")
	first := code(&m)
	m.Memory(1, 0)
	m.Data(0, "0")
	handler(&m, first, Const(0), Const(0), loadByte, 0, 0, Const(1), add, storeByte, 0, 0, Const(1), Const(0), Const(1), Call(write), Const64(0))
	return m.Bytes()
}

func TestWarmUpOfModuleIsKeptOnlyIfRequestsMayShareIt(t *testing.T) {
	const wasi = "wasi_snapshot_preview1"
	random := func(m *Module) []byte {
		return Cat(Const(8), Const(32), Call(m.Import(wasi, "random_get", "ii:i")), drop)
	}
	clock := func(m *Module) []byte {
		return Cat(Const(0), Const64(0), Const(8), Call(m.Import(wasi, "clock_time_get", "iIi:i")), drop)
	}
	notFound := func(m *Module) []byte {
		return Cat(Const(404), Call(m.Import("http_handler", "set_status_code", "i:")))
	}
	trapsSecondTime := func(m *Module) []byte {
		seen := m.Global(0)
		return Cat(0x23, seen, 0x04, 0x40, 0x00, 0x0b, Const(1), 0x24, seen) // if seen { unreachable }; seen = 1
	}

	r := open(t, runtime.Config{Logger: slog.New(slog.DiscardHandler)})
	for name, tt := range map[string]struct {
		code                     func(*Module) []byte
		isolation, want, warning string
	}{
		"plain":         {func(*Module) []byte { return nil }, "", "3", ""},
		"status":        {notFound, "", "3", "GET /b got status 404"},
		"random":        {random, "", "1", "GET /a generates random values"},
		"shared random": {random, "image", "3", ""},
		"clock":         {clock, "", "1", "GET /a reads the time of day"},
		"trap":          {trapsSecondTime, "", "1", "GET /b fails (guest: trap"},
	} {
		t.Run(name, func(t *testing.T) {
			expectStartup(t, r, runtime.Spec{Wasm: countingGuest(tt.code), Isolation: tt.isolation, Warm: []string{"/a", "/b"}}, tt.warning)
			expectResponseFromImage(t, r, "/", tt.want)
		})
	}
}

func TestWarmUpOfModuleSeesNoDeadline(t *testing.T) {
	wasm := countingGuest(func(m *Module) []byte {
		deadline := m.Import("perigee_http", "deadline", ":I")
		return Cat(Call(deadline), Const64(0), 0x59, 0x04, 0x40, 0x00, 0x0b) // if deadline() >= 0 { unreachable }
	})
	expectStartup(t, open(t, runtime.Config{}), runtime.Spec{Wasm: wasm, Warm: []string{"/"}}, "")
}

func TestWarmUpOfModuleReachesNoService(t *testing.T) {
	services := roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		t.Errorf("the warm-up has requested %s", r.URL)
		return nil, errors.New("no service")
	})
	var middleware Module
	middleware.Memory(1, 0)
	handler(&middleware, Const64(1))

	r := open(t, runtime.Config{Logger: slog.New(slog.DiscardHandler)})
	for _, wasm := range [][]byte{CallingHandler("GET http://main.sql.internal/", 1), middleware.Bytes()} {
		expectStartup(t, r, runtime.Spec{Wasm: wasm, Outbound: services, Warm: []string{"/call"}}, "GET /call uses storage, the network or next")
	}
}

func TestWarmUpOfComponentIsKept(t *testing.T) {
	r := open(t, runtime.Config{})
	expectStartup(t, r, runtime.Spec{Wasm: AnswerComponent("good day"), Warm: []string{"/a", "/b"}}, "")
	expectResponseFromImage(t, r, "/", "good day")
}

func TestWarmIsRefusedForCGIProgram(t *testing.T) {
	var m Module
	m.Import("wasi_snapshot_preview1", "fd_write", "iiii:i")
	m.Memory(1, 0)
	m.Export("_start", 0, m.Func(":", 0))
	err := open(t, runtime.Config{}).Load(t.Context(), "f", runtime.Spec{Wasm: m.Bytes(), Warm: []string{"/"}})
	if refusal, ok := errors.AsType[*runtime.ErrRefused](err); !ok || refusal.Rule != "warm" {
		t.Errorf("got %v, want a refusal of warm", err)
	}
}
