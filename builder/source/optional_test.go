package source

import (
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/runtime/lang"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

func TestOptionalModulesAreBundledOnlyIfUsed(t *testing.T) {
	for _, tt := range []struct {
		program, module string
		included        bool
	}{
		{"console.log(1)", "intl/install", true},
		{"console.log(1)", "web/timeout", false},
		{"import 'node:timers'", "web/timeout", false},
		{"setTimeout(Object).unref()", "web/timeout", true},
		{"console.log(myUnref, unref2) // unref", "web/timeout", false},
		{"function unused(timer) { timer.unref() }", "web/timeout", false},
		{"process.getBuiltinModule('node:os')", "web/async-promises", false},
		{"import('node:domain')", "web/async-promises", false},
		{"new (process.getBuiltinModule('node:async_hooks').AsyncLocalStorage)", "web/async-promises", true},
		{"import { createRequire } from 'node:module'; new (createRequire('/')('async_hooks').AsyncLocalStorage)", "web/async-promises", true},
		{"console.log(`\n// require: a comment in a template`); setTimeout(Object).unref()", "web/timeout", true},
	} {
		p, err := Bundle(write(t, map[string]string{"app.js": tt.program + "\nexport default 1"}), "app.js", Options{})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(string(p.unadaptedScript), "// perigee:js/"+tt.module+".ts"); got != tt.included || len(p.Notes) > 0 {
			t.Errorf("%s: %s included: %t, warnings: %q", tt.program, tt.module, got, p.Notes)
		}
	}
}

// The bundle has the modules that a Node.js program in WebAssembly can get, and those that the bundler generates for it.
func TestSearchesForWordsSeeNoneOfPerigeesOwnText(t *testing.T) {
	var program strings.Builder
	err := fs.WalkDir(lang.JavaScript, "js", func(file string, _ fs.DirEntry, err error) error {
		isModule := strings.HasSuffix(file, ".ts") && !strings.HasSuffix(file, ".d.ts")
		if isModule && !strings.HasPrefix(file, "js/v8/") && file != computedImportModule {
			fmt.Fprintf(&program, "import(%q);\n", "perigee:"+file)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	program.WriteString("import os from 'node:os'; import 'dependency'; export default os;")

	p, err := Bundle(write(t, map[string]string{
		"app.js":                           program.String(),
		"node_modules/dependency/index.js": "require('node:domain'); require('node:os'); require('missing')",
	}), "app.js", Options{Platform: Platform{Node: true}})
	if err != nil {
		t.Fatal(err)
	}

	// The first section has esbuild's helpers.
	sections := strings.Split(string(p.unadaptedScript), "\n// ")
	want := "\n" + sections[0]
	for _, section := range sections[1:] {
		if strings.HasPrefix(section, "app.js\n") || strings.HasPrefix(section, "node_modules/dependency/") {
			want += "\n" + section
		}
	}
	got := string(programText(p.unadaptedScript))
	for line := range strings.Lines(got) {
		if !strings.Contains(want+"\n", line) {
			t.Fatalf("the program's text has a line of another module: %.200s", line)
		}
	}
	if !strings.Contains(got, "require_domain()") {
		t.Error("the program's text lacks that of its package")
	}
	if p.UsesExport("Readable") {
		t.Error("an export of node:stream is taken for a use of ctx.exports")
	}
}

func TestOnlyAWSSDKGetsDOMParserOnV8(t *testing.T) {
	for message, want := range map[string]bool{"DOMParser XML parsing error.": true, "invalid XML": false} {
		program := `export default async (request) => {
			const xml = new DOMParser().parseFromString(await request.text(), 'application/xml');
			if (xml.getElementsByTagName('parsererror').length > 0) throw new Error(` + quoteJS(message) + `);
		}`
		p, err := Bundle(write(t, map[string]string{"app.js": program}), "app.js", Options{V8: &Compatibility{}})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(string(p.Files[engine.V8Script]), "// perigee:js/node/internal/domparser.ts"); got != want {
			t.Errorf("a parser that throws %q gets DOMParser: %t, want %t", message, got, want)
		}
	}
}

// TestSetOfPolyfillsBundledOnDemandMatchesExpectedList fails for a new optional module, which must meet the conditions at
// providesDirective.
func TestSetOfPolyfillsBundledOnDemandMatchesExpectedList(t *testing.T) {
	want := []string{
		"js/html/install.ts",                      // contains a large parser
		"js/libraries/hono.ts",                    // the bundler generates its word
		"js/node/http/upgrade.ts",                 // needs a resident instance
		"js/node/internal/domparser.ts",           // packages take it for a sign of a browser
		"js/node/internal/shared-array-buffer.ts", // packages would try to use it
		"js/node/module.ts",                       // contains every built-in module
		"js/packages/bcryptjs.ts",                 // the bundler generates its word
		"js/packages/scrypt.ts",                   // likewise
		"js/platform/cloudflare-global.ts",        // packages take it for a sign of Workers
		"js/platform/deno-files.ts",               // the bundler generates its words
		"js/platform/deno.ts",                     // likewise
		"js/platform/lambda-stream.ts",            // packages take it for a sign of Lambda
		"js/platform/lambda.ts",                   // its words are the names of exports
		"js/platform/websocket-fetch.ts",          // needs the mailbox
		"js/platform/websocket-server.ts",         // needs a resident instance
		"js/runtime/linger.ts",                    // makes short requests more expensive
		"js/runtime/process-handler.ts",           // the bundler generates its word
		"js/web/async-promises.ts",                // slows down every await
		"js/web/date-formats.ts",                  // slows down new Date; without it, a few unusual strings are invalid dates
		"js/web/import-meta.ts",                   // the bundler generates its word
		"js/web/scheduler.ts",                     // packages take it for the browsers' scheduler
		"js/web/timeout.ts",                       // changes the result of setTimeout
		"js/web/webassembly.ts",                   // the bundler generates its word
		"js/web/websocket.ts",                     // needs the mailbox
		"js/workflows/libraries.ts",               // slows down promise libraries
	}
	if got := slices.Sorted(maps.Keys(optionalModules())); !slices.Equal(got, want) {
		t.Errorf("optional modules: %q, want %q", got, want)
	}
}

func TestNodeJSProjectsAlwaysGetNodeJSVersionOfSetTimeout(t *testing.T) {
	p, err := Bundle(write(t, map[string]string{"app.js": "export default 1"}), "app.js", Options{Platform: Platform{Node: true}})
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(p.Files[scriptName]), "// perigee:js/web/timeout.ts") {
		t.Error("the bundle lacks web/timeout.ts")
	}
}
