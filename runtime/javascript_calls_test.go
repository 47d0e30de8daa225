package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

const calleeScript = `import { RpcTarget, WorkerEntrypoint } from 'cloudflare:workers';
	class Counter extends RpcTarget {
		#count = 0;
		add(n) { return (this.#count += n) }
	}
	const later = () => new Promise((resolve) => setTimeout(resolve, 5));
	export default class extends WorkerEntrypoint {
		echo(value) { return value }
		async slowEcho(value) { await later(); return value }
		repeat(text, count) { return text.repeat(count) }
		get props() { return this.ctx.props }
		fail() { throw Object.assign(new RangeError('too far'), { limit: 3 }) }
		order() {
			const order = [];
			process.nextTick(() => order.push('tick'));
			queueMicrotask(() => order.push('promise'));
			return later().then(() => order);
		}
		counter() { return new Counter() }
		async slowCounter() { await later(); return new Counter() }
		async callBack(callback) { return await callback(20) + 1 }
		stream() { return new Response('streamed').body }
		async fetch(request) {
			const { pathname } = new URL(request.url);
			if (pathname === '/hello') return new Response('hello');
			if (pathname === '/throw') throw new SyntaxError('refused');
			if (pathname === '/moved') return new Response(null, { status: 307, headers: { location: '/there' } });
			if (pathname === '/body') return new Response(await request.arrayBuffer());
			const headers = [...request.headers].filter(([name]) => name !== 'content-length');
			return Response.json([request.method, request.url, headers, request.cf.mark, await request.text()]);
		}
	}`

// serviceCalls has expressions that use the binding S, and their results as JSON.
var serviceCalls = []struct{ name, call, want string }{
	{"data", `S.echo({ a: ['é', 1] })`, `{"a":["é",1]}`},
	{"typed", `(await S.slowEcho(new Map([[1, 2n]]))).get(1) === 2n`, `true`},
	{"property", `S.props`, `{"role":"é"}`},
	{"order", `S.order()`, `["promise","tick"]`},
	{"exception", `S.fail().catch((e) => [e instanceof RangeError, e.message, e.limit, e.remote, e.stack.includes('fail')])`, `[true,"too far",3,true,true]`},
	{"stub", `S.counter().then(async (c) => [await c.add(2), await c.add(3)])`, `[2,5]`},
	{"pipelined", `Promise.all([S.counter().add(4), S.slowCounter().add(5)])`, `[4,5]`},
	{"pipelined on data", `S.slowEcho({}).add(1).catch((e) => e.name)`, `"TypeError"`},
	{"queued", `(await Promise.all(Array.from({ length: 24 }, (_, i) => i % 2 ? S.slowEcho(i) : S.slowCounter().add(i)))).reduce((a, b) => a + b)`, `276`},
	{"function", `S.callBack((n) => 2 * n)`, `41`},
	{"stream", `new Response(await S.stream()).text()`, `"streamed"`},
	{"sizes", `every([4070, 4090, 10230, 10240, 21840, 32760, 70000], async (n) => await S.echo('€'.repeat(n)) === await S.repeat('€', n) && (await S.echo('a'.repeat(n))).length === n)`, `true`},

	{"fetch", `(await S.fetch('https://a.example:8/p q?x=1#part', { method: 'PUT', body: 'é', cf: { mark: 7 }, headers: { 'x-real-ip': '192.0.2.1', b: 'c' } })).json()`,
		`["PUT","https://a.example:8/p%20q?x=1",[["b","c"],["content-type","text/plain;charset=UTF-8"],["host","a.example:8"],["x-real-ip","192.0.2.1"]],7,"é"]`},
	{"redirect", `S.fetch('http://a/moved', { method: 'POST', body: 'again' }).then(async (r) => [r.url, r.redirected, (await r.json())[4]])`, `["http://a/there",true,"again"]`},
	{"manual redirect", `(await S.fetch('http://a/moved', { redirect: 'manual' })).status`, `307`},
	{"refused redirect", `S.fetch('http://a/moved', { redirect: 'error' }).catch((e) => e.name)`, `"TypeError"`},
	{"thrown", `(async function appCode() { await 0; await S.fetch('http://a/throw') })().catch((e) => [e.name, e.message, e.stack.includes('appCode')])`, `["SyntaxError","refused",true]`},
	{"invalid URL", `S.fetch('http://').catch((e) => e.name)`, `"TypeError"`},
	{"text", `(await S.fetch('http://a/body', { method: 'POST', body: Uint8Array.of(0xef, 0xbb, 0xbf, 97, 0xff) })).text()`, "\"a\ufffd\""},
	{"texts", `every([1, 64512, 64513, 70000], async (n) => (await (await S.fetch('http://a/body', { method: 'POST', body: 'a'.repeat(n) })).text()).length === n)`, `true`},
	{"aborted", `(async (c) => { const r = await S.fetch('http://a/hello', { signal: c.signal }); c.abort('stop'); return r.text().catch(String) })(new AbortController())`, `"stop"`},
	{"aborted while reading", `(async (c) => {
		const r = await S.fetch('http://a/hello', { signal: c.signal });
		await S.slowEcho(); // lets the body arrive
		const text = r.text();
		c.abort('stop');
		return text.catch(String);
	})(new AbortController())`, `"stop"`},
	{"not aborted", `(await S.fetch('http://a/hello', { signal: new AbortController().signal })).text()`, `"hello"`},
	{"places", `every(Array(40).fill(), async () => await (await S.fetch('http://a/hello')).text() === 'hello' && await S.echo(true))`, `true`},

	{"cheap RPC", `S.echo(1)`, `1`},
	{"cheap fetch", `(await S.fetch('http://a/hello')).text()`, `"hello"`},
}

