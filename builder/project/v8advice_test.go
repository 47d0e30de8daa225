package project

import (
	"strings"
	"testing"
)

func TestV8IsRecommendedOnlyToProjectsThatItRuns(t *testing.T) {
	const (
		worker = "export default { fetch: () => m, email() {} }"
		set    = `set runtime = "v8"`
	)
	for _, tt := range []struct{ name, script, manifest, want string }{
		{"Worker", worker, "", set},
		{"mail", worker, "wrangler.email_secret = 'T'", "limits.timeout: " + set},
		{"refused keys", worker, "isolation = 'shared'\nwarm = '/'", `replace isolation and warm with runtime = "v8"`},
		{"single instance", worker, "isolation = 'single'", set},
		{"include", worker, "include = ['a.txt']\nwrangler.email_secret = 'T'", ""},
		{"Lambda", "export const handler = () => m", "", ""},
		{"Deno", "Deno.serve(() => m)", "", ""},
		{"Bun", "Bun.serve({ fetch: () => m })", "", set},
		{"Node.js server", "import http from 'node:http'; http.createServer(() => m).listen(80)", "", ""},
	} {
		summary, _, err := describe(files{
			"perigee.toml": "name = 'app'\nsource = 'index.js'\n" + tt.manifest,
			"index.js":     "import m from './a.wasm';\n" + tt.script,
			"a.wasm":       "x",
			"a.txt":        "x",
		}.write(t))
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}

		if !strings.Contains(summary, tt.want) || strings.Contains(summary, "runtime = ") != (tt.want != "") {
			t.Errorf("%s: want %q in\n%s", tt.name, tt.want, summary)
		}
	}
}
