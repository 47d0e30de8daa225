package runtime_test

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/lang/engine/enginetest"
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
			afterFailure() {
				try {
					churn(200, 0);
				} catch {
					return churn(40, 100, () => buffer());
				}
			},
		};`, perigee.Limits{})
	for _, name := range []string{"buffers", "nearlyFull", "largeBuffers", "strings", "keys", "objects", "arrays", "blobs", "afterFailure"} {
		w, _, err := invoke(t, r, "js", get("/"+name))
		if err != nil || w.Body.String() != "true" {
			t.Errorf("%s: got %q, %v", name, w.Body, err)
		}
	}
}
