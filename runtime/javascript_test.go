package runtime_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// loadJavaScript bundles a program with the JavaScript layer and loads it.
func loadJavaScript(t testing.TB, r *runtime.Runtime, id perigee.RevisionID, script string, limits perigee.Limits, options ...func(*runtime.Spec)) {
	t.Helper()
	spec := javaScriptSpec(t, script, source.Options{})
	spec.Function, spec.Limits = string(id), limits
	for _, option := range options {
		option(&spec)
	}
	if err := r.Load(t.Context(), id, spec); err != nil {
		t.Fatal(err)
	}
}

func javaScriptSpec(t testing.TB, script string, options source.Options) runtime.Spec {
	t.Helper()
	return javaScriptProjectSpec(t, "app.js", map[string]string{"app.js": script}, options)
}

func javaScriptProjectSpec(t testing.TB, entry string, files map[string]string, options source.Options) runtime.Spec {
	t.Helper()
	dir, script := t.TempDir(), files[entry]
	for name, text := range files {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	p, err := source.Bundle(dir, entry, options)
	if err != nil {
		t.Fatal(err)
	}
	return runtime.Spec{
		Function: "js", Digest: digest.Sum([]byte(script)),
		Program: &runtime.Program{
			Engine:    engine.JavaScript.Digest,
			Component: func(context.Context) ([]byte, error) { return engine.JavaScript.Component() },
			Files:     engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), nil),
		},
	}
}

// loadRoutes loads a program that defines an object named routes. A request for /NAME returns the result of routes.NAME(),
// or the exception that it throws.
func loadRoutes(t testing.TB, r *runtime.Runtime, id perigee.RevisionID, script string, limits perigee.Limits) {
	t.Helper()
	loadJavaScript(t, r, id, script+`
		export default {
			async fetch(request) {
				try {
					return new Response(String(await routes[request.url.split('/').pop()]()));
				} catch (e) {
					return new Response('caught ' + e);
				}
			},
		};`, limits)
}

// TestPatchedJavaScriptEngineHandlesLargeHeapsAndDeepRecursion checks the effect of each patch in runtime/lang/engine/patches.go,
// and the allowance for deep calls.
func TestPatchedJavaScriptEngineHandlesLargeHeapsAndDeepRecursion(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadRoutes(t, r, "js", `
		// Arrays of four numbers take 64 bytes each in the object heap, and no other memory.
		const allocate = () => Array(1000).fill(0).map((n) => [n, n, n, n]);
		const garbage = new WeakRef({});
		const routes = {
			garbage: () => garbage.deref() !== undefined,
			keep: () => Array.from({ length: 600 }, allocate).length,
			discard() {
				const recent = []; // Objects must outlive the nursery to reach the heap.
				for (let i = 0; i < 1000; i++) recent[i % 30] = allocate();
				return recent.length;
			},
			recurse: () => ({ get deeper() { return this.deeper } }).deeper,
		};`, perigee.Limits{})
	for _, tt := range []struct {
		name, path, want string
		minMiB, maxMiB   int
	}{
		{"keep caches", "/garbage", "true", 0, 128},
		{"heap limit", "/keep", "600", 44, 128},
		{"collection threshold", "/discard", "30", 0, 80},
		{"recursion limit", "/recurse", "caught InternalError: too much recursion", 0, 128},
	} {
		w, usage, err := invoke(t, r, "js", get(tt.path))
		if mib := usage.MemoryPages / 16; err != nil || w.Body.String() != tt.want || mib < tt.minMiB || mib > tt.maxMiB {
			t.Errorf("%s: got %q with %d MiB, %v; want %q with %d to %d MiB", tt.name, w.Body, mib, err, tt.want, tt.minMiB, tt.maxMiB)
		}
	}
}