// callPair is a caller and its callee in one runtime.
type callPair struct {
	t          *testing.T
	runtime    *runtime.Runtime
	calleeFuel chan uint64
}

// newCallPair loads the programs. With the suffix "-general", one behaves as on a node of 0.10, which frames no messages.
func newCallPair(t *testing.T) *callPair {
	p := &callPair{t: t, runtime: open(t, runtime.Config{Dir: enginetest.CodeDir(t), Lines: func(runtime.Line) {}, DisableLimit: true}), calleeFuel: make(chan uint64, 1)}
	callerScript := `const calls = {};
		async function every(list, test) { for (const item of list) if (!await test(item)) return item; return true }
		export default { fetch: async (request, { S }) => Response.json(await calls[request.url](S)) };`
	for i, c := range serviceCalls {
		callerScript += fmt.Sprintf("\ncalls['http://caller/%d'] = async (S) => %s;", i, c.call)
	}

	binding := map[string]any{"name": "S", "type": "service", "resource": "callee", "props": map[string]string{"role": "é"}}
	config := map[string]any{"shortStacks": true, "bindings": []any{binding}}
	options := source.Options{Platform: source.Platform{Modules: []string{"service", "callee"}, Data: map[string]any{"config": config}}}
	for suffix, prelude := range map[string]string{"": "", "-general": "import { nodeSettings } from 'perigee:js/runtime/engine.ts'; nodeSettings.call = false;"} {
		caller, callee := javaScriptSpec(t, prelude+callerScript, options), javaScriptSpec(t, prelude+calleeScript, options)
		caller.Outbound = roundTripperFunc(p.forward)
		err := errors.Join(
			p.runtime.Load(t.Context(), perigee.RevisionID("caller"+suffix), caller),
			p.runtime.Load(t.Context(), perigee.RevisionID("callee"+suffix), callee),
		)
		if err != nil {
			t.Fatal(err)
		}
	}

	shared := javaScriptSpec(t, calleeScript, options)
	shared.Isolation = "shared"
	if err := p.runtime.Load(t.Context(), "callee-shared", shared); err != nil {
		t.Fatal(err)
	}
	return p
}

type calleeKey struct{}

