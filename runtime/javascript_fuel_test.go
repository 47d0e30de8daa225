package runtime_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// browserHeaders are those of a signed-in user's navigation, with the ones that the gateway adds.
const browserHeaders = `Accept: text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8
Accept-Encoding: gzip, deflate, br, zstd
Accept-Language: en-GB
Cf-Connecting-Ip: 192.0.2.1
Cookie: theme=dark; session=c0ffee42c0ffee42c0ffee42c0ffee42c0ffee42c0ffee42c0ffee42c0ffee42
Perigee-Client-Country: DE
Perigee-Client-Region: fra
Perigee-Entry-Region: fra
Perigee-Region: fra
Perigee-Request-Id: 0123456789abcdef
Priority: u=0, i
Referer: https://shop.example/items?page=2
Sec-Ch-Ua: "Chromium";v="150", "Not_A Brand";v="24"
Sec-Ch-Ua-Mobile: ?0
Sec-Ch-Ua-Platform: "Linux"
Sec-Fetch-Dest: document
Sec-Fetch-Mode: navigate
Sec-Fetch-Site: same-origin
Sec-Fetch-User: ?1
Upgrade-Insecure-Requests: 1
User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/150.0.0.0 Safari/537.36
X-Forwarded-For: 192.0.2.1
X-Forwarded-Host: shop.example
X-Forwarded-Proto: https`

func browserRequest(target string) *http.Request {
	r := get(target)
	for line := range strings.SplitSeq(browserHeaders, "\n") {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Set(name, value)
	}
	return r
}

// productionSpec bundles a program as a deploy does. Its bindings and fetch reach serveFakeStores.
func productionSpec(t *testing.T, script string) runtime.Spec {
	config := map[string]any{"shortStacks": true, "bindings": []map[string]string{
		{"name": "DB", "type": "d1", "resource": "main"}, {"name": "KV", "type": "kv", "resource": "main"},
		{"name": "R2", "type": "r2", "resource": "main"}, {"name": "JOBS", "type": "queue", "resource": "refused"},
	}}
	platform := source.Platform{Modules: []string{"d1", "kv", "r2", "producer"}, Data: map[string]any{"config": config}}
	spec := javaScriptSpec(t, script, source.Options{Platform: platform})
	spec.Outbound = roundTripperFunc(serveFakeStores)
	return spec
}

// serveFakeStores chooses its response by a word in the request.
func serveFakeStores(r *http.Request) (*http.Response, error) {
	text, status, body := r.URL.String(), http.StatusOK, `{"results": [{"rows": [{"name": "Ann"}]}]}`
	if r.Body != nil {
		sent, _ := io.ReadAll(r.Body)
		text += string(sent)
	}
	switch {
	case strings.Contains(text, "unreachable"):
		return nil, errors.New("no service")
	case strings.Contains(text, "refused"):
		status, body = http.StatusBadRequest, `{"results": [], "error": {"message": "refused", "statement": 0}}`
	case strings.Contains(text, "missing"):
		status = http.StatusNotFound
	case strings.Contains(text, "empty"):
		body = ""
	case strings.Contains(text, "marked"):
		body = "\ufeffa"
	case strings.Contains(text, "large"):
		body = strings.Repeat("é", 50_000)
	}
	header := http.Header{}
	if r.URL.Host == "main.blob.internal" {
		header.Set("Perigee-Blob", `{"key":"a"}`)
	}
	return &http.Response{StatusCode: status, Header: header, ContentLength: int64(len(body)), Body: io.NopCloser(strings.NewReader(body))}, nil
}

