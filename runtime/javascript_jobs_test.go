package runtime_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

// The expected orders are those that Node.js gives for this script.
const ticksScript = `
	const http = require('node:http');
	const { Readable } = require('node:stream');

	function mix(log) {
		Promise.resolve().then(() => {
			log.push('job');
			process.nextTick(() => log.push('tick of job'));
		}).then(() => {}).then(() => log.push('later job'));
		process.nextTick((name) => {
			log.push(name);
			queueMicrotask(() => log.push('job of tick'));
			process.nextTick(() => log.push('tick of tick'));
		}, 'tick');
	}

	const topLevel = [];
	mix(topLevel);
	const routes = {
		top: (log) => log.push(...topLevel),
		request: mix,
		timer: (log) => setTimeout(mix, 0, log),
		job: (log) => Promise.resolve(log).then(mix),
		async stream(log) {
			const stream = new Readable({ read() { this.push(null); } }).on('close', () => log.push('close'));
			await new Promise((resolve) => stream.on('end', resolve).resume());
			log.push('awaited end');
		},
		async body(log, req) {
			await new Promise((resolve) => req.on('close', () => log.push('close')).on('end', resolve).resume());
			log.push('awaited end');
		},
		callback(log) {
			require('node:zlib').gzip('text', () => mix(log));
			queueMicrotask(() => log.push('job of caller'));
		},
		chain(log) {
			const next = (n) => (n < 3000 ? process.nextTick(next, n + 1) : log.push(n));
			queueMicrotask(() => log.push('job'));
			next(0);
		},
	};
	function watchEnd(res) {
		const log = [];
		res.on('finish', () => log.push('finish')).on('close', () => log.push('close')).end();
		process.nextTick(() => log.push('tick'));
		queueMicrotask(() => console.log(log.join(', ')));
	}
	http.createServer((req, res) => {
		const log = [];
		if (req.url === '/end') return watchEnd(res);
		const end = () => setTimeout(() => res.end(log.join(', ')), 5);
		Promise.resolve(routes[req.url.slice(1)](log, req)).then(end);
	}).listen(process.env.PORT);`

func TestTicksRunInTheOrderOfNode(t *testing.T) {
	t.Parallel()
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadJavaScript(t, r, "f", ticksScript, perigee.Limits{})

	const afterTask = "tick, tick of tick, job, job of tick, later job, tick of job"
	for route, want := range map[string]string{
		"top":      afterTask,
		"request":  afterTask,
		"timer":    afterTask,
		"job":      "job, later job, tick, tick of job, tick of tick, job of tick",
		"stream":   "close, awaited end",
		"body":     "close, awaited end",
		"chain":    "3000, job",
		"callback": "job of caller, " + afterTask,
	} {
		w, _, err := invoke(t, r, "f", httptest.NewRequest(http.MethodPost, "/"+route, strings.NewReader("sent")))
		if err != nil || w.Body.String() != want {
			t.Errorf("%s: got %q, %v, want %q", route, w.Body, err, want)
		}
	}
}

// The order decides which title the error page of Next.js has.
func TestTicksOfAWorkerRunInTheOrderOfWorkerd(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	data := map[string]any{"config": map[string]bool{"ticksAreJobs": true}}
	if err := r.Reload(t.Context(), "f", javaScriptSpec(t, ticksScript+"// a Worker", source.Options{Platform: source.Platform{Data: data}})); err != nil {
		t.Fatal(err)
	}

	w, _, err := invoke(t, r, "f", get("/job"))
	if want := "job, tick, tick of job, job of tick, tick of tick, later job"; err != nil || w.Body.String() != want {
		t.Errorf("got %q, %v, want %q", w.Body, err, want)
	}
}

func TestResponseFinishesAndClosesInTicks(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadSpec("a", javaScriptSpec(t, ticksScript, source.Options{}))
	f.expect("a", "", "/end", "")
	f.awaitLine("finish, tick, close")
}

