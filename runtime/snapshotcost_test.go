package runtime_test

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

// fuelByPath loads a function and returns the least fuel of a few requests for each path. /echo gets a body of 1 MiB.
func fuelByPath(t testing.TB, r *runtime.Runtime, spec runtime.Spec, paths ...string) map[string]uint64 {
	t.Helper()
	if err := r.Reload(t.Context(), "f", spec); err != nil || r.StartWarning("f") != "" {
		t.Fatalf("got %v and the warning %q", err, r.StartWarning("f"))
	}

	fuel := map[string]uint64{}
	for _, path := range paths {
		var runs []uint64
		for range 3 {
			req := get(path)
			if path == "/echo" {
				req = httptest.NewRequest(http.MethodPost, path, strings.NewReader(strings.Repeat("a", 1<<20)))
			}
			w, usage, err := invoke(t, r, "f", req)
			if err != nil || w.Code != http.StatusOK {
				t.Fatalf("%s: got status %d, %v", path, w.Code, err)
			}
			runs = append(runs, usage.Fuel)
		}
		fuel[path] = slices.Min(runs)
	}
	return fuel
}

const javaScriptShop = `
const item = (id) => ({ id, name: 'lamp <' + id + '>', price: id + 0.5, tags: ['new', 'sale'] });
globalThis.catalog = Array.from({ length: ITEMS }, (_, id) => item(id));
export default async (request) => {
	if (request.url.endsWith('/hello')) return new Response('hello');
	if (request.url.endsWith('/echo')) return new Response(await request.arrayBuffer());
	const prices = {};
	for (let id = 0; id < 20; id++) prices[item(id).name] = id;
	return new Response(Object.entries(prices).map(([name, price]) => '<tr><td>' + name + '<td>' + price).join(''));
}`

const pythonShop = `
def item(id):
    return {'id': id, 'name': f'lamp <{id}>', 'price': id + 0.5, 'tags': ['new', 'sale']}
catalog = [item(id) for id in range(ITEMS)]
def app(environ, start_response):
    start_response('200 OK', [])
    if environ['PATH_INFO'] == '/hello':
        return [b'hello']
    if environ['PATH_INFO'] == '/echo':
        return [environ['wsgi.input'].read()]
    return [''.join('<tr><td>{name}<td>{price}'.format(**item(id)) for id in range(20)).encode()]
`

func goShop(b *testing.B, items string) runtime.Spec {
	return runtime.Spec{Function: "shop", Wasm: build(b, filepath.Join("testdata", "shop")), Env: map[string]string{"CATALOG": items}}
}

// BenchmarkSnapshotHeap reports the largest fuel of a request divided by the smallest, over startup heaps of up to 40 MB.
func BenchmarkSnapshotHeap(b *testing.B) {
	program := func(file, script string) func(*testing.B, string) runtime.Spec {
		return func(b *testing.B, items string) runtime.Spec {
			return programSpec(b, file, strings.Replace(script, "ITEMS", items, 1), source.Options{}, nil)
		}
	}
	for _, language := range []struct {
		name      string
		itemBytes float64 // approximate
		spec      func(b *testing.B, items string) runtime.Spec
	}{
		{"go", 160, goShop},
		{"javascript", 140, program("app.js", javaScriptShop)},
		{"python", 280, program("app.py", pythonShop)},
	} {
		b.Run(language.name, func(b *testing.B) {
			r := open(b, runtime.Config{Dir: enginetest.CodeDir(b)})
			runs := map[string][]uint64{}
			for _, megabytes := range []float64{0, 0.8, 1.6, 2.4, 3, 4, 5.8, 9, 12, 16, 20, 24, 32, 40} {
				spec := language.spec(b, strconv.Itoa(int(megabytes*1e6/language.itemBytes)))
				for path, fuel := range fuelByPath(b, r, spec, "/hello", "/page", "/echo") {
					runs[path[1:]] = append(runs[path[1:]], fuel)
				}
			}

			for _, name := range slices.Sorted(maps.Keys(runs)) {
				b.Log(name, runs[name])
				fmt.Printf("FIGURE %s_%s_fuel_spread %.2f\n", language.name, name, float64(slices.Max(runs[name]))/float64(slices.Min(runs[name])))
			}
		})
	}
}

// BenchmarkSnapshotWarm reports the fuel of a Go request with the key warm, divided by the fuel without it.
func BenchmarkSnapshotWarm(b *testing.B) {
	r, spec := open(b, runtime.Config{Dir: enginetest.CodeDir(b)}), goShop(b, "0")
	paths := []string{"/page", "/json", "/hello"}
	cold := fuelByPath(b, r, spec, paths...)
	spec.Warm = paths
	warm := fuelByPath(b, r, spec, paths...)

	b.Log(cold, warm)
	for _, path := range paths {
		fmt.Printf("FIGURE go_%s_warm_fuel_ratio %.2f\n", path[1:], float64(warm[path])/float64(cold[path]))
	}
}
