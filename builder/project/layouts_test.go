package project

import (
	"encoding/base64"
	"fmt"
	"maps"
	"strings"
	"testing"
)

func (f files) with(more files) files {
	all := maps.Clone(f)
	maps.Copy(all, more)
	return all
}

// expectPacked compares the description of a project, or "refused: ERROR", with texts. A leading "!" means absent.
func expectPacked(t *testing.T, project files, wants ...string) {
	t.Helper()

	summary, script, err := describe(project.write(t))
	if err != nil {
		summary = "refused: " + err.Error()
	}
	if isExpected := strings.HasPrefix(wants[0], "refused"); isExpected != (err != nil) {
		t.Fatalf("want %q, got %s", wants, summary)
	}

	for _, want := range wants {
		if text, absent := strings.CutPrefix(want, "!"); strings.Contains(summary+script, text) == absent {
			t.Errorf("want %s in\n%s", want, summary)
		}
	}
}

const fileReader = "import fs from 'node:fs'; export default (name) => fs.readFileSync(name)"

var privateKey = "-----BEGIN PRIVATE KEY-----\n" + strings.Repeat("A", 64)

func TestPublicDirectoryIsPublishedOnlyIfNoCodeReadsIt(t *testing.T) {
	const advice = `set files = "public"`
	common := files{
		".gitignore":       ".vercel\n*.log",
		".vercelignore":    "draft*",
		"public/a.css":     "",
		"public/draft.txt": "",
		"public/debug.log": "",
		"public/id.json":   privateKey,
		"public/link":      "-> ../.gitignore",
	}
	script := common.with(files{"package.json": `{"dependencies": {"hono": "4"}}`, "index.js": fileReader})
	python := common.with(files{"app.py": "app = Flask()"})

	for _, project := range []files{script, python} {
		expectPacked(t, project, "files[a.css]", "public/debug.log (listed in .gitignore)", "public/id.json (may contain credentials)", `!"/public/debug.log":`)
	}

	expectPacked(t, script.with(files{"index.js": "app.use(login, express.static('public'));" + worker}), "files[]", "!"+advice)
	expectPacked(t, script.with(files{"index.js": "app.use(login, express.static(folder));" + worker}), "files[]", advice)
	expectPacked(t, python.with(files{"app.py": "app = Flask(); open('public/a.css')"}), "files[]", advice)
	expectPacked(t, python.with(files{"public/views.py": ""}), "files[]")
	expectPacked(t, files{"app.py": "app = Flask()", "public/a.css": ""}, "files[]", advice)
}

func TestNamedFilesAreBundledUnlessPrivate(t *testing.T) {
	project := files{
		"src/index.js": `import fs from 'node:fs'; import path, { join } from 'node:path';
			export default (name) => [path.join(__dirname, '..', 'parts', name), join(process.cwd(), 'data', 'a.csv'), path.resolve('b.txt'),
				fs.readFileSync('./c.txt'), fs.readFileSync('.env'), path.join(__dirname, '..'), fs.readFileSync('../outside.txt')]`,
		"parts/page.htm":   "",
		"parts/.gitignore": "local.*",
		"parts/local.htm":  "private text",
		"parts/tls.pem":    privateKey,
		"parts/link":       "-> ../unnamed.txt",
		"data/a.csv":       "",
		"b.txt":            "",
		"c.txt":            "",
		".env":             "private text",
		"unnamed.txt":      "private text",
		"../outside.txt":   "private text",
	}

	expectPacked(t, project, `"/parts/page.htm":`, `"/data/a.csv":`, `"/b.txt":`, `"/c.txt":`,
		"!"+base64.StdEncoding.EncodeToString([]byte("private text")), `!"/parts/tls.pem":`,
		".env (may contain credentials)", "parts/local.htm (listed in .gitignore)")
	expectPacked(t, project.with(files{"perigee.toml": "include = ['b.txt']"}), `!"/c.txt":`, "c.txt (not under include)", "!b.txt (not")
}