// The property test in package lang runs on V8, whose queue of jobs it can only estimate.
func TestJobsOfAWorkflowKeepTheirFrames(t *testing.T) {
	t.Parallel()
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	spec := javaScriptSpec(t, `
		import { asyncContext } from 'perigee:js/runtime/async-context.ts';
		import { followJobs, startInFrame } from 'perigee:js/workflows/scope.ts';

		let seed = 1;
		const random = (limit) => (seed = (seed * 48271) % 0x7fffffff) % limit;
		class Derived extends Promise {}

		async function branch(own, gates, wrong) {
			const check = (after) => asyncContext.frame !== own && wrong.add(after);
			const actions = {
				async values() { for (let n = random(30); n > 0; n--) check('value', await null); },
				open: () => gates[random(gates.length)].resolve(),
				reject: () => gates[random(gates.length)].reject(),
				gate: () => gates[random(gates.length)].promise,
				then: () => gates[random(gates.length)].promise.finally(() => check('reaction')),
				race: () => Promise.race(gates.map(({ promise }) => promise)),
				thenable: () => ({ then: (resolve, reject) => (check('thenable'), gates[0].promise.then(resolve, reject)) }),
				timer: () => new Promise(setTimeout),
				microtask: () => new Promise(queueMicrotask),
				tick: () => new Promise(process.nextTick),
			};
			for (let i = 0; i < 8; i++) {
				const name = Object.keys(actions)[random(10)];
				try { await actions[name](); } catch {}
				check(name);
			}
		}

		export default async () => {
			followJobs();
			const wrong = new Set();
			for (let round = 0; round < 40; round++) {
				const gates = [Promise, Promise, Derived].map((Class) => Class.withResolvers());
				for (const gate of gates) gate.promise.catch(() => {});
				const timer = setTimeout(() => gates.forEach(({ resolve }) => resolve()), 2);
				const start = async (own) => (await null, startInFrame(own, () => branch(own, gates, wrong)));
				await Promise.all(Array.from({ length: 1 + random(4) }, () => start(new Map())));
				clearTimeout(timer);
			}
			return new Response([...wrong].join());
		};`, source.Options{})
	spec.Limits.Fuel = 1e11
	if err := r.Load(t.Context(), "f", spec); err != nil {
		t.Fatal(err)
	}

	w, _, err := invoke(t, r, "f", get("/"))
	if err != nil || w.Code != http.StatusOK || w.Body.Len() > 0 {
		t.Errorf("got %d, %v, and another frame after: %s", w.Code, err, w.Body)
	}
}

func TestPromiseLibraryOfAWorkflowKeepsTheFrames(t *testing.T) {
	t.Parallel()
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	spec := javaScriptProjectSpec(t, "app.js", map[string]string{
		"node_modules/later/index.js": `
			const reactions = [];
			function Later() {}
			Later.prototype.then = function (react) {
				if (reactions.push(react) === 1) setTimeout(() => reactions.splice(0).forEach((each) => each()));
			};
			module.exports = Later;`,
		"node_modules/p-limit/index.js": `
			const jobs = [];
			const enqueue = (fn, resolve) => jobs.push(() => resolve(fn())) === 1 && setTimeout(() => jobs.splice(0).forEach((job) => job()));
			export default (fn) => new Promise((resolve) => enqueue(fn, resolve));`,
		"node_modules/p-queue/index.js": `
			const jobs = [];
			export default class {
				async add(fn, options = {}) {
					return new Promise((resolve) => jobs.push(() => resolve(fn())) === 1 && setTimeout(() => jobs.splice(0).forEach((job) => job())));
				}
			}`,
		"app.js": `
			import { WorkflowEntrypoint } from 'cloudflare:workers';
			import { asyncContext, runInFrame } from 'perigee:js/runtime/async-context.ts';
			import { followJobs } from 'perigee:js/workflows/scope.ts';
			import Later from 'later';
			import limit from 'p-limit';
			import Queue from 'p-queue';

			export class Flow extends WorkflowEntrypoint {}

			const owner = () => asyncContext.frame?.get(Flow) ?? 'run';
			async function branch() {
				const inReaction = await new Promise((resolve) => new Later().then(() => resolve(owner())));
				await new Later();
				return [inReaction, owner(), await limit(owner), await new Queue().add(owner)].join('/');
			}
			export default async () => {
				followJobs();
				const callbacks = ['a', 'b'].map((name) => runInFrame(new Map([[Flow, name]]), branch, undefined, []));
				return new Response((await Promise.all([...callbacks, branch()])).join());
			};`,
	}, source.Options{})
	if err := r.Load(t.Context(), "f", spec); err != nil {
		t.Fatal(err)
	}

	w, _, err := invoke(t, r, "f", get("/"))
	if want := "a/a/a/a,b/b/b/b,run/run/run/run"; err != nil || w.Body.String() != want {
		t.Errorf("got %q, %v, want %q", w.Body, err, want)
	}
}
