package project

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

var (
	stagingOptions = Options{Environment: perigee.Environment{Name: "staging"}}
	previewOptions = Options{Environment: perigee.Environment{Name: perigee.PreviewEnvironment, Branch: "x"}}
)

// expectLoaded looks for texts in the manifest, bindings and warnings of a project, or in its refusal. "!" negates a text.
func expectLoaded(t *testing.T, project files, o Options, wants ...string) {
	t.Helper()

	var got string
	p, err := Load(project.write(t), o)
	if err == nil {
		err = p.CheckConfigured()
	}
	if err != nil {
		got = "refused: " + err.Error()
	} else {
		text, _ := json.Marshal([]any{p.Manifest, p.jsRuntimeConfig.Bindings})
		got = fmt.Sprintf("%s\n%s\n%v", text, p.warnings, p.OwnerResidency())
	}
	if strings.HasPrefix(wants[0], "refused") != (err != nil) {
		t.Fatalf("want %q, got %s", wants, got)
	}

	for _, want := range wants {
		if text, absent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == absent {
			t.Errorf("want %s in\n%s", want, got)
		}
	}
}

var unbuiltCFProject = files{"package.json": `{"scripts": {"build": "cf build"}}`, "cloudflare.config.ts": "", "src/index.ts": worker}

// builtCFProject has an output with the given members in its build context and in its Worker.
func builtCFProject(format, context, members string) files {
	root := ".cloudflare/output/" + format
	return unbuiltCFProject.with(files{
		".gitignore":          ".cloudflare/",
		root + "/config.json": `{"buildContext": {` + context + `}}`,
		root + "/workers/default/bundle/index.js":    worker,
		root + "/workers/default/worker.config.json": `{"manifest": {"mainModule": "index.js", "modules": {"note.md": {"type": "text"}}}, ` + members + `}`,
	})
}

func TestCFOutputIsReadLikeAWranglerFile(t *testing.T) {
	for _, format := range []string{"v0", "v1"} {
		dir := ".cloudflare/output/" + format + "/workers/default/"
		project := builtCFProject(format, `"mode": "production"`, `"name": "shop", "compatibilityDate": "2026-11-04",
			"assets": {"notFoundHandling": "404-page", "basePath": "docs"}, "observability": {"headSamplingRate": 1},
			"exports": {"Cart": {"type": "durable-object", "storage": "sqlite"}},
			"triggers": [{"type": "scheduled", "schedule": "5 * * * *"}, {"type": "queue", "name": "jobs", "maxBatchSize": 3}],
			"env": {
				"TEA": {"type": "text", "value": "green"}, "LIMITS": {"type": "json", "value": {"maxItems": 1}}, "TOKEN": {"type": "secret"},
				"FILES": {"type": "assets"}, "SEEN": {"type": "kv", "dev": {"remote": true}}, "DB": {"type": "d1", "name": "orders"},
				"MEDIA": {"type": "r2", "name": "photos"}, "JOBS": {"type": "queue", "name": "jobs", "deliveryDelay": 7},
				"API": {"type": "worker", "worker": "api", "exportName": "Admin", "props": {"isAdmin": true}},
				"CARTS": {"type": "durable-object", "worker": "shop", "exportName": "Cart"}, "VERSION": {"type": "version-metadata"}}`,
		).with(files{
			dir + "bundle/index.js":      "import note from './note.md'; export class Cart {}; export default { fetch: () => new Response(note) }",
			dir + "bundle/note.md":       "a text module",
			dir + "assets/a.css":         "",
			"migrations/1/migration.sql": "CREATE TABLE t (a);",
		})

		expectPacked(t, project, `"name":"shop"`, "files[a.css]", "a text module", "\n[]\n")
		expectLoaded(t, project, Options{}, `"TEA":"green"`, `maxItems`, `"secrets":["TOKEN"]`, `"base_path":"/docs"`, `"not_found_handling":"404-page"`,
			`"cron":"5 * * * *"`, `"batch":3`, `"migrations":"migrations"`, `"Cart":{"bindings":["CARTS"]}`, `"version_variable":"VERSION"`,
			`{"name":"FILES","type":"assets"}`, `"type":"kv","resource":"seen"`, `"type":"d1","resource":"orders"`, `"type":"r2","resource":"photos"`,
			`"resource":"jobs","delay":7`, `"resource":"api","entrypoint":"Admin","props":{"isAdmin":true}`)
	}
}

