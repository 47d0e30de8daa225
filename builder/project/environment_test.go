package project

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

const productionManifest = `name = "shop"
source = "app.js"
secrets = ["KEY"]
outbound = ["https://api.example.com", "tcp://db.example.com:5432", "fn:stock"]
route = [{ host = "shop.example.com", path = "/api" }, { host = "www.example.com", path = "/api" }]
on = [{ cron = "0 3 * * *" }, { event = "deploy", path = "/e" }, { queue = "jobs", path = "/j", key = "sha256:0000000000000000000000000000000000000000000000000000000000000000" }]
limits.memory = "64MiB"
env = { MODE = "live", COLOR = "red" }
state.carts.store = "nats"
placement = { residency = ["eu"], warm = { fra = 2 } }
`

const wranglerEnvironments = `name = "shop"
main = "app.js"
vars = { MODE = "live" }
services = [{ binding = "STOCK", service = "stock" }, { binding = "SELF", service = "shop" }]
triggers.crons = ["0 3 * * *"]
`

const (
	accountBudget = "budget = { amount = '30', for = 'account', price.requests = '1' }\n"

	productionSettings = accountBudget + `account = "sales"
route = [{ host = "shop.example.com" }]
outbound = ["https://api.example.com", "https://shop.example.com", "tcp://db.example.com:5432"]
on = [{ event = "deploy", path = "/e" }]
env.COLOR = "red"
state.carts.store = "nats"
`
	billed = "name = 'shop'\nsource = 'app.js'\n" + productionSettings
)

