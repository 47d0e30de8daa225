package runtime_test

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

func TestPlatformAPIsWorkDuringWarmUp(t *testing.T) {
	spec := javaScriptSpec(t, `
		const text = (stream) => new Response(stream).text();
		const steps = {
			async cache(request) {
				await caches.default.put(request, new Response('a', { headers: { 'cache-control': 'max-age=9' } }));
				return await caches.default.match(request) ?? await (await caches.open('b')).delete(request);
			},
			asset: async () => (await fetch('http://files.assets.internal/a.txt')).text(),
			network: () => fetch('http://origin.test/').catch(() => 'refused'),
			blob: () => new Blob(['a']).text(),
			blobBytes: async () => (await new Blob(['a']).arrayBuffer()).byteLength,
			blobStream: () => text(new Blob(['a']).stream()),
			blobBody: () => text(new Blob(['a'])),
			form: async () => (await new Response('a=b', { headers: { 'content-type': 'application/x-www-form-urlencoded' } }).formData()).get('a'),
			gzip: () => text(new Response('a').body.pipeThrough(new CompressionStream('gzip')).pipeThrough(new DecompressionStream('gzip'))),
			digest: async () => (await crypto.subtle.digest('SHA-1', new Uint8Array(1))).byteLength,
			timer: () => new Promise((resolve) => setTimeout(resolve, 2, 'fired')),
			request: (request, ctx) => (ctx.waitUntil(Promise.resolve()), [typeof request.cf, request.signal.aborted]),
		};
		let results;
		export default async (request, env, ctx) => {
			if (!results) {
				results = [];
				for (const step of Object.values(steps)) results.push(await step(request, ctx));
			}
			return new Response(results.join(' '));
		};`, source.Options{Warm: []string{"/"}})
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		if r.URL.Host != "files.assets.internal" {
			t.Errorf("the warm-up has reached %s", r.URL)
		}
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(r.URL.Path))}, nil
	})
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "f", spec); err != nil {
		t.Fatal(err)
	}
	w, _, err := invoke(t, r, "f", get("/"))
	if want := "false /a.txt refused a 1 a a b a 20 fired object,false"; err != nil || w.Body.String() != want {
		t.Errorf("got %q, %v; want %q", w.Body, err, want)
	}
	if got, want := r.StartWarning("f"), "the warm-up request GET / tried to use the network or storage"; !strings.HasPrefix(got, want) {
		t.Errorf("got the warning %q, want %q", got, want)
	}
}

// openNextBuild imitates the statements of an OpenNext build that the bundler looks for. page is the top-level code of
// the only page. A response says where the server and the page were loaded, and shows both origins and both IDs.
func openNextBuild(page string) map[string]string {
	return map[string]string{
		".open-next/worker.js": `import { runWithCloudflareRequestContext } from './cloudflare/init.js';
			import { route } from './middleware/handler.mjs';
			export default async (request, env, ctx) => {
				globalThis.place = new URL(request.url).pathname;
				return runWithCloudflareRequestContext(request, env, ctx, async () => (await import("./server-functions/default/handler.mjs")).handler(route()));
			};`,
		".open-next/cloudflare/init.js": `let initialized = false;
			export function runWithCloudflareRequestContext(request, env, ctx, handler) { init(request, env); globalThis.cf = request.cf; return handler(); }
			function init(request, env) { if (initialized) { return; } initialized = true; populateProcessEnv(new URL(request.url), env); }
			function populateProcessEnv(url, env) { process.env.OPEN_NEXT_ORIGIN = JSON.stringify(url.hostname); }`,
		".open-next/middleware/handler.mjs": `let initialized, cachedOrigins;
			function initializeOnce() { if (initialized) return; cachedOrigins = JSON.parse(process.env.OPEN_NEXT_ORIGIN ?? "{}"); initialized = true; }
			export function route() { initializeOnce(); const requestId = Math.random().toString(36); return [cachedOrigins, requestId]; }`,
		".open-next/server-functions/default/handler.mjs": `let pool;
			const generateUniqueId = () => Math.random(), place = globalThis.place ?? 'startup';
			const load = () => ({ nanoid: (size = 4) => (pool?.length ? pool : pool = size ? crypto.getRandomValues(new Uint32Array(size)) : []).join('-') });
			class Server {
				async prepare() {}
				getAppPathsManifest() { return { '/page': '' }; }
				getPagesManifest() {}
				findPageComponents() { return import('./page.mjs'); }
			}
			var unused,nextServer=new Server();
			globalThis.serverId=generateUniqueId();
			export async function handler([origin, id]) {
				return new Response([place, (await nextServer.findPageComponents()).place, origin, id, load("./dist/compiled/nanoid/index.cjs").nanoid(), globalThis.serverId].join(' '));
			}`,
		".open-next/server-functions/default/page.mjs": page + "\nexport const place = globalThis.place ?? 'startup';",
	}
}

