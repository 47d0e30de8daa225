package source

import (
	"strings"
	"testing"
)

// Lowering await removes the module comments. The words of embedded modules must still not count as the program's.
func TestUsingAsyncLocalStorageAddsNoUnusedPolyfillsToBundle(t *testing.T) {
	dir := write(t, map[string]string{"app.js": `
		import { AsyncLocalStorage } from 'node:async_hooks';
		export default async () => new Response(await new AsyncLocalStorage().getStore());`})
	p, err := Bundle(dir, "app.js", Options{})
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(p.Files[scriptName]), "perigeeBindThenable(x.value)") {
		t.Error("await was not lowered, or asyncReturn no longer matches esbuild's helper")
	}
	if modules := string(p.Files[sourceMapName]); !strings.Contains(modules, `"app.js"`) || strings.Contains(modules, "js/web/timeout.ts") {
		t.Error("the source map should list app.js, and no optional module")
	}
}

func TestLoweringMovesEachImportOutOfTheWrapper(t *testing.T) {
	script := asyncContextModuleMarker + `import env from "./env.js";
import env2 from "./env.js";
console.log(await env, env2, 'import env3 from "./env.js";');
`
	code, _, err := lowerAwait([]byte(script), []byte(`{"version": 3, "sources": [], "mappings": ""}`), newNameMasks([]byte(script)))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"\nimport env from", "\nimport env2 from", `yield env, env2, 'import env3 from "./env.js";'`} {
		if !strings.Contains(string(code), want) {
			t.Errorf("%q is missing from:\n%s", want, code)
		}
	}
}

func TestClassThatAwaitsSuperKeepsItsName(t *testing.T) {
	dir := write(t, map[string]string{"app.js": `
		import { AsyncLocalStorage } from 'node:async_hooks';
		export class MailAgent extends AsyncLocalStorage { async run() { await super.run(); } }`})
	p, err := Bundle(dir, "app.js", Options{})
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(p.Files[scriptName]), `(this, "name", { value: "MailAgent" })`) {
		t.Error("the name is not restored, or loweredClassPattern no longer matches esbuild's output")
	}
}