func TestCFOutputThatCannotRunIsRefusedByName(t *testing.T) {
	const name = `"name": "shop"`
	other := files{".cloudflare/output/v1/workers/mail/worker.config.json": `{"name": "mailer"}`}

	expectPacked(t, unbuiltCFProject, "refused", "has no output", "`perigee deploy` runs `npm run build`")
	expectPacked(t, builtCFProject("v2", "", name), "refused", "the format v2")
	expectPacked(t, builtCFProject("v1", "", name+`, "env": {"AI": {"type": "ai"}}`), "refused", "the binding AI needs Workers AI")
	expectPacked(t, builtCFProject("v1", "", name+`, "env": {"X": {"type": "new-kind"}}`), "refused", "the binding X needs new_kind")
	expectPacked(t, builtCFProject("v1", "", name+`, "env": {"DB": {"type": "d1", "jurisdiction": "eu"}}`), "refused", `placement.residency = ["eu27"]`)
	expectPacked(t, builtCFProject("v1", "", name).with(files{".cloudflare/output/v1/containers/pdf/a": ""}), "refused", "pdf needs Containers")
	expectPacked(t, builtCFProject("v1", "", name).with(other), "refused", "the Worker mailer")

	expectPacked(t, builtCFProject("v1", "", name).with(other).with(files{"perigee.toml": "wrangler.ignore = ['mailer']"}), "!mailer")
	expectPacked(t, builtCFProject("v1", "", name+`, "newSetting": 1, "env": {"I": {"type": "images"}}`), "new_setting is ignored", "does not support Images")
	expectLoaded(t, builtCFProject("v1", "", name), Options{BuildStarted: time.Now().Add(time.Hour)}, "refused", "the build did not write")
}

func TestCFOutputMustBeForTheSelectedEnvironment(t *testing.T) {
	const env = `, "env": {"A": {"type": "text", "value": "1"}, "API": {"type": "worker", "worker": "api"}}`
	const inStaging, inPreview = `"mode": "staging"`, `"isPreview": true`
	branches := files{"cloudflare.config.ts": "export default defineConfig(({ mode, isPreview }) => ({ worker: configure(mode, isPreview) }))"}
	literal := files{"cloudflare.config.ts": "export default defineConfig({ worker: {\n name: 'shop',\n placement: { mode: 'smart' } } })"}
	shop := func(context string) files { return builtCFProject("v1", context, `"name": "shop"`+env) }

	expectLoaded(t, shop(inStaging), Options{}, "refused", "built for the mode staging, but this is production")
	expectLoaded(t, shop(inPreview), Options{}, "refused", "built for a preview")
	expectLoaded(t, shop("").with(branches), stagingOptions, "refused", "`cf build --mode staging`")
	expectLoaded(t, shop("").with(branches), previewOptions, "refused", "CLOUDFLARE_PREVIEW_BUILD=true")
	expectLoaded(t, shop(inStaging).with(branches), stagingOptions, "refused", "set name in perigee.toml")

	// A configuration that does not know the environment has production's values.
	expectLoaded(t, shop("").with(literal), stagingOptions, `"name":"shop-staging"`, `!"A":"1"`, "fn:api-staging")
	expectLoaded(t, shop(inStaging).with(literal), stagingOptions, `"name":"shop-staging"`, `!"A":"1"`, "variables A are not inherited")

	expectLoaded(t, shop(inStaging).with(branches).with(files{"perigee.toml": "name = 'shop'"}), stagingOptions, `"name":"shop-staging"`, `"A":"1"`, "fn:api-staging")
	expectLoaded(t, builtCFProject("v1", inStaging, `"name": "shop-staging"`+env), stagingOptions, `"name":"shop-staging"`, `"of":"shop"`, `"A":"1"`, `"fn:api"`)
	expectLoaded(t, shop(inPreview).with(branches), previewOptions, `"name":"shop-preview-x`, `"A":"1"`)
}

func TestCFProjectCanBeBuiltWhateverItsOutput(t *testing.T) {
	script := func(text string) files { return files{"package.json": `{"scripts": {"build": "` + text + `"}}`} }
	for _, tt := range []struct {
		project files
		options Options
		want    string
	}{
		{unbuiltCFProject, Options{}, "npm run build"},
		{builtCFProject("v1", "", `"env": {"AI": {"type": "ai"}}`), Options{}, "npm run build"},
		{unbuiltCFProject.with(script("tsc && vite build")), stagingOptions, "npm run build -- --mode staging"},
		{unbuiltCFProject.with(script("tsc")), stagingOptions, "npm run build && npx --no-install cf build --mode staging"},
		{unbuiltCFProject.with(script("")).with(files{"pnpm-lock.yaml": ""}), previewOptions, "pnpm exec cf build"},
	} {
		p, err := Load(tt.project.write(t), tt.options)
		if err != nil {
			t.Fatal(err)
		}
		isPreview := strings.Contains(fmt.Sprint(p.BuildEnvironment()), "PREVIEW_BUILD=true")
		if !p.RunsBuildScript() || p.BuildScriptCommand() != tt.want || isPreview != tt.options.Environment.IsPreview() {
			t.Errorf("got %q with %q, want %q", p.BuildScriptCommand(), p.BuildEnvironment(), tt.want)
		}
	}
}

func TestAnotherConfigurationWinsOverCFAndBothAreNamed(t *testing.T) {
	project := builtCFProject("v1", "", `"name": "shop"`)
	const ignored = "cloudflare.config.ts is ignored"

	expectPacked(t, project.with(files{"perigee.toml": "source = 'src/index.ts'"}), `"source":"src/index.ts"`, "perigee.toml configures", ignored)
	expectPacked(t, project.with(files{"wrangler.jsonc": `{"name": "old", "main": "src/index.ts"}`}), `"name":"old"`, "wrangler.jsonc configures", ignored)

	_, err := Load(filepath.Join(project.write(t), "src", "index.ts"), Options{})
	if err == nil || !strings.Contains(err.Error(), "name the directory") {
		t.Errorf("a file of the project: %v", err)
	}
}
