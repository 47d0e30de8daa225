package runtime_test

import (
	"fmt"
	old "math/rand"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/gobuild"
	"github.com/perigee-edge/perigee/internal/test/inputs"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime"
	. "github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// startupCaller returns a guest that calls a WASI function at startup, and responds with the bytes that the call wrote.
func startupCaller(name, sig string, args ...any) []byte {
	var m Module
	write := m.Import("http_handler", "write_body", "iii:")
	draw := m.Import("wasi_snapshot_preview1", name, sig)
	m.Memory(1, 0)
	handler(&m, Const(1), Const(0), Const(8), Call(write), Const64(0))
	m.Export("_initialize", 0, m.Func(":", 0, Cat(args...), Call(draw), drop))
	return m.Bytes()
}

// This holds unless the function's isolation setting allows repetition.
func TestRandomValuesDrawnAtGuestStartupDifferPerRequest(t *testing.T) {
	r := open(t, runtime.Config{})
	random := startupCaller("random_get", "ii:i", Const(0), Const(8))
	seeded := startupCaller("random_get", "ii:i", Const(0), Const(32)) // the same size as Go's seed, but this is not a Go guest
	clock := startupCaller("clock_time_get", "iIi:i", Const(0), Const64(0), Const(0))
	uptime := startupCaller("clock_time_get", "iIi:i", Const(1), Const64(0), Const(0)) // the monotonic clock is allowed to repeat
	for _, c := range []struct {
		name, isolation string
		wasm            []byte
		start           string
		different       bool
	}{
		{"random", "request", random, runtime.StartFresh, true},
		{"random", "image", random, runtime.StartReset, false},
		{"32 random bytes", "", seeded, runtime.StartFresh, true},
		{"time", "request", clock, runtime.StartFresh, true},
		{"monotonic time", "request", uptime, runtime.StartReset, false},
	} {
		if err := r.Load(t.Context(), "f", runtime.Spec{Function: "f", Wasm: c.wasm, Isolation: c.isolation}); err != nil {
			t.Fatal(err)
		}
		seen := map[string]bool{}
		start := ""
		for range 4 {
			w, u, err := invoke(t, r, "f", get("/"))
			if err != nil {
				t.Fatal(err)
			}
			seen[w.Body.String()], start = true, u.Start
		}
		if (start != c.start && start != runtime.StartImage) || len(seen) != map[bool]int{true: 4, false: 1}[c.different] {
			t.Errorf("%s, isolation %q: %d different answers in 4 requests, start %q", c.name, c.isolation, len(seen), start)
		}
		r.Unload("f")
	}
}

// All requests start from the same image. The test fails if a Go release moves the generator's state: see
// goRandStateAddrs.
func TestGoMathRandDiffersPerRequest(t *testing.T) {
	r := open(t, runtime.Config{})
	if err := r.Load(t.Context(), "f", runtime.Spec{Function: "f", Wasm: testguest(t)}); err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for range 20 {
		w, u, err := invoke(t, r, "f", get("/dice"))
		if err != nil || u.Start == runtime.StartFresh || seen[w.Body.String()] {
			t.Fatalf("%s again, or %+v, %v", w.Body, u, err)
		}
		seen[w.Body.String()] = true
	}
}

// expectNewLastWords expects that requests start from the image, and that no two responses end with the same word.
func expectNewLastWords(t *testing.T, r *runtime.Runtime, target string) {
	t.Helper()
	seen := map[string]bool{}
	for range 5 {
		w, usage, err := invoke(t, r, "f", get(target))
		word := w.Body.String()[strings.LastIndexByte(w.Body.String(), ' ')+1:]
		if err != nil || usage.Start == runtime.StartFresh || seen[word] {
			t.Errorf("%s: got %q, %v after the start %q; want a new value from the image", target, w.Body, err, usage.Start)
		}
		seen[word] = true
	}
}

func TestGoGeneratorsDifferPerRequestUnlessTheirSeedIsConstant(t *testing.T) {
	need.Long(t) // it compiles a patched standard library
	inputs.Tree(t, "testdata/generators")
	module, err := gobuild.Build(t.Context(), gobuild.Config{Dir: "testdata/generators", Package: "."})
	if err != nil {
		t.Fatal(err)
	}

	r := open(t, runtime.Config{})
	random := strings.Fields("/global /pcg /chacha8 /old /maphash /lazy /pool /select")
	for name, spec := range map[string]runtime.Spec{
		"default": {},
		"warm":    {Warm: random},
		"image":   {Isolation: "image", Env: map[string]string{"CLOCK": "yes"}},
	} {
		t.Run(name, func(t *testing.T) {
			spec.Wasm = module.Wasm
			expectStartup(t, r, spec, "")
			for _, path := range random {
				expectNewLastWords(t, r, path)
			}
			if spec.Env != nil {
				expectNewLastWords(t, r, "/timed")
			}

			expectResponseFromImage(t, r, "/twins", "0")
			expectResponseFromImage(t, r, "/constant-pcg", fmt.Sprint(rand.NewPCG(1, 2).Uint64()))
			expectResponseFromImage(t, r, "/constant-old", fmt.Sprint(old.New(old.NewSource(0xdeadbeef)).Uint64()))
			expectResponseFromImage(t, r, "/constant-chacha8", fmt.Sprint(rand.NewChaCha8([32]byte{42}).Uint64()))
		})
	}

	t.Run("a number from the startup", func(t *testing.T) {
		expectStartup(t, r, runtime.Spec{Wasm: module.Wasm, Env: map[string]string{"KEEP": "yes"}}, "its startup draws random values")
		a, _, errA := invoke(t, r, "f", get("/kept"))
		b, _, errB := invoke(t, r, "f", get("/kept"))
		if errA != nil || errB != nil || a.Body.String() == b.Body.String() {
			t.Errorf("got %q and %q (%v, %v)", a.Body, b.Body, errA, errB)
		}
	})

	for _, isolation := range []string{"request", "image"} {
		t.Run("a seed in seconds with isolation "+isolation, func(t *testing.T) {
			env := map[string]string{"CLOCK": "yes"}
			if err := r.Reload(t.Context(), "f", runtime.Spec{Wasm: module.Wasm, Isolation: isolation, Env: env}); err != nil {
				t.Fatal(err)
			}
			for _, path := range []string{"/second-old", "/second-pcg"} {
				a, _, errA := invoke(t, r, "f", get(path))
				b, _, errB := invoke(t, r, "f", get(path))
				if errA != nil || errB != nil || a.Body.String() == b.Body.String() {
					t.Errorf("%s: got %q, %v and %q, %v", path, a.Body, errA, b.Body, errB)
				}
			}

			var seed, number int64
			w, _, _ := invoke(t, r, "f", get("/replay"))
			if _, err := fmt.Sscan(w.Body.String(), &seed, &number); err != nil || number != old.NewSource(seed).Int63() {
				t.Errorf("the seed of a handler has changed: got %q, %v", w.Body, err)
			}
		})
	}
}

// The guest is compiled without the overlay, like a module of an earlier release.
func TestWarmUpThatFreezesARandomWordIsDiscarded(t *testing.T) {
	if runtime.Instrumented > 1 {
		t.Skip("each load takes seconds under the race detector, and the guest has one thread")
	}
	r := open(t, runtime.Config{})
	spec := func(warm string) runtime.Spec {
		return runtime.Spec{Wasm: testguest(t), Warm: []string{"/count", warm}}
	}

	expectStartup(t, r, spec("/token?lazy"), "warm is ignored because the warm-up request GET /token?lazy seeds a random number generator")
	expectNewLastWords(t, r, "/token?lazy")
	expectResponseFromImage(t, r, "/count", "1")

	expectStartup(t, r, spec("/token"), "")
	expectResponseFromImage(t, r, "/count", "2")

	expectStartup(t, r, spec("/token?startup"), "every request for GET /token?startup gets the same random value")
	expectResponseFromImage(t, r, "/count", "2")
}

func TestWarmUpThatKeepsAClockReadingIsDiscarded(t *testing.T) {
	always := func(m *Module) []byte {
		return Cat(Const(1), Const64(0), Const(8), Call(m.Import("wasi_snapshot_preview1", "clock_time_get", "iIi:i")), drop)
	}
	once := func(m *Module) []byte {
		return Cat(Const(8), 0x29, 3, 0, 0x50, 0x04, 0x40, always(m), 0x0b) // if memory[8] == 0 { ... }
	}

	r := open(t, runtime.Config{})
	for name, tt := range map[string]struct {
		code                     func(*Module) []byte
		isolation, want, warning string
	}{
		"duration":    {always, "", "2", ""},
		"seed":        {once, "", "1", "GET /a takes a seed or a deadline from the monotonic clock"},
		"shared seed": {once, "image", "2", ""},
	} {
		t.Run(name, func(t *testing.T) {
			expectStartup(t, r, runtime.Spec{Wasm: countingGuest(tt.code), Isolation: tt.isolation, Warm: []string{"/a"}}, tt.warning)
			expectResponseFromImage(t, r, "/", tt.want)
		})
	}
}
