package runtime_test

import (
	"testing"

	. "github.com/perigee-edge/perigee/internal/wasm/wasmbin/wasmtest"
	"github.com/perigee-edge/perigee/runtime"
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
