package runtime_test

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang"
)

func TestStreamShortcutsAreWrittenForTheEmbeddedPolyfill(t *testing.T) {
	const reviewed = "web-streams-polyfill 4.5.1"
	if !strings.Contains(source.Notices(), "\n"+reviewed+"\n") {
		t.Errorf("runtime/lang/js/web/stream-shortcuts.ts uses private fields of %s: compare them with the new version, and then change this test", reviewed)
	}
}

// comparePipelines responds with the first pipeline that differs, or else with the number of events. The copy of the
// polyfill in the project is another module than the embedded one, so it has no shortcuts.
const comparePipelines = `
	import plain from './polyfill.js';
	import { Pipeline } from './pipelines.ts';
	%s
	export default {
		async fetch(request) {
			const first = Number(request.url.split('/').pop());
			let events = 0;
			for (let seed = first; seed < first + %d; seed++) {
				const [got, want] = [await run(globalThis, seed), await run(plain, seed)];
				if (got.join() !== want.join()) return new Response('seed ' + seed + ':\n' + got + '\nwant:\n' + want, { status: 500 });
				events += got.length;
			}
			return new Response(String(events));
		},
	};`

func TestRandomPipelinesBehaveAsWithoutStreamShortcuts(t *testing.T) {
	const batch = 10 // pipelines in one request

	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t), Logger: slog.New(slog.DiscardHandler)}) // some pipelines leave rejections
	polyfill, err := lang.JavaScript.ReadFile("modules/npm/webstreams.js")
	if err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		id           perigee.RevisionID
		first, seeds int
		run          string
	}{
		// In pipeline 1773, a pipe writes to a stage that has just been canceled.
		{"plain", 1700, 120, `const run = (streams, seed) => new Pipeline(streams, seed, () => '').run();`},
		{"context", 0, 20, `
			import { AsyncLocalStorage } from 'node:async_hooks';
			const storage = new AsyncLocalStorage();
			const run = (streams, seed) => storage.run(seed, () => new Pipeline(streams, seed, () => storage.getStore()).run());`},
	} {
		spec := javaScriptProjectSpec(t, "app.js", map[string]string{
			"app.js":       fmt.Sprintf(comparePipelines, tt.run, batch),
			"polyfill.js":  string(polyfill),
			"pipelines.ts": readJavaScriptFixture(t, "pipelines.ts"),
		}, source.Options{})
		if err := r.Load(t.Context(), tt.id, spec); err != nil {
			t.Fatal(err)
		}

		for seed := tt.first; seed < tt.first+tt.seeds; seed += batch {
			w, _, err := invoke(t, r, tt.id, get(fmt.Sprint("/", seed)))
			var events int
			if _, errScan := fmt.Sscan(w.Body.String(), &events); err != nil || errScan != nil || events < 5*batch {
				t.Fatalf("%s, from seed %d: %v: %s", tt.id, seed, err, w.Body)
			}
		}
	}
}

// A shortcut whose conditions never hold changes no result, so only the fuel shows that it is taken.
func TestChunkPassesThroughStageWithLittleFuel(t *testing.T) {
	const chunks, limit = 200, 420_000
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	production := source.Options{Platform: source.Platform{Data: map[string]any{"config": map[string]bool{"shortStacks": true}}}}
	spec := javaScriptSpec(t, `
		export default async (request) => {
			let left = Number(request.url.split('/').pop()), count = 0;
			const source = new ReadableStream({ pull: (out) => (left-- ? out.enqueue('word') : out.close()) });
			const reader = source.pipeThrough(new TransformStream({ transform: (chunk, out) => out.enqueue(chunk) })).getReader();
			while (!(await reader.read()).done) count++;
			return new Response(String(count));
		};`, production)
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}

	fuel := func(count int) uint64 {
		w, usage, err := invoke(t, r, "js", get(fmt.Sprint("/", count)))
		if err != nil || w.Body.String() != fmt.Sprint(count) {
			t.Fatalf("got %q of %d chunks, %v", w.Body, count, err)
		}
		return usage.Fuel
	}
	if each := (fuel(2*chunks) - fuel(chunks)) / chunks; each > limit {
		t.Errorf("a chunk costs %d fuel, want at most %d", each, limit)
	}
}

func TestContextSurvivesInProgramThatLoadsAsyncLocalStorageAtRunTime(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadRoutes(t, r, "js", `
		const storage = new (process.getBuiltinModule('node:async_hooks').AsyncLocalStorage)();
		const routes = {
			context: () => storage.run('kept', async () => {
				await new Promise((resolve) => setTimeout(resolve, 1));
				let left = 3, text = '';
				const source = new ReadableStream({ async pull(out) { await 0; left-- ? out.enqueue(storage.getStore()) : out.close(); } });
				const stage = new TransformStream({ transform: (chunk, out) => out.enqueue(chunk + '/' + storage.getStore() + ' ') });
				for await (const chunk of source.pipeThrough(stage)) text += chunk;
				return text + storage.getStore();
			}),
		};`, perigee.Limits{})

	const want = "kept/kept kept/kept kept/kept kept"
	if w, _, err := invoke(t, r, "js", get("/context")); err != nil || w.Body.String() != want {
		t.Errorf("got %q, %v; want %q", w.Body, err, want)
	}
}

func readJavaScriptFixture(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("testdata/javascript/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