func TestProjectsWithMissingPartsAreRefused(t *testing.T) {
	for want, project := range map[string]files{
		"assets has no directory":   {"wrangler.json": `{"main": "a.js", "assets": {"run_worker_first": ["/a"]}}`, "a.js": worker, "index.html": ""},
		"services is not supported": {"vercel.json": `{"services": {"back": {"root": "back"}}}`},
		"has no function under api": {"vercel.json": `{"rewrites": [{"source": "/(.*)", "destination": "/index.html"}]}`},
	} {
		expectPacked(t, project, "refused", want)

		p, err := Load(project.write(t), Options{Dev: true})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := p.Pack(nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("under dev: got %v, want %q", err, want)
		}
	}

	guarded := files{"vercel.json": "{}", "requirements.txt": "", "api/index.py": "app = Flask()", "middleware.ts": ""}
	expectPacked(t, guarded, "refused", "middleware.ts cannot run")

	expectPacked(t, files{"requirements.txt": "", "api/index.py": "app = Flask()", "api/admin.py": "app = Flask()"}, "api/admin.py is not served")

	// These lack nothing.
	expectPacked(t, files{"api/a.py": "class handler(Base): pass", "index.html": "", "main.js": ""}, `"source":"api/a.py"`, "files[index.html main.js]")
	expectPacked(t, files{"vercel.json": `{"redirects": [{"source": "/", "destination": "https://example.com"}]}`}, "[]\nfiles[]")
	expectPacked(t, files{"wrangler.json": `{"main": "a.js", "assets": {"binding": "A"}}`, "a.js": worker}, "assets has no directory")
}

func TestUnsupportedPlatformsAreNamed(t *testing.T) {
	vite := files{"package.json": `{"devDependencies": {"vite": "7"}}`, "index.html": `<script type="module" src="/src/main.tsx">`, "src/main.tsx": ""}
	netlify := vite.with(files{"netlify/functions/a.js": ""})

	expectPacked(t, vite, "refused", "found no output of Vite")
	expectPacked(t, netlify, "refused", "Netlify")
	expectPacked(t, netlify.with(files{"server.js": worker}), "only server.js is deployed")
	expectPacked(t, files{"Cargo.toml": "", "wrangler.toml": "main = 'build/index.js'\nbuild.command = 'worker-build --release'"}, "refused", "workers-rs", `runtime = "v8"`)
}

func TestWrangler1NamesItsEntryPointUnderBuild(t *testing.T) {
	expectPacked(t, files{"wrangler.toml": "build.upload = {format = 'modules', main = './a.mjs'}", "dist/a.mjs": worker}, `"source":"dist/a.mjs"`, "[]\nfiles")
}

func TestNitroProjectRunsItsBuild(t *testing.T) {
	project := files{"nitro.config.ts": "", "server/index.ts": "", ".gitignore": ".output"}
	expectPacked(t, project, "refused", "build the project first")
	expectPacked(t, project.with(files{"server.js": worker}), "refused", "build the project first")

	built := project.with(files{nitroServer: fileReader, ".output/public/a.css": ""})
	expectPacked(t, built, `"source":".output/server/index.mjs"`, `"/.output/public/a.css":`)
	expectPacked(t, built.with(files{nitroBuildInfo: `{"preset": "aws-lambda"}`}), "refused", "NITRO_PRESET=node-server")
}

func TestServerlessVariables(t *testing.T) {
	const template = `
service: shop
custom:
  tables: {dev: small, prod: large}
  loop: ${self:custom.loop}${self:custom.loop}
  secrets: ${file(secrets.yml)}
provider:
  region: ${opt:region, 'eu-west-1'}
  environment: {V: %q}
functions: {f: {handler: h.run, events: [httpApi: 'GET /${self:service}']}}`

	for expression, want := range map[string]string{ // "" = refused
		"${self:service}-${opt:stage, self:provider.stage}": "shop-dev",
		"${self:custom.tables.${sls:stage}}":                "small",
		"${self:custom.none, 'a, b'} ${self:none, 5}":       "a, b 5",
		"${opt:name, ${self:service}}":                      "shop",
		"${aws:region}":                                     "eu-west-1",
		"${self:custom.none}":                               "",
		"${self:custom.loop}":                               "",
		"${self:custom.tables}":                             "",
		"${env:PASSWORD, 'test'}":                           "",
		"${self:custom.secrets.PASSWORD, 'test'}":           "",
	} {
		p, err := Load(files{"h.js": "", "serverless.yml": fmt.Sprintf(template, expression)}.write(t), Options{})
		if err != nil {
			if want != "" || !strings.Contains(err.Error(), "the variable V is computed") {
				t.Errorf("%s: %v", expression, err)
			}
		} else if env := p.Manifest.Env; want == "" || env["V"] != want || env["AWS_REGION"] != "eu-west-1" {
			t.Errorf("%s: got %v, want %q", expression, env, want)
		}
	}

	expectPacked(t, files{"h.js": "", "serverless.yml": fmt.Sprintf(template, "${opt:a, ''}${opt:b, ''}")}, `"V":""`)

	project := files{"h.js": "", "serverless.yml": fmt.Sprintf(template, "${sls:stage}")}
	expectPacked(t, project, "values of the stage dev")
	expectPacked(t, serverlessProject("custom: {closed: {dev: false, prod: true}}", "", "private: '${self:custom.closed.${sls:stage}}'"), "refused", "would be public")
}