// Each limit is about a tenth above the cost of the whole request, in thousands. Fuel does not depend on the machine.
func TestCommonAPIsStayWithinTheirFuel(t *testing.T) {
	t.Parallel()
	cases := []struct {
		name, handler, want string
		limit               uint64
	}{
		{"hello", `() => new Response('hello')`, "hello", 145},
		{"shared", `() => new Response('hello')`, "hello", 245},
		{"await", `async () => new Response(await (async () => await 'hello')())`, "hello", 215},
		{"header", `(r) => new Response(r.headers.get('Accept-Language'))`, "en-GB", 270},
		{"headers", `({ headers: h }) => new Response(h.get('cf-connecting-ip') + h.get('origin') + h.has('cookie'))`, "192.0.2.1nulltrue", 330},
		{"entries", `(r) => new Response(Object.fromEntries(r.headers)['cf-ipcountry'])`, "DE", 1330},
		{"respond", `() => new Response('a', { headers: { 'Cache-Control': 'no-store', Vary: 'Origin', ETag: '"1"' } })`, "a", 305},
		{"request", `(r) => new Response(new Request(r).method)`, "GET", 345},
		{"cf", `(r) => new Response(r.cf.country)`, "DE", 345},
		{"log", `(r) => (console.log('served', r.method, 200), new Response('a'))`, "a", 170},
		{"json", `() => Response.json({ a: 1 })`, `{"a":1}`, 160},
		{"parse", `async (r) => Response.json(await r.json())`, `{"a":1}`, 320},
		{"encode", `() => Response.json(new TextEncoder().encode('a'.repeat(1e5)).length)`, "100000", 2600},
		{"d1", `async (_, { DB }) => Response.json(await DB.prepare('SELECT * FROM users WHERE id = ?').bind(1).first())`, `{"name":"Ann"}`, 580},
		{"kv", `async (_, { KV }) => Response.json((await KV.get('a', 'json')).results.length)`, "1", 505},
		{"put", `async (_, { KV }) => Response.json(await KV.put('a', 'b') ?? 1)`, "1", 505},
		{"metadata", `async (_, { KV }) => Response.json((await KV.getWithMetadata('a', 'json')).metadata)`, "null", 600},
		{"bulk", `async (_, { KV }) => Response.json((await KV.get([...'abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWX'])).size)`, "50", 15300},
		{"download", `async (_, { R2 }) => Response.json((await (await R2.get('a')).json()).results.length)`, "1", 710},
		{"upload", `async (_, { R2 }) => Response.json((await R2.put('a', 'b')).storageClass)`, `"Standard"`, 620},
		{"fetch", `async () => Response.json((await (await fetch('http://origin/')).json()).results.length)`, "1", 770},
	}
	script := "const routes = {};\nexport default (request, env) => routes[request.url](request, env);\n"
	for _, c := range cases {
		script += fmt.Sprintf("routes['https://shop.example/%s'] = %s;\n", c.name, c.handler)
	}
	r, spec := open(t, runtime.Config{Dir: enginetest.CodeDir(t), Lines: func(runtime.Line) {}}), productionSpec(t, script)
	shared := spec
	shared.Isolation = "shared"
	if err := errors.Join(r.Load(t.Context(), "isolated", spec), r.Load(t.Context(), "shared", shared)); err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		fuel := c.limit + 1
		for attempt := 0; attempt < 100 && fuel > c.limit; attempt++ { // A body that is a millisecond late takes a slower path.
			id, req := perigee.RevisionID("isolated"), browserRequest("https://shop.example/"+c.name)
			switch c.name {
			case "shared":
				id = "shared"
			case "parse":
				req.Method, req.Body, req.ContentLength = http.MethodPost, io.NopCloser(strings.NewReader(c.want)), int64(len(c.want))
			}
			w, usage, err := invoke(t, r, id, req)
			if err != nil || w.Body.String() != c.want {
				t.Fatalf("%s: got %q, %v; want %q", c.name, w.Body, err, c.want)
			}
			fuel = usage.Fuel / 1000
		}
		if fuel > c.limit {
			t.Errorf("%s takes %d thousand units of fuel, want at most %d", c.name, fuel, c.limit)
		}
	}
}

func TestErrorsOfBindingsNameTheirCallerWithShortStacks(t *testing.T) {
	t.Parallel()
	calls := []string{
		`fetch('http://unreachable/')`, `fetch('ftp://a/')`, `(await fetch('http://empty/')).json()`,
		`DB.prepare('refused').all()`, `DB.prepare('unreachable').raw()`, `DB.prepare('a').first('b')`, `DB.batch([DB.prepare('refused')])`, `DB.exec('refused')`,
		`KV.get('refused')`, `KV.get('empty', 'json')`, `KV.get(['unreachable'])`, `KV.put('refused', new Blob([]).stream())`, `KV.atomic().delete('refused').commit()`,
		`KV.put('unreachable', 'a')`, `KV.put('refused', 'a'.repeat(1e5))`, `KV.getWithMetadata('large', 'json')`, `KV.delete('refused')`,
		`R2.get('refused')`, `R2.put('unreachable', 'a')`, `R2.delete('refused')`, `(await R2.get('empty')).json()`, `JOBS.send(1)`,
	}
	script := `const calls = [];
		async function outer(call, env) { await call(env) }
		export default async (request, env) => new Response(await outer(calls[request.url.split('/').pop()], env).catch((e) => e.stack));`
	for _, call := range calls {
		script += "calls.push(async function appCode({ DB, KV, R2, JOBS }) { await 0; await " + call + " });\n"
	}
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "f", productionSpec(t, script)); err != nil {
		t.Fatal(err)
	}
	for i, call := range calls {
		w, _, err := invoke(t, r, "f", get(fmt.Sprint("/", i)))
		if stack := w.Body.String(); err != nil || !strings.Contains(stack, "at appCode") || strings.Contains(stack, "at outer") {
			t.Errorf("%s: got %v and the stack %s", call, err, stack)
		}
	}
}

