package runtime_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// Each request continues from the state after startup, with its own random numbers. A program that fails to start is
// refused with its error message.
func TestJavaScriptStartupRunsOnceAndRequestsAreIsolated(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	start := func(script string, l perigee.Limits) error {
		r.Unload("js")
		return r.Load(t.Context(), "js", runtime.Spec{
			Function: "js", Digest: digest.Sum([]byte(script)), Limits: l,
			Program: &runtime.Program{
				Engine: engine.JavaScript.Digest, Component: func(context.Context) ([]byte, error) { return engine.JavaScript.Component() },
				Files: engine.WithGeneratedFiles(fstest.MapFS{"source.js": {Data: []byte(script)}}, map[string]string{"KEY": "s3cret"}),
			},
		})
	}
	if err := start(`
		import env from './env.js';
		let asked = 0;
		const first = Math.random();
		addEventListener('fetch', (e) => e.respondWith(new Response([env.KEY, ++asked, first, Math.random(), crypto.randomUUID()].join(' '))));
	`, perigee.Limits{}); err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for range 3 {
		w, usage, err := invoke(t, r, "js", get("/"))
		got := strings.Fields(w.Body.String())
		if err != nil || usage.Start == runtime.StartFresh || len(got) != 5 || got[0] != "s3cret" || got[1] != "1" {
			t.Fatalf("%q, %+v, %v", got, usage, err)
		}
		if seen[got[3]] || seen[got[4]] || got[2] == got[3] {
			t.Errorf("%q: numbers were drawn before", got)
		}
		seen[got[3]], seen[got[4]] = true, true
	}
	for _, tt := range []struct{ script, want string }{
		{"\nnull.x", "source.js:2:1 TypeError"},
		{"for (;;);", `may add up to 1 s: do less in top-level code, or set limits.timeout = "1m"`},
		{"for (let i = 0; i < 150; i++) console.log('x'.repeat(50)); for (;;);", "still running"},
	} {
		err := start(tt.script, perigee.Limits{Timeout: perigee.Duration(time.Second)})
		const shown = 4 << 10 // a deploy cuts off the rest
		if no := (*runtime.ErrRefused)(nil); !errors.As(err, &no) || no.Rule != "start" || !strings.Contains(no.Detail[:min(len(no.Detail), shown)], tt.want) {
			t.Errorf("%q: %v; want a refusal with %q", tt.script, err, tt.want)
		}
	}
}

// The test also shows that the engine has the heap layout that clearFreeHeap expects.
func TestJavaScriptFunctionIsNotChargedForEngineOrFreedMemory(t *testing.T) {
	registry := prometheus.NewRegistry()
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t), Metrics: runtime.NewMetrics(registry)})
	const script = `
		const kept = JSON.stringify(Array.from({ length: 1000 }, (_, i) => 'item ' + i));
		const freed = new Uint8Array(8 << 20).fill(1);
		const after = new Uint8Array(1 << 20).fill(2);
		freed.buffer.transfer(0);
		addEventListener('fetch', (e) => e.respondWith(new Response([JSON.parse(kept)[999], after.every((b) => b === 2)].join())));`
	var charged []float64
	for _, id := range []perigee.RevisionID{"a", "b"} {
		if err := r.Load(t.Context(), id, runtime.Spec{Function: "js", Program: &runtime.Program{
			Engine: engine.JavaScript.Digest, Component: func(context.Context) ([]byte, error) { return engine.JavaScript.Component() },
			Files: engine.WithGeneratedFiles(fstest.MapFS{"source.js": {Data: []byte(script)}}, nil),
		}}); err != nil {
			t.Fatal(err)
		}
		charged = append(charged, metricValue(t, registry, "perigee_runtime_memory_bytes"))
	}
	if first, second := charged[0], charged[1]-charged[0]; second > first-1<<20 || second > 4<<20 {
		t.Errorf("the first function is charged %.0f bytes and the second %.0f; want the engine's data once, and no freed memory", first, second)
	}
	if w, _, err := invoke(t, r, "b", get("/")); err != nil || w.Body.String() != "item 999,true" {
		t.Errorf("%q, %v", w.Body, err)
	}
}
