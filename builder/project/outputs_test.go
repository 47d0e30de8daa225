package project

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// builtWith returns a project with a build script, and with a start script unless that is empty.
func builtWith(packages, start string, content files) files {
	dependencies := map[string]string{}
	for name := range strings.FieldsSeq(packages) {
		dependencies[name] = "1"
	}
	text, _ := json.Marshal(map[string]any{"dependencies": dependencies, "scripts": map[string]string{"build": "make", "start": start}})
	return content.with(files{"package.json": string(text)})
}

func loadOrFail(t *testing.T, dir string, o Options) *Project {
	t.Helper()
	p, err := Load(dir, o)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

const (
	listeningServer = "import http from 'node:http'; http.createServer(() => {}).listen(3000)"
	appPage         = `<script type="module" src="/src/main.tsx"></script>`
)

func TestBuildOutputSelectsServerAndFiles(t *testing.T) {
	for want, tt := range map[string]struct {
		project files
		written string
	}{
		"Vite: the single-page app in dist": {builtWith("vite", "", files{"index.html": appPage, "src/main.tsx": "", "src/app.tsx": ""}), "dist/index.html"},
		"Astro: the static site in dist":    {builtWith("astro", "astro dev", files{}), "dist/index.html"},
		"Next.js: the static site in out":   {builtWith("next", "next start", files{"next.config.ts": "{ output: 'export' }"}), "out/index.html"},

		"Create React App: the single-page app in build": {builtWith("react-scripts", "react-scripts start", files{"src/index.js": "document.title"}), "build/index.html"},
		"Angular: the single-page app in dist/a/browser": {builtWith("@angular/cli", "ng serve", files{"src/main.ts": ""}), "dist/a/browser/index.html"},
		"build output: the static site in public":        {builtWith("", "gatsby develop", files{".gitignore": "public"}), "public/index.html public/a.html"},

		"Nuxt: the server .output/server/index.mjs":        {builtWith("nuxt", "", files{}), nitroServer},
		"TanStack Start: the server dist/server/server.js": {builtWith("@tanstack/react-start vite", "", files{"src/server.ts": worker}), "dist/server/server.js"},
		"build output: the server dist/main.js":            {builtWith("@nestjs/core vite", "node dist/main", files{"src/main.ts": ""}), "dist/main.js"},

		"SvelteKit: the server build/index.js with the files in build/client": {
			builtWith("@sveltejs/kit @sveltejs/adapter-node", "node build", files{}), "build/index.js build/client/a.js"},
		"React Router: the server build/server/index.js with the files in build/client": {
			builtWith("@react-router/dev", "react-router-serve", files{"vercel.json": "{}", "public/a.css": ""}), "build/server/index.js build/client/index.html"},
		"React Router: the server build/server/nodejs_e30/index.js with the files in build/client": {
			builtWith("@react-router/dev", "react-router-serve ./build/server/index.js", files{}), "build/server/nodejs_e30/index.js build/client/a.js"},
		"build output: the single-page app in dist": {builtWith("", "", files{"src/index.js": "import './ui.js'"}), "dist/index.html"},
		"build output: the server server.js, which can read dist": {
			builtWith("", "node server.js", files{"server.js": "app.use(express.static('dist'))"}), "dist/index.html"},
		"build output: the server dist/index.mjs, which can read dist/public": {
			builtWith("", "node dist/index.mjs", files{}), "dist/index.mjs dist/public/a.js"},
	} {
		if p := loadOrFail(t, tt.project.write(t), Options{}); len(p.buildOutputs) == 0 || p.Manifest.Name != "my-app" {
			t.Errorf("%s: before the build, the name is %q and the outputs are %q", want, p.Manifest.Name, p.buildOutputs)
		}

		for name := range strings.FieldsSeq(tt.written) {
			tt.project[name] = appPage
		}
		if p := loadOrFail(t, tt.project.write(t), Options{}); p.Choice != want || p.checkMissingParts() != nil {
			t.Errorf("got %q and error %v, want %q", p.Choice, p.checkMissingParts(), want)
		}
	}
}

func TestServerBuildGetsTheHandlerOfItsPackage(t *testing.T) {
	expectPacked(t, builtWith("@react-router/dev", "", files{
		"build/server/index.js":              "export const routes = 'from-build'",
		"build/client/a.js":                  "",
		"node_modules/react-router/index.js": "export const createRequestHandler = (build) => () => 'from-package' + build.routes",
	}), "from-build", "from-package", "files[a.js]")
}

func TestSourceServerIsNotReplacedByABuild(t *testing.T) {
	for _, code := range []string{worker, listeningServer, "exports.handler = () => {}"} {
		p := loadOrFail(t, builtWith("vite", "", files{"src/index.js": code, "dist/index.html": ""}).write(t), Options{})
		if p.entryFile != "src/index.js" || len(p.buildOutputs) > 0 {
			t.Errorf("%s: got the entry point %q and the outputs %q", code, p.entryFile, p.buildOutputs)
		}
	}
}

func TestPagesDoNotGoLiveWithoutTheirServer(t *testing.T) {
	pages := files{"index.html": appPage, "dist/index.html": ""}
	for want, project := range map[string]files{
		".netlify/v1/functions": builtWith("astro", "", files{".netlify/v1/functions/ssr/ssr.mjs": ""}),
		"dist/server/entry.js":  builtWith("vite", "", files{"dist/server/entry.js": ""}),
		"dist/server/index.js":  builtWith("", "", files{"dist/server/_assets.js": "", "dist/server/index.js": ""}),
		"backend/package.json":  builtWith("vite", "", files{"backend/package.json": "{}"}),
		"dist/index.cjs":        builtWith("", "", files{"dist/index.cjs": listeningServer}),
		"dist/mail.php":         builtWith("vite", "", files{"dist/mail.php": ""}),
		"express":               builtWith("vite express", "", files{}),
		"tool start":            builtWith("", "tool start", files{}),
	} {
		expectPacked(t, project.with(pages), "refused", "without the project's server ("+want)
		expectPacked(t, project.with(pages).with(files{"perigee.toml": "files = 'dist'"}), "index.html")
	}
}

func TestOutputOfAnEarlierBuildIsIgnored(t *testing.T) {
	for written, want := range map[string]string{
		".vercel/output/functions/a.func/index.js": "sv add",
		"vite.config.ts": "sv add",
		"build/index.js": "",
		"www/index.html": `files = "www"`,
		"README.md":      "", // the build had nothing to do
	} {
		started := time.Now()
		dir := builtWith("@sveltejs/adapter-node", "", files{"build/index.js": "", written: ""}).write(t)
		for _, name := range []string{"build/index.js", "package.json"} {
			if name == written {
				continue
			}
			if err := os.Chtimes(filepath.Join(dir, name), started, started.Add(-time.Minute)); err != nil {
				t.Fatal(err)
			}
		}

		err := loadOrFail(t, dir, Options{BuildStarted: started}).checkMissingParts()
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("with a new %s: got %v, want %q", written, err, want)
		}
	}
}