func TestRejectionNamesEachLoweredAwait(t *testing.T) {
	t.Parallel()
	const script = `import { AsyncLocalStorage } from 'node:async_hooks';
		const session = new AsyncLocalStorage();
		function* numbers(c) { const o = { yield: 1 }; yield o.yield + 1; yield c ? yield : 'yield x'; }
		async function load(query) {
			await 0;
			await { then: (resolve, reject) => query().then(resolve, reject) }; // as in a query builder
		}
		async function page() {
			try { await load(() => fetch('http://unreachable/')) } catch (error) { return [...numbers()] + error.stack }
		}
		export default async () => new Response(await session.run(1, page));`
	spec := javaScriptSpec(t, script, source.Options{AsyncStacks: true})
	spec.Outbound = roundTripperFunc(serveFakeStores)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "f", spec); err != nil {
		t.Fatal(err)
	}

	w, _, err := invoke(t, r, "f", get("/"))
	stack := engine.SourceMapper(spec.Program.Files)(w.Body.String())
	want := regexp.MustCompile(`(?s)^2,yield x.*at async load\d* \([\w.]+:6:\d+\)\s+at async page \([\w.]+:9:\d+\)$`)
	if err != nil || !want.MatchString(stack) {
		t.Errorf("got %v and the stack %s", err, stack)
	}
}

func TestLoweredAwaitOnlyAddsFramesToErrors(t *testing.T) {
	t.Parallel()
	const script = `import { AsyncLocalStorage } from 'node:async_hooks';
		async function pass(error) { await Promise.reject(error) }
		const caught = (error) => pass(error).catch((e) => e);
		async function check() {
			const wrong = [], captured = new Error(), read = new Error();
			Error.captureStackTrace(captured);
			globalThis.earlier = read.stack;
			for (const error of [Object.freeze(new Error('frozen')), new DOMException('no'), captured, read]) {
				if ((await caught(error)) !== error || error.stack.split('at async pass').length !== 2) wrong.push(error.stack);
			}

			const changed = await caught(new Error('before'));
			changed.message = 'after';
			if (!changed.stack.startsWith('Error: after')) wrong.push(changed.stack);

			const own = await caught(Object.assign(new Error(), { stack: 'hidden' }));
			if (own.stack !== 'hidden') wrong.push(own.stack);
			return JSON.stringify(wrong);
		}
		export default async () => new Response(await new AsyncLocalStorage().run(1, check));`
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "f", javaScriptSpec(t, script, source.Options{AsyncStacks: true})); err != nil {
		t.Fatal(err)
	}

	if w, _, err := invoke(t, r, "f", get("/")); err != nil || w.Body.String() != "[]" {
		t.Errorf("got %v and the wrong stacks %s", err, w.Body)
	}
}

