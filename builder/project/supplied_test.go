package project

import (
	"slices"
	"strings"
	"testing"
)

func TestMissingBindingsAreSuppliedOrRefusedWithTheRemedy(t *testing.T) {
	const dataset = "analytics_engine_datasets = [{binding = 'X'}]"
	const supply = "wrangler.bindings.X = './x.ts'"
	for _, c := range []struct{ wrangler, manifest, want string }{
		{"ai.binding = 'AI'", "", `wrangler.bindings.AI = "./ai-binding.ts"`},
		{"send_email = [{name = 'EMAIL'}]", "", `wrangler.bindings.EMAIL = "./smtp.ts"`},
		{"from_next_year.binding = 'X'", "", `wrangler.bindings.X = "./x-binding.ts"`},
		{"containers = [{name = 'box'}]", "", "remove it, or add"},
		{"from_next_year.binding = 'X'", supply, `"X": typeof import("./x.js").default`},
		{dataset, "", `accept that with wrangler.ignore = ["X"]`},
		{dataset, supply, "\n[]\nfiles"},
		{dataset, "wrangler.ignore = ['X']", "Perigee.AnalyticsEngineDataset"},
		{"kv_namespaces = [{binding = 'X'}]", supply, "env.X is already"},
		{"vars.X = '1'", supply, "env.X is already"},
		{"", "wrangler.bindings.X = 'missing.ts'", "missing.ts for X does not exist"},
		{"", "wrangler.bindings.X = 'named.ts'", `No matching export in "named.ts" for import "default"`},
		{"", "wrangler.bindings.X = '../outside.ts'", "outside of the project"},
		{"", "wrangler.bindings.X = 'nodemailer'", "expected the relative path"},
		{"", "source = 'app.py'\n" + supply, "need a JavaScript or TypeScript program"},
		{"", "wrangler.email_sender = 'x.ts'", "set wrangler.email_secret too"},
		{"", "private = true\nwrangler.email_secret = 'T'", "a private function has no URL"},
		{"vars.T = '1'", "wrangler.email_secret = 'T'", "T is a variable"},
	} {
		summary, script, err := describe(files{
			"wrangler.toml": "main = 'index.js'\n" + c.wrangler,
			"perigee.toml":  c.manifest,
			"index.js":      worker,
			"app.py":        "",
			"x.ts":          "export default {}",
			"named.ts":      "export const x = 1",
			"../outside.ts": "export default {}",
		}.write(t))
		if err != nil {
			summary = err.Error()
		}
		if !strings.Contains(summary+script, c.want) {
			t.Errorf("%+v: got %s", c, summary)
		}
	}
}

func TestMailTokenDoesNotHideAWorkersOtherSecrets(t *testing.T) {
	dir := files{"wrangler.toml": "main = 'index.js'", "perigee.toml": "wrangler.email_secret = 'TOKEN'"}.write(t)
	p, err := Load(dir, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(p.Manifest.Secrets, []string{"TOKEN"}) || !p.TakesAllSecrets() {
		t.Errorf("the function needs %q, and takes all other secrets: %t", p.Manifest.Secrets, p.TakesAllSecrets())
	}
}
