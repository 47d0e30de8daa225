package source

import (
	"strings"
	"testing"
)

func TestLoadFailuresAffectOnlyTheNamesThatDependOnThem(t *testing.T) {
	// « and » stand for the code around a guarded statement. The affected names follow the bar.
	const annotated = `var __helper = f();

// node_modules/lazy/index.js
var lazy_exports = {};
__export(lazy_exports, {
  level: () => level
});
var init_lazy = __esm({
});

// perigee:js/runtime/load-failures.ts
define(globalThis, {});

// node_modules/a/index.js
var wasm;
function init() {
  wasm = load();
}
«if (a)
  init();
else
  other();|»
«do
  init();
while (a);|»§

// index.js
«var app = new App(` + "`;\nvar text = 1;\n`" + `);|app = »
«var { a: [b], ...c } = await init();|b = c = »
«app.use({
  b
});|app = »
«init(app, b);|init = app = »
Object.assign(app, c);
var require_b = __commonJS({
});

// perigee:entry
await run(app);
`
	var script string
	for line := range strings.Lines(strings.ReplaceAll(annotated, "«", "")) {
		code, _, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "|")
		script += code + "\n"
	}
	want := strings.NewReplacer("«", "try{", "|", "}catch(perigeeError){", "»", "perigeeDeferFailure(perigeeError)}",
		"§", `if (perigeePlaceholders.has("node_modules/a/index.js")) wasm = init = perigeePlaceholders.get("node_modules/a/index.js");`).Replace(annotated)

	p := &Program{moduleSizes: map[string]int{
		"node_modules/lazy/index.js":          1,
		"perigee:js/runtime/load-failures.ts": 1,
		"node_modules/a/index.js":             1,
		"index.js":                            1,
	}}
	if got := string(p.deferLoadFailures([]byte(script))); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