func TestShortcutsAgreeWithTheGeneralPaths(t *testing.T) {
	t.Parallel()
	spec := productionSpec(t, `export default async (request, { KV }) => {
		const wrong = [];
		const all = new Map(new Headers(request.headers));
		for (const name of [...all.keys(), 'accep', 'x-forged', 'x-vercel-ip-city', '__proto__']) {
			if (new Headers(request.headers).get(name) !== (all.get(name) ?? null)) wrong.push(name);
		}
		if (Response.json(1).clone().headers.get('content-type') !== 'application/json') wrong.push('json');
		const copy = new Request(request);
		copy.headers.set('cf-connecting-ip', 'changed');
		if (copy.headers.get('cf-connecting-ip') !== 'changed' || request.headers.get('cf-connecting-ip') !== '192.0.2.1') wrong.push('copy');
		if (new Request(request, { cf: 1 }).cf !== 1 || new Request('http://a/', copy).clone().cf !== request.cf || copy.cf.colo !== 'FRA') wrong.push('cf');
		for (const piece of ['a', 'é', 'aaaaaaa李', '😀', 'a😀', '\ud800', '\udc00a\0']) {
			for (let count = 600; count < 604; count++) {
				const bytes = new TextEncoder().encode(piece.repeat(count));
				if (new TextDecoder().decode(bytes.buffer) !== piece.repeat(count).toWellFormed()) wrong.push(escape(piece));
			}
		}
		for (const key of ['short', 'missing', 'empty', 'marked', 'large', 'refused', 'unreachable']) {
			const want = await KV.getWithMetadata(key).then((entry) => entry.value, String);
			// This is more than the limit of open requests.
			const values = await Promise.all(Array.from({ length: 20 }, () => KV.get(key).catch(String)));
			if (values.some((value) => value !== want)) wrong.push(key);
		}
		return new Response([all.get('z&'), all.get('x-real-ip'), all.has('x-vercel-ip-city'), ...wrong].join('|'));
	}`)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "f", spec); err != nil {
		t.Fatal(err)
	}
	const tricky = "\\\"],\t[\"x-forged\",\"a\"]"
	req := browserRequest("/")
	for name, value := range map[string]string{"Z&": tricky, "X-Empty": "", "X-Real-Ip": "forged", "X-Vercel-Ip-City": "forged"} {
		req.Header.Set(name, value)
	}
	if w, _, err := invoke(t, r, "f", req); err != nil || w.Body.String() != tricky+"|192.0.2.1|false" {
		t.Errorf("got %q, %v", w.Body, err)
	}
}

// Each program fills the tables a little more than the last, by no more than a request adds, until all have had to grow.
func TestJavaScriptRequestsDoNotGrowTheEnginesTables(t *testing.T) {
	t.Parallel()
	const script = `
		const add = {
			names: (prefix) => Array.from({ length: 450 }, (_, i) => Symbol(prefix + i)),
			shapes: () => Array.from({ length: 110 }, () => ({ [Symbol()]: 0 })),
		};
		globalThis.kept = Array.from({ length: %d }, (_, i) => [add.names('startup' + i + '-'), add.shapes()]);
		export default (request) => (add[request.url.split('/').pop()]('request'), new Response('a'))`
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	runs := map[string][]uint64{}
	for steps := 1; steps <= 8; steps++ {
		spec := javaScriptSpec(t, fmt.Sprintf(script, steps), source.Options{})
		for path, fuel := range fuelByPath(t, r, spec, "/names", "/shapes") {
			runs[path] = append(runs[path], fuel)
		}
	}

	for path, fuel := range runs {
		if slices.Max(fuel) > slices.Min(fuel)*11/10 {
			t.Errorf("the fuel of %s depends on the startup: %d", path, fuel)
		}
	}
}

// Each program keeps enough symbols to take most of the room that the last one had, until the heap gets another chunk.
func TestJavaScriptSnapshotLeavesRoomInTheHeap(t *testing.T) {
	t.Parallel()
	const script = `import { memory } from 'perigee:js/host.ts';
		const view = new DataView(memory), load = (at) => view.getUint32(at, true), chunkBytes = 252 * 4096;
		globalThis.kept = Array.from({ length: %d }, () => Symbol());
		export default () => Response.json(chunkBytes - load(load(load(PERIGEE_ENGINE_CONTEXT) + 108) + 3252) %% chunkBytes)`
	const symbolBytes, minRoom = 16, 24 << 10
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})

	var rooms []int
	for symbols := 0; len(rooms) < 2 || rooms[len(rooms)-1] <= rooms[len(rooms)-2]; {
		if err := r.Reload(t.Context(), "f", javaScriptSpec(t, fmt.Sprintf(script, symbols), source.Options{})); err != nil {
			t.Fatal(err)
		}
		w, _, err := invoke(t, r, "f", get("/"))
		room, _ := strconv.Atoi(w.Body.String())
		rooms = append(rooms, room)
		if err != nil || room < minRoom || len(rooms) > 20 {
			t.Fatalf("the heaps have room for %d bytes, %v; want at least %d, and a new chunk in the end", rooms, err, minRoom)
		}
		symbols += (room - minRoom/2) / symbolBytes
	}
	t.Logf("the heaps have room for %d bytes", rooms)
}
