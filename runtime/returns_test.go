package runtime_test

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// returnCases leave frames that still have scopes. Each is the body of a sloppy async function, and Node.js has the same result.
var returnCases = []struct{ name, body, want string }{
	{"closures", `
		function make(n) { const all = []; for (let i = 0; ; i++) { let twice = i * 2; all.push(() => i + twice++); if (i === n) return all; } }
		return make(2).flatMap((f) => [f(), f()]);`, "0,1,3,4,6,7"},
	{"scopes of parameters", `
		const f = function self(a, get = () => a) { var a = 2; { let b = () => [a, get(), typeof self, b.name]; return b; } };
		function mapped(a) { { let b = () => a + b.length; arguments[0] = 5; return b; } }
		return [f(1)(), mapped(1)()];`, "2,1,function,b,5"},
	{"constructors", `
		function Plain(result) { let self = () => this; this.self = self; { let kept = () => kept; return result; } }
		class Derived extends Plain { #own = () => this; constructor() { const init = () => super(1); { let k = () => k; init(); return; } } is() { return this.#own() === this.self(); } }
		return [new Plain(1) instanceof Plain, new Plain([7]), new Derived().is()];`, "true,7,true"},
	{"generators", `
		const log = [];
		function* inner() { for (let i = 0; ; i++) { const get = () => i; try { yield get; } catch (e) { log.push(e + get()); } finally { log.push('f' + get()); } } }
		function* outer() { let tag = () => tag.name; try { yield* inner(); } finally { yield tag; } }
		const g = outer();
		return [g.next().value(), g.throw('t').value(), g.return(9).value(), g.next().value, log];`, "0,1,tag,9,t0,f0,f1"},
	{"async functions", `
		const log = [];
		async function step(n) { for (let i = 0; i < 2; i++) { const get = () => n + i; await 0; log.push(get()); } { let late = () => late.name; await 0; throw late; } }
		async function* items() { try { for (const x of 'xyz') { const get = () => x; yield await get; } } finally { await 0; log.push('end'); } }
		for (const { reason } of await Promise.allSettled([step('a'), step('b')])) log.push(reason());
		for await (const get of items()) { log.push(get()); if (get() === 'y') break; }
		return log;`, "a0,b0,a1,b1,late,late,x,y,end"},
	{"eval", `
		function direct() { let a = 1; { let b = 2; eval('var c = 3; let d = 4; var get = () => a + b + c + d; { let e = () => e; }'); a = 10; } return [get(), c, typeof d]; }
		function strict() { 'use strict'; const get = eval('var v = 5; { let w = 6; () => v + w }'); return [get(), typeof v]; }
		function failing() { let a = 'kept'; try { eval('let a = "inner"; { let b = () => a; throw b; }'); } catch (get) { return [get(), a]; } }
		return [direct(), strict(), failing(), (0, eval)('{ let g = 8; () => g }')()];`, "19,3,undefined,11,undefined,inner,kept,8"},
	{"with", `
		let x = 'outer';
		const scope = { x: 'object' };
		function leave() { with (scope) { with ({ y: 1 }) { return () => x + y; } } }
		function* pause() { with (scope) { yield x; yield x; } yield x; }
		function fail() { with (scope) { throw () => x; } }
		const get = leave(), g = pause(), log = [get(), x, g.next().value];
		scope.x = 'changed';
		try { fail(); } catch (e) { log.push(e(), x); }
		return [log, get(), ...g];`, "object1,outer,object,changed,outer,changed1,changed,outer"},
	{"exceptions", `
		const log = [];
		function dive(n) { let get = () => n; try { { let inner = () => inner && get(); if (n === 0) throw inner; return dive(n - 1); } } finally { log.push(get()); } }
		function override() { try { let a = () => a; throw a; } catch (e) { let b = () => e; return b; } finally { let c = () => c.name; return c; } }
		function endless() { let get = () => get; return { get deeper() { let k = () => k; return this.deeper; } }.deeper; }
		try { dive(2); } catch (get) { log.push(get()); }
		try { endless(); } catch (e) { log.push(e instanceof Error); }
		return [log, override()()];`, "0,1,2,0,true,c"},
	{"garbage collection", `
		function make(n) { with ({ n }) { let list; for (let i = 0; i < 30; i++) list = [n, list]; { let get = () => list[1][0] + n; return get; } } }
		const kept = [];
		for (let i = 0; i < 10000; i++) kept[i % 1000] = make(i);
		return kept.reduce((sum, get) => sum + get(), 0);`, "18999000"},
}

func TestReturnPatchesOfJavaScriptEngineChangeNoResult(t *testing.T) {
	need.Long(t) // it compiles a second engine
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})

	bodies := []string{"const same = (value) => value; for (let i = 0; i < 50000; i++) same(i);"}
	for _, tt := range returnCases {
		bodies = append(bodies, tt.body)
	}
	list, err := json.Marshal(bodies)
	if err != nil {
		t.Fatal(err)
	}
	// The bundler must not see the code, which it would reject or rewrite.
	script := fmt.Sprintf(`
		const AsyncFunction = (async () => {}).constructor;
		export default async (request) => new Response(String(await new AsyncFunction(%s[request.url.split('/').pop()])()));`, list)

	fuelOfCalls := map[perigee.RevisionID]uint64{}
	for id, e := range map[perigee.RevisionID]*engine.Engine{"patched": engine.JavaScript, "unpatched": engine.PreviousJavaScript} {
		spec := javaScriptSpec(t, script+"// "+string(id), source.Options{})
		spec.Program.Engine = e.Digest
		spec.Program.Component = func(context.Context) ([]byte, error) { return e.Component() }
		if err := r.Load(t.Context(), id, spec); err != nil {
			t.Fatal(err)
		}

		_, usage, err := invoke(t, r, id, get("/0"))
		if err != nil {
			t.Fatal(err)
		}
		fuelOfCalls[id] = usage.Fuel

		for i, tt := range returnCases {
			if w, _, err := invoke(t, r, id, get(fmt.Sprint("/", i+1))); err != nil || w.Body.String() != tt.want {
				t.Errorf("%s, %s: got %q, %v; want %q", tt.name, id, w.Body, err, tt.want)
			}
		}
	}

	if fuelOfCalls["patched"] > fuelOfCalls["unpatched"]*4/5 {
		t.Errorf("the patches save less than a fifth of the fuel of calls: %v", fuelOfCalls)
	}
}