func TestEnvironmentSectionOverridesBaseManifest(t *testing.T) {
	staging := perigee.Environment{Name: "staging"}
	preview := perigee.Environment{Name: perigee.PreviewEnvironment, Branch: "feature/cart"}
	toml := func(more string) files { return files{"perigee.toml": productionManifest + more} }
	for name, tt := range map[string]struct {
		files files
		env   perigee.Environment
		want  []string // parts of the manifest, the notes or the error; a leading ! means that the part must be absent
	}{
		"production is unchanged": {toml("[environments.staging]\nenv.MODE = 'test'"), perigee.Environment{},
			[]string{`"name":"shop"`, `"MODE":"live"`, "fn:stock", `"cron"`, "!environment"}},
		"isolated by default": {toml(""), staging, []string{
			`"name":"shop-staging"`, `"routes":[{"path":"/api"}]`, `"outbound":["https://api.example.com","fn:stock-staging"]`, `"on":[{"queue":"jobs","path":"/j"}]`,
			`"state":{"carts":{}}`, `"secrets":["KEY"]`, `"residency":["eu"]`, `"memory":"64MiB"`, `!"env"`,
			`[variables COLOR, MODE outbound tcp://db.example.com:5432 outbound fn:stock; calls to stock go to stock-staging schedules "0 3 * * *" events deploy the sender keys of the queues jobs the external store of the buckets carts]`}},
		"overrides": {toml("[environments.staging]\ninherit = ['env', 'outbound']\nenv.MODE = 'test'\nsecrets = []\nlimits.timeout = '5s'\nplacement.warm.ams = 1\n[[environments.staging.on]]\nqueue = 'q'\nretry = 0"), staging, []string{
			`"env":{"COLOR":"red","MODE":"test"}`, "tcp://db", `!"secrets"`, `"memory":"64MiB","timeout":"5s"`, `"warm":{"ams":1}`, `"residency":["eu"]`, `"on":[{"queue":"q","retry":-1}]`, "!variables"}},
		"preview":              {toml("[environments.staging]"), preview, []string{`"name":"shop-preview-feature-cart-`, `"branch":"feature/cart","ttl":"168h0m0s"`, `!"cron"`, `!"warm"`}},
		"private preview":      {toml("[environments.preview]\nprivate = true"), preview, []string{`"private":true`, `!"routes"`}},
		"preview with cron":    {toml("[environments.preview]\non = [{ cron = '@daily' }]"), preview, []string{"perigee.toml:12:1: environments.preview.on[0]: a preview runs no schedules"}},
		"preview with host":    {toml("[environments.preview]\nroute = [{ host = 'p.example.com' }]"), preview, []string{"each preview has its own host"}},
		"preview with store":   {toml("[environments.preview]\nstate.carts.store = 'nats'"), preview, []string{"cannot use an external store"}},
		"typo":                 {toml("[environments.stage]"), staging, []string{"staging is not defined (found: stage)"}},
		"production by name":   {toml(""), perigee.Environment{Name: "production"}, []string{"omit --env"}},
		"route of production":  {toml("[environments.staging]\nroute = [{ host = 'shop.example.com', path = '/api/' }]"), staging, []string{"this is a route of production"}},
		"own name":             {toml("[environments.staging]\nname = 'shop'"), staging, []string{"the same in all environments"}},
		"unknown inheritance":  {toml("[environments.staging]\ninherit = ['secrets']"), staging, []string{`"secrets" is not a valid value`}},
		"upstream":             {toml("next = 'https://origin.example.com'"), staging, []string{"does not inherit production's upstream"}},
		"syntax of Wrangler":   {files{"perigee.toml": "name = 'a'\n[env.staging.vars]\nA = '1'"}, staging, []string{"write [environments.staging]"}},
		"table in variables":   {files{"perigee.toml": "name = 'a'\n[env.staging]"}, staging, []string{"write [environments.staging]"}},
		"no configuration":     {files{"package.json": `{"main": "app.js"}`}, staging, []string{`"name":"my-app-staging"`}},
		"Wrangler's top level": {files{"wrangler.toml": wranglerEnvironments}, staging, []string{`"name":"shop-staging"`, `"outbound":["fn:stock-staging","fn:shop-staging"]`, `!"cron"`, `[variables MODE outbound fn:stock; calls to stock go to stock-staging schedules`}},
		"Wrangler's section": {files{"wrangler.toml": wranglerEnvironments + "[env.staging]\nvars.MODE = 'test'\nservices = [{ binding = 'STOCK', service = 'stock-staging' }]"}, staging,
			[]string{`"name":"shop-staging"`, `"MODE":"test"`, `"outbound":["fn:stock-staging"]`, `"cron"`, "runs the schedules of the top level"}},
		"Wrangler's own name": {files{"wrangler.toml": wranglerEnvironments + "[env.staging]\nname = 'beta'"}, staging, []string{`"name":"beta"`, `"of":"shop"`}},
		"Wrangler's production": {files{"perigee.toml": productionSettings, "wrangler.toml": wranglerEnvironments + "[env.production]\nname = 'shop'\nvars.MODE = 'section'"}, perigee.Environment{Name: "production"},
			[]string{`"name":"shop"`, `"host":"shop.example.com"`, `"account":"sales"`, `"for":"account"`, "tcp://db", `"COLOR":"red"`, `"MODE":"section"`, `"store":"nats"`, `"event"`, `!"environment"`, "it is the production function shop"}},
		"Wrangler's production, named twice": {files{"perigee.toml": "name = 'shop'", "wrangler.toml": wranglerEnvironments + "[env.production]\nname = 'shop'"}, perigee.Environment{Name: "production"},
			[]string{`set wrangler.environment = "production"`}},
		"no account":          {files{"perigee.toml": billed}, preview, []string{`!"account"`, `!"budget"`, "the account sales and its budgets"}},
		"repeated account":    {files{"perigee.toml": billed + "[environments.staging]\naccount = 'sales'"}, staging, []string{`"account":"sales"`, "!its budgets"}},
		"repeated budget":     {files{"perigee.toml": billed + "[environments.staging]\n" + accountBudget}, staging, []string{`"account":"sales"`, `"amount":"30"`}},
		"production's origin": {files{"perigee.toml": billed}, staging, []string{`"outbound":["https://api.example.com"]`, "outbound https://shop.example.com"}},
		"senders":             {toml("allowed_senders.jobs = ['blog']"), staging, []string{`!"allowed_senders"`, "allowed_senders of the queues jobs"}},
		"broken link":         {files{"perigee.toml": "-> gone.toml", "package.json": `{"main": "app.js"}`}, staging, []string{"symbolic link to a missing file"}},
		"Wrangler's preview":  {files{"wrangler.toml": wranglerEnvironments + "[env.preview]\nname = 'shop'\nvars.MODE = 'test'"}, preview, []string{`"name":"shop-preview-feature-cart-`, `"MODE":"test"`, `!"cron"`}},
		"pinned Wrangler section": {files{"perigee.toml": "wrangler.environment = 'live'", "wrangler.toml": wranglerEnvironments + "[env.live]\nvars.DB = 'live'"}, preview,
			[]string{`"name":"shop-preview-feature-cart-`, `!"env"`}},
		"generated by a build": {files{".wrangler/deploy/config.json": `{"configPath": "../../out.json"}`, "out.json": `{"name": "shop-staging", "topLevelName": "shop", "targetEnvironment": "staging", "main": "app.js", "vars": {"MODE": "test"}}`}, staging,
			[]string{`"name":"shop-staging"`, `"of":"shop"`, `"MODE":"test"`}},
		"Vercel": {files{"api/a.js": worker, "vercel.json": `{"env": {"MODE": "live"}, "crons": [{"path": "/api/a", "schedule": "0 3 * * *"}]}`}, staging, []string{`"env":{"VERCEL":"1"}`, `!"cron"`, "[variables MODE schedules"}},
	} {
		t.Run(name, func(t *testing.T) {
			if tt.files["vercel.json"] == "" {
				tt.files["app.js"] = worker
			}
			dir := tt.files.write(t)
			p, err := Load(dir, Options{Environment: tt.env})
			got := fmt.Sprint(err)
			if err == nil {
				production, err := Load(dir, Options{})
				if err != nil {
					t.Fatal(err)
				}
				manifest, _ := json.Marshal(p.Manifest)
				got = fmt.Sprintln(string(manifest), NotInherited(production.Manifest, p.Manifest), p.warnings)
			}
			for _, part := range tt.want {
				if part, absent := strings.CutPrefix(part, "!"); strings.Contains(got, part) == absent {
					t.Errorf("%s should be absent: %v, in\n%s", part, absent, got)
				}
			}
		})
	}
}