func (p *callPair) forward(r *http.Request) (*http.Response, error) {
	r.Host = r.URL.Host
	return egress.CallHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		usage, err := p.runtime.Invoke(r.Context(), r.Context().Value(calleeKey{}).(perigee.RevisionID), w, r, nil) // the caller sees a failure
		if errors.Is(err, runtime.ErrOverloaded) {
			p.t.Errorf("the callee was refused: %v", err)
		}
		select {
		case p.calleeFuel <- usage.Fuel:
		default:
		}
	}), r)
}

// call runs one of serviceCalls, and returns the caller's fuel.
func (p *callPair) call(caller, callee perigee.RevisionID, index int) uint64 {
	p.t.Helper()
	r := get(fmt.Sprint("http://caller/", index))
	w, usage, err := invoke(p.t, p.runtime, caller, r.WithContext(context.WithValue(r.Context(), calleeKey{}, callee)))
	if c := serviceCalls[index]; err != nil || w.Body.String() != c.want {
		p.t.Errorf("%s, from %s to %s: got %d %s, %v; want %s", c.name, caller, callee, w.Code, w.Body, err, c.want)
	}
	return usage.Fuel
}

func TestCallsBetweenFunctions(t *testing.T) {
	t.Parallel()
	p := newCallPair(t)

	// Each limit is about a tenth above the cost of the two whole requests, in thousands.
	limits := map[string]uint64{"cheap RPC": 1050, "cheap fetch": 1420}
	for i, c := range serviceCalls {
		limit, ok := limits[c.name]
		if !ok {
			continue
		}
		fuel := limit + 1
		for attempt := 0; attempt < 100 && fuel > limit; attempt++ { // A body that is a millisecond late takes a slower path.
			fuel = (p.call("caller", "callee", i) + <-p.calleeFuel) / 1000
		}
		if fuel > limit {
			t.Errorf("%s takes %d thousand units of fuel, want at most %d", c.name, fuel, limit)
		}
	}

	for _, caller := range []perigee.RevisionID{"caller", "caller-general"} {
		for _, callee := range []perigee.RevisionID{"callee", "callee-general", "callee-shared"} {
			for i := range serviceCalls {
				p.call(caller, callee, i)
			}
		}
	}
}

func TestLateEndOfAShortTextHoldsNoOtherCallUp(t *testing.T) {
	t.Parallel()
	spec := productionSpec(t, `export default async () => {
		const slow = (await fetch('http://origin/slow')).text();
		await fetch('http://origin/release');
		return new Response(await slow);
	}`)
	body, rest := io.Pipe()
	defer rest.Close()
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		if r.URL.Path == "/slow" {
			whole := io.NopCloser(io.MultiReader(strings.NewReader("too "), body))
			return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, ContentLength: 8, Body: whole}, nil
		}
		_, _ = io.WriteString(rest, "late")
		rest.Close()
		return serveFakeStores(r)
	})
	if got := respondOnce(t, spec); got != "too late" {
		t.Errorf("got %q", got)
	}
}

func TestShortResponseIsCompleteOnlyAtTheEndOfItsBody(t *testing.T) {
	t.Parallel()
	binding := map[string]string{"name": "S", "type": "service", "resource": "callee"}
	platform := source.Platform{Modules: []string{"service"}, Data: map[string]any{"config": map[string]any{"bindings": []any{binding}}}}
	spec := javaScriptSpec(t, `export default async (request, { S }) => new Response([
		await S.fetch('http://a/').then((response) => response.text()).catch((error) => error.message),
		await S.echo(1).catch((error) => error.message),
	].join('\n'))`, source.Options{Platform: platform})
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		const answer = "\x03\x03\x00\x00\x00=11"
		header := http.Header{"Content-Type": {"application/vnd.perigee.rpc"}, "X-Perigee-Service": {"session"}}
		body := io.MultiReader(strings.NewReader(answer), iotest.ErrReader(errors.New("cut off")))
		return &http.Response{StatusCode: http.StatusOK, Header: header, ContentLength: int64(len(answer)), Body: io.NopCloser(body)}, nil
	})

	const want = "fetch failed: EIO: cut off\nRPC call to S failed: fetch failed: EIO: cut off"
	if got := respondOnce(t, spec); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
