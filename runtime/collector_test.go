package runtime_test

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

func TestJavaScriptGarbageDoesNotExhaustMemory(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadRoutes(t, r, "js", `
		const buffer = (mib = 1) => new Uint8Array(mib << 20).fill(1);
		const text = (i) => { const s = 'x'.repeat(1 << 20) + i; s.charCodeAt(5); s.indexOf('y'); return s; };
		const objects = () => Array(1000).fill(0).map((n) => [n, n, n, n]);
		const numbers = Array(50_000).fill(0);
		function churn(keptMiB, rounds, make, survivors = 1) {
			const kept = Array.from({ length: keptMiB }, () => buffer()), recent = [];
			for (let i = 0; i < rounds; i++) recent[i % survivors] = make(i);
			return kept.length === keptMiB;
		}
		const routes = {
			buffers: () => churn(40, 300, () => buffer()),
			nearlyFull: () => churn(100, 100, () => buffer()),
			largeBuffers: () => churn(40, 20, () => buffer(20)),
			strings: () => churn(80, 200, text),
			keys: () => churn(80, 100, (i) => ({ [text(i)]: 1 })),
			objects: () => churn(80, 700, objects, 100),
			arrays: () => churn(80, 600, () => numbers.slice()),
			blobs: () => churn(40, 300, () => new Blob([buffer()])),
			unreadBlobs: (part = buffer()) => churn(40, 400, () => new Blob([part])),
			unreadFiles: (part = buffer(8)) => churn(40, 50, () => new File([part], 'a')),
			async forms() {
				const form = new FormData();
				form.append('a', new Blob([buffer()]));
				for (let i = 0; i < 200; i++) new FormData().append('a', new File([form.get('a')], 'a'));
				return new Uint8Array(await form.get('a').arrayBuffer()).at(-1) === 1;
			},
			blobClasses() {
				class Upload extends File {}
				const upload = new Upload(['ab'], 'a'), part = upload.slice(1);
				return upload instanceof Upload && upload instanceof Blob && part.constructor === Blob && Blob.name === 'Blob' && part.size === 1;
			},
			afterFailure() {
				try {
					churn(200, 0);
				} catch {
					return churn(40, 100, () => buffer());
				}
			},
		};`, perigee.Limits{})
	for _, name := range []string{
		"buffers", "nearlyFull", "largeBuffers", "strings", "keys", "objects", "arrays",
		"blobs", "unreadBlobs", "unreadFiles", "forms", "blobClasses", "afterFailure",
	} {
		w, _, err := invoke(t, r, "js", get("/"+name))
		if err != nil || w.Body.String() != "true" {
			t.Errorf("%s: got %q, %v", name, w.Body, err)
		}
	}
}

func TestGoGarbageDoesNotExhaustMemory(t *testing.T) {
	r := open(t, runtime.Config{})
	for _, isolation := range []string{"request", "shared"} {
		env := map[string]string{"KEEP": "70"}
		if err := r.Reload(t.Context(), "f", runtime.Spec{Wasm: testguest(t), Isolation: isolation, Env: env}); err != nil {
			t.Fatal(err)
		}
		for _, mib := range []string{"300", "10", "10", "10", "10", "10", "10", "10", "10"} {
			if _, _, err := invoke(t, r, "f", get("/allocate?discard="+mib)); err != nil {
				t.Fatalf("%s, %s MiB: %v", isolation, mib, err)
			}
		}
	}
}

func TestPythonCyclesDoNotExhaustMemoryOfSingleInstance(t *testing.T) {
	enginetest.Python(t)
	f := newResidentFixture(t, 0)
	spec := programSpec(t, "app.py", `
kept = [bytes(1 << 20) for _ in range(30)]
async def app(scope, receive, send):
    if scope['type'] != 'http':
        return
    cycle = [bytes(5 << 20)]
    cycle.append(cycle)
    await send({'type': 'http.response.start', 'status': 200, 'headers': []})
    await send({'type': 'http.response.body', 'body': b'done'})
`, source.Options{Single: true}, nil)
	spec.Isolation = "single"
	f.loadSpec("f", spec)
	for n := 0; n < 200 && !t.Failed(); n++ {
		f.expect("f", "key", "/", "done")
	}
}