func TestLocalVariablesLoadFromDotenvFiles(t *testing.T) {
	dir := files{
		"app.js":            worker,
		"perigee.toml":      "name = 'a'\nsource = 'app.js'\nsecrets = ['KEY']\nenv = { MODE = 'live' }",
		".env":              "KEY=first\nMODE=local\nEXTRA=1\nBAD=${X}",
		".dev.vars":         "KEY=second",
		".dev.vars.staging": "KEY=third",
	}.write(t)
	for _, tt := range []struct {
		options Options
		want    string
	}{
		{Options{}, "map[MODE:live] map[] [] 0"},
		{Options{Dev: true}, "map[EXTRA:1 MODE:local] map[KEY:second] [EXTRA] 1"},
		{Options{Dev: true, Environment: perigee.Environment{Name: "staging"}}, "map[EXTRA:1 MODE:local] map[KEY:third] [EXTRA MODE] 1"},
	} {
		p, err := Load(dir, tt.options)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(p.Manifest.Env, p.Local.Secrets, p.Local.Undeclared, len(p.Local.Problems)); got != tt.want {
			t.Errorf("%+v: got %s, want %s", tt.options, got, tt.want)
		}
	}
}

func TestDotenvFilesAreNeverPackedIntoBundle(t *testing.T) {
	const manifest = "name = 'a'\nsource = 'app.js'\n"
	const reader = "import fs from 'node:fs'; export default { fetch: r => new Response(fs.readFileSync(r.url)) }"
	for name, tt := range map[string]struct {
		files   files
		refused bool
	}{
		"static files":       {files{"perigee.toml": manifest + "files = 'public'", "app.js": worker, "public/.env.local": "A=hunter2", "public/.dev.vars": "A=hunter2"}, false},
		"included directory": {files{"perigee.toml": manifest + "include = ['data']", "app.js": reader, "data/.env": "A=hunter2"}, false},
		"included file":      {files{"perigee.toml": manifest + "include = ['.env']", "app.js": reader}, true},
		"symbolic link":      {files{"perigee.toml": manifest + "include = ['vars']", "app.js": reader, "vars": "-> .env"}, true},
		"imported as text":   {files{"wrangler.toml": "name = 'a'\nmain = 'app.js'\nrules = [{ type = 'Text', globs = ['**/.env'] }]", "app.js": "import text from './.env'; export default { fetch: () => new Response(text) }"}, true},
	} {
		tt.files[".env"] = "A=hunter2"
		p, err := Load(tt.files.write(t), Options{Dev: true})
		if err != nil {
			t.Fatal(err)
		}
		archive, err := p.Pack(nil)
		if err != nil {
			if !tt.refused || !strings.Contains(err.Error(), "is never deployed") {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		var content strings.Builder
		if _, err := archive.WriteTo(&content); err != nil || tt.refused || strings.Contains(content.String(), "hunter2") || strings.Contains(content.String(), "QT1odW50ZXIy") {
			t.Errorf("%s: the file was packed (%v)", name, err)
		}
	}
}

func TestPackWarnsIfWasmModuleEmbedsLocalVariablesFile(t *testing.T) {
	const variables = "DATABASE_PASSWORD=hunter2\n"
	var m wasmtest.Module
	m.Memory(1, 0)
	m.Data(0, variables)
	p, err := Load(files{"perigee.toml": "name = 'a'\nwasm = 'a.wasm'", "a.wasm": string(m.Bytes()), ".dev.vars": variables}.write(t), Options{})
	if err != nil {
		t.Fatal(err)
	}
	archive, err := p.Pack(nil)
	if err != nil {
		t.Fatal(err)
	}
	if notes := strings.Join(archive.Notes, "\n"); !strings.Contains(notes, "embeds .dev.vars") {
		t.Errorf("warnings: %q", notes)
	}
}