func TestNextJSCodeIsLoadedAtStartupOnlyIfThatIsInvisible(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for _, tt := range []struct {
		page          string
		options       source.Options
		want, warning string
	}{
		{"setTimeout(Object); performance.now()", source.Options{}, "startup startup", ""},
		{"", source.Options{NoStartupHooks: true}, "/real /real", ""},
		{"globalThis.day = new Date()", source.Options{}, "startup /real", "its Next.js page, which is slow, because that uses the time of day"},
		{"globalThis.day = new Date()", source.Options{Warm: []string{"/warm"}}, "startup /warm", ""},
		{"Math.random()", source.Options{Warm: []string{"/warm"}}, "startup /real", "warm is ignored"},
		{"fetch('http://origin.test/').catch(Object)", source.Options{}, "startup /real", "uses the network"},
		{"cf?.country", source.Options{}, "startup /real", "uses the request"},
		{"if (!globalThis.place) throw new Error()", source.Options{}, "startup /real", "uses code that throws"},
	} {
		if err := r.Reload(t.Context(), "f", javaScriptProjectSpec(t, ".open-next/worker.js", openNextBuild(tt.page), tt.options)); err != nil {
			t.Fatalf("%s: %v", tt.page, err)
		}
		if got := r.StartWarning("f"); !strings.Contains(got, tt.warning) || (tt.warning == "" && got != "") {
			t.Errorf("%s: got the warning %q, want %q", tt.page, got, tt.warning)
		}
		seen := map[string]bool{}
		for range 2 {
			request := get("/real")
			request.Host = "shop.test"
			w, _, err := invoke(t, r, "f", request)
			ids, ok := strings.CutPrefix(w.Body.String(), tt.want+" shop.test ")
			if err != nil || !ok {
				t.Errorf("%s: got %q, %v; want %s shop.test", tt.page, w.Body, err, tt.want)
			}
			for id := range strings.FieldsSeq(ids) {
				seen[id] = true
			}
		}
		if len(seen) != 6 {
			t.Errorf("%s: two requests got the IDs %v, want six different ones", tt.page, seen)
		}
	}
}

func TestSvelteKitKeepsItsWarmUpAndItsNoncesDiffer(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	const entry = ".svelte-kit/output/server/index.js"
	err := r.Load(t.Context(), "f", javaScriptProjectSpec(t, entry, map[string]string{entry: `const array = new Uint8Array(16);
		function generate_nonce() { crypto.getRandomValues(array); return btoa(String.fromCharCode(...array)); }
		export default () => new Response(generate_nonce());`}, source.Options{Warm: []string{"/"}}))
	if err != nil || r.StartWarning("f") != "" {
		t.Fatalf("got %v and the warning %q", err, r.StartWarning("f"))
	}
	expectEachFieldVaries(t, r, "f", 1)
}

func TestWarmAdviceMeasuresThePagesThatWereRequested(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for _, tt := range []struct{ paths, want string }{
		{"/cheap /lazy?query", `^$`},
		{"/lazy /always /network /lazy", `^add warm = \["/lazy"\] .*: [\d.]+ times less for GET /lazy, 1.0 times less for GET /always$`},
		{"/network", `^warm cannot speed up GET /network`},
		{"/random", `^warm would be ignored for /random`},
	} {
		spec := javaScriptSpec(t, `const tables = {};
			export default async (request) => {
				const path = new URL(request.url).pathname;
				if (path === '/network') await fetch('http://origin.test/');
				if (path === '/random') Math.random();
				if (path === '/always') delete tables[path];
				if (path !== '/cheap') tables[path] ??= Array.from({ length: 20000 }, String).length;
				return new Response('ok');
			};`, source.Options{})
		sent := 0
		spec.Outbound = roundTripperFunc(func(*http.Request) (*http.Response, error) {
			sent++
			return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
		})
		if err := r.Reload(t.Context(), "f", spec); err != nil {
			t.Fatal(err)
		}
		for path := range strings.FieldsSeq(tt.paths) {
			if _, _, err := invoke(t, r, "f", get(path)); err != nil {
				t.Fatal(err)
			}
		}
		advice, err := r.WarmAdvice(t.Context(), "f", true)
		if err != nil || !regexp.MustCompile(tt.want).MatchString(advice) || sent != strings.Count(tt.paths, "/network") {
			t.Errorf("%s: got %q, %v and %d outbound requests; want a match of %s", tt.paths, advice, err, sent, tt.want)
		}
	}
}

func TestStartupFailureHasACauseAndAPlace(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for _, tt := range []struct{ code, cause, place string }{
		{"\nnew Headers({ 'a b': 1 })", "invalid header name", "at lib.js:2:1"},
		{"Promise.reject(new Error('other'));\nthrow { code: 5 }", "code:5", "at the top-level code of lib.js"},
		{"await new Promise(() => {})", "a top-level await does not finish", "at the top-level code of lib.js"},
		{"await new Promise((resolve) => setTimeout(resolve, 60_000))", "a top-level await does not finish", "at the top-level code of lib.js"},
		{"await 0; throw undefined", "undefined", "at the top-level code of lib.js"},
	} {
		files := map[string]string{"app.js": "import './lib.js'; export default () => new Response();", "lib.js": tt.code}
		spec := javaScriptProjectSpec(t, "app.js", files, source.Options{})
		spec.Program.Places = engine.SourceMapper(spec.Program.Files)
		err := r.Load(t.Context(), "f", spec)
		if err == nil || !strings.Contains(err.Error(), tt.cause) || !strings.Contains(err.Error(), tt.place) {
			t.Errorf("%q: got %v, want an error with %q and %q", tt.code, err, tt.cause, tt.place)
		}
	}
}