func TestPrintedManifestLinesRemoveTheRefusal(t *testing.T) {
	for want, project := range map[string]files{
		`["npm", "run", "start"]`: builtWith("next", "next start", files{}),
		"container.image":         builtWith("next", "next start", files{"perigee.toml": "name = 'a'\nbuild = 'make'\n[env]\nA = '1'"}),

		`["node", "dist/a/server/server.mjs"]`: builtWith("@angular/cli", "ng serve", files{"dist/a/browser/index.html": "", "dist/a/server/server.mjs": ""}),

		`["node", "dist/index.mjs"]`: builtWith("", "", files{"dist/public/index.html": "", "dist/index.mjs": listeningServer}),
		`files = "dist"`:             builtWith("", "", files{"dist/en/index.html": "", "dist/de/index.html": ""}),
		`files = "www"`:              builtWith("", "", files{"www/index.html": ""}),
		`path = "/my/shop"`:          builtWith("", "", files{"dist/index.html": `<script src="/my/shop/a.js">`, "dist/a.js": ""}),
		`source = "server.js"`:       builtWith("vite", "", files{"index.html": appPage, "dist/index.html": "", "server.js": worker}),
	} {
		o := Options{BuildStarted: time.Now()}
		_, err := loadOrFail(t, project.write(t), o).Pack(nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
			continue
		}

		lines := regexp.MustCompile(`(?m)^    .*\n`).FindAllString(err.Error(), -1)
		project["perigee.toml"] = strings.Join(lines, "") + project["perigee.toml"]
		if p := loadOrFail(t, project.write(t), o); p.Manifest.Container == nil {
			if _, err := p.Pack(nil); err != nil {
				t.Errorf("with %q: %v", lines, err)
			}
		}
	}
}

func TestAllObstaclesOfATemplateAreReportedWithTheFatalOneFirst(t *testing.T) {
	want := regexp.MustCompile(`(?i)^.*s3 events are not supported.*\n.*handler "missing.h".*\n.*variable A is computed.*\n.*variable B is computed`)
	for _, project := range []files{
		{"serverless.yml": "functions: {e: {handler: missing.h, environment: {A: '${ssm:a}', B: '${ssm:b}'}}, f: {handler: a.h, events: [s3: b]}}", "a.js": ""},
		{"template.yaml": "Resources: {F: {Type: 'AWS::Serverless::Function', Properties: " +
			"{Handler: missing.h, Environment: {Variables: {A: !Ref a, B: !Ref b}}, Events: {E: {Type: S3}}}}}"},
	} {
		if _, err := Load(project.write(t), Options{}); err == nil || !want.MatchString(err.Error()) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestAllObstaclesOfAWorkerAreReportedWithTheFatalOneFirst(t *testing.T) {
	project := files{"wrangler.toml": `main = "a.py"
		ai.binding = "AI"
		r2_buckets = [{ binding = "FILES", jurisdiction = "eu" }]
		triggers.crons = ["never"]`}

	want := regexp.MustCompile(`^.*Python Workers.*\n.*the binding AI.*\n.*jurisdiction.*\n.*triggers.crons`)
	if _, err := Load(project.write(t), Options{}); err == nil || !want.MatchString(err.Error()) {
		t.Errorf("got %v, want %s", err, want)
	}
}
