package project

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// files maps paths to contents. A content of "-> TARGET" makes a symbolic link.
type files map[string]string

const (
	worker    = "export default { fetch() {} }"
	broadcast = "const all = new Set(); export default () => { all.add(new WebSocketPair()[1]); for (const socket of all) socket.send('joined') }"
)

func (f files) write(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "My_App")
	now := time.Now() // otherwise the order of the map decides whether a build's output is older than its source
	for name, text := range f {
		file := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(file), 0o755)
		if target, isLink := strings.CutPrefix(text, "-> "); isLink {
			err = errors.Join(err, os.Symlink(target, file))
		} else {
			err = errors.Join(err, os.WriteFile(file, []byte(text), 0o644), os.Chtimes(file, now, now))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// describe packs a project and returns its manifest, warnings, declarations and static files, and its script.
func describe(path string) (summary, script string, err error) {
	p, err := Load(path, Options{})
	if err != nil {
		return "", "", err
	}
	archive, err := p.Pack(nil)
	if err != nil {
		return "", "", err
	}
	var published []string
	for r := tar.NewReader(archive.Open()); ; {
		h, err := r.Next()
		if err != nil {
			break
		}
		if name, ok := strings.CutPrefix(h.Name, "files/"); ok {
			published = append(published, name)
		} else if h.Name == "app/source.js" {
			text, _ := io.ReadAll(r) // the archive is in memory
			script = string(text)
		}
	}
	manifest, err := json.Marshal(p.Manifest)
	return fmt.Sprintf("%s\n%s\nfiles%s", manifest, archive.Notes, published), p.Declarations(p.Dir) + script, err
}

func TestManifestIsDerivedForEachProjectKind(t *testing.T) {
	for name, tt := range map[string]struct {
		files files
		path  string
		want  []string // a leading "!" means that the text must be absent
	}{
		"wrangler with a manifest": {files{
			"wrangler.jsonc": "\ufeff" + `{"name": "Shop_1", "main": "src/index.ts", "vars": {"A": "1", "B": "1", "J": [1]}, "d1_databases": [], "limits": {"cpu_ms": 1, "subrequests": 1},
				"kv_namespaces": [{"binding": "USER_DATA"}], "triggers": {"crons": ["0 1 * * 2-6/2,1"]}, "ai": {"binding": "AI"},
				"queues": {"producers": [{"binding": "OUT", "queue": "mail"}], "consumers": [{"queue": "jobs", "max_retries": 0}]},} // end`,
			"perigee.toml": "env.B = '2'\r\nplacement.residency = ['eu27']\r\nwrangler = {ignore = ['AI'], queues = {mail = 'mailer'}}",
			".dev.vars":    "TOKEN=local-value", "src/index.ts": worker,
		}, "src/index.ts", []string{`"name":"shop-1"`, `"env":{"A":"1","B":"2","J":"[1]"}`, `"user-data":{}`, `0 1 * * 1-5/2,0`, `"retry":-1,"batch":10`, "fn:mailer", "eu27",
			"limits.subrequests is ignored", ".dev.vars sets TOKEN", "!local-value", `"USER_DATA": Perigee.KVNamespace`, `"JOBS": Perigee.Queue`}},
		"python reference":         {files{"perigee.toml": "source = 'shop.web:api'", "src/shop/web.py": "", ".env": ""}, "", []string{`"source":"src/shop/web.py"`, "credentials): .env"}},
		"python file in a package": {files{"manage.py": "", "site1/__init__.py": "", "site1/wsgi.py": ""}, "site1/wsgi.py", []string{`"source":"site1/wsgi.py"`, `"name":"my-app"`}},
		"python with a front end":  {files{"requirements.txt": "", "app.py": "", "src/index.js": ""}, "", []string{`"source":"app.py"`}},
		"broadcast":                {files{"index.js": broadcast}, "", []string{"no client would hear another"}},
		"single instance":          {files{"index.js": broadcast, "perigee.toml": "isolation = 'single'"}, "", []string{"!no client would hear another", "start.resident"}},
		"without a socket":         {files{"index.js": worker}, "", []string{"!mailbox.next"}},
		"NODE_ENV": {files{
			"perigee.toml": "env = {NODE_ENV = 'staging'}", "index.js": "export default () => new Response(process.env.NODE_ENV)",
		}, "", []string{`Response("staging")`}},
		"wrangler environment": {files{
			"wrangler.toml": "name = 'a'\nmain = 'a.js'\nvars.TOP = '1'\nai.binding = 'AI'\n[env.test]\ndefine.MODE = '\"from-define\"'",
			"perigee.toml":  "wrangler.environment = 'test'", "a.js": "import q from './q.sql'; export default () => MODE + q", "q.sql": "select 42",
		}, "", []string{`"name":"a-test"`, `!"TOP"`, "from-define", "select 42"}},
		"generated configuration": {files{
			"wrangler.json": `{"main": "missing.ts"}`, ".wrangler/deploy/config.json": `{"configPath": "../../dist/server/wrangler.json"}`,
			"dist/server/wrangler.json": `{"main": "index.js", "assets": {"directory": "../client"}, "topLevelName": "x"}`, "dist/server/index.js": worker, "dist/client/a.txt": "",
		}, "", []string{`"source":"dist/server/index.js"`, "[]\nfiles[a.txt]"}},
		"assets only": {files{
			"wrangler.json": `{"assets": {"directory": "."}}`, ".assetsignore": "\ufeff*.MAP\r\n!keep.map\r\n/top\r\ntmp/\r\n_headers\r\nwrangler.json", ".dev.vars": "",
			"a.map": "", "d/keep.map": "", "top": "", "d/top": "", "tmp": "", "d/tmp/a": "", "_headers": "", "_worker.js/index.js": "",
		}, "", []string{"files[_headers d/keep.map d/top tmp]", `"name":"my-app"`}},
		"pages": {files{"wrangler.toml": "pages_build_output_dir = 'dist'", "dist/_worker.js/index.js": worker, "dist/404.html": "", "dist/_routes.json": `{"include": ["/*"], "exclude": ["/s/*"]}`},
			"", []string{`"404-page","run_worker_first":["/*","!/s/*"]`, "files[404.html]"}},
		"plain files keep their rules": {files{"perigee.toml": "name = 'a'\nsource = 'a.js'\nfiles = 'p'", "a.js": worker, "p/.assetsignore": "b", "p/a": "", "p/b": ""}, "", []string{"!html_handling", "files[a]"}},
		"another file of a project":    {files{"wrangler.json": `{"name": "a", "main": "a.js"}`, "tools/b.js": worker}, "tools/b.js", []string{`"name":"b"`}},
		"pnpm workspace": {files{
			"pnpm-workspace.yaml": "packages: ['apps/*', lib]", "lib/index.js": "export default 'from-lib'", "apps/web/dist/a.txt": "", "apps/api/node_modules/lib": "-> ../../../lib",
			"apps/api/wrangler.json": `{"main": "a.js", "assets": {"directory": "../web/dist"}}`, "apps/api/a.js": "export { default } from 'lib'",
		}, "apps/api", []string{"from-lib", "files[a.txt]"}},
		"npm workspace with a dual package": {files{
			"package.json": `{"workspaces": {"packages": ["./a"]}}`, "a/package.json": "{}", "a/src/index.cjs": "module.exports = require('dual')",
			"node_modules/dual/package.json": `{"exports": {"import": "./m.mjs", "require": "./c.js"}}`, "node_modules/dual/m.mjs": "export default 'from-esm'", "node_modules/dual/c.js": "module.exports = 'from-cjs'",
		}, "a/src/index.cjs", []string{"from-cjs", "!from-esm"}},
		"start script": {files{"package.json": `{"scripts": {"start": "A=1 node -r ./index.js ./bin/www"}}`, "index.js": "", "api/routes.js": "", "bin/www": "#!/usr/bin/env node\nif (require.main === module) start()"},
			"", []string{`"source":"bin/www"`, "if (true  "}},
		"deno vendor": {files{
			"deno.jsonc": `{"imports": {"@std/x": "jsr:@std/x@^1"}}`, "main.ts": "import 'jsr:@a/b/c.d.ts'; export * from '@std/x/sub'; export * from 'npm:p@1'",
			"vendor/jsr.io/@std/x/1.2.0_meta.json": `{"exports": {"./sub": "./s.ts"}}`, "vendor/jsr.io/@std/x/2.0.0_meta.json": "{}", "vendor/jsr.io/@std/x/1.2.0/s.ts": "export const a = 'from-jsr'",
			"node_modules/p/package.json": `{"version": "2.0.0"}`, "node_modules/.deno/p@1.1.0/node_modules/p/package.json": `{"version": "1.1.0"}`, "node_modules/.deno/p@1.1.0/node_modules/p/index.js": "export const b = 'from-npm'",
		}, "", []string{"from-jsr", "from-npm"}},
		"deno URL imports": {files{ // as `deno install --vendor` stores them
			"main.ts": "export * from 'https://a.example/latest'", "vendor/manifest.json": `{"modules": {"https://a.example/latest": {"headers": {"location": "/Pkg@1.0/mod?target=deno"}}}}`,
			"vendor/a.example/#pkg@1.0_cf56a/#mod_a2028.ts": "export * from './Dep.ts'", "vendor/a.example/#pkg@1.0_cf56a/#dep_23c73.ts": "export const a = 'from-url'",
		}, "", []string{"from-url"}},
		"supabase":              {files{"supabase/functions/f/index.ts": "export * from '../_shared/a.ts'", "supabase/functions/_shared/a.ts": "export const a = 'from-shared'", "supabase/config.toml": "functions.f.verify_jwt = false"}, "supabase/functions/f", []string{"from-shared"}},
		"vercel without public": {files{"api/a.js": worker, "api/_lib.js": "syntax error", "index.html": "", "package.json": "{}", ".vercelignore": "notes", "notes": ""}, "", []string{"files[index.html]"}},
		"vercel builds":         {files{"vercel.json": `{"builds": [{"src": "a.js", "use": "@vercel/node"}, {"src": "p/**", "use": "@vercel/static"}]}`, "a.js": worker, "p/d/a.css": "", "lib/b.js": ""}, "", []string{"files[p/d/a.css]"}},
		"serverless": {files{"h.js": "", "serverless.yml": "service: s\nfunctions:\n  f:\n    handler: h.run\n    environment: {V: 1.0}\n    events:\n    - schedule: rate(2 hours)\n    - schedule: cron(0 8 ? * 2 *)\n    - sqs: arn:aws:sqs:r:1:Jobs"},
			"", []string{`"V":"1.0"`, "0 */2 * * *", "0 8 * * 1", `"queue":"jobs"`}},
	} {
		t.Run(name, func(t *testing.T) {
			summary, script, err := describe(filepath.Join(tt.files.write(t), tt.path))
			if err != nil {
				t.Fatal(err)
			}
			for _, want := range tt.want {
				if text, absent := strings.CutPrefix(want, "!"); strings.Contains(summary+script, text) == absent {
					t.Errorf("want %s in\n%s", want, summary)
				}
			}
		})
	}
}

func TestUnsupportedProjectsAreRejectedWithReason(t *testing.T) {
	wrangler := func(keys string) files {
		return files{"wrangler.json": `{"main": "a.js", ` + keys + "}", "a.js": worker, "../outside/a": "", "link": "-> ../outside"}
	}
	sam := func(properties string) files {
		return files{"a.js": "", "template.yaml": "Resources: {F: {Type: 'AWS::Serverless::Function', Properties: {Handler: a.h, " + properties + "}}}"}
	}
	for want, project := range map[string]files{
		"cannot find the module":          {"perigee.toml": "source = 'shop:app'"},
		"use pydantic==":                  {"app.py": "", "lib/pydantic_core-2.1.0.dist-info/METADATA": ""},
		"several Go programs":             {"go.mod": "", "cmd/a/main.go": "func main() {}", "cmd/b/main.go": "func main() {}"},
		"Workflow FLOW: it needs a name":  wrangler(`"workflows": [{"binding": "FLOW"}]`),
		"NEW needs future_product":        wrangler(`"future_product": [{"binding": "NEW"}]`),
		"wrangler.queues.q":               wrangler(`"queues": {"producers": [{"binding": "Q", "queue": "q"}]}`),
		"triggers.crons":                  wrangler(`"triggers": {"crons": ["0 0 L * *"]}`),
		"vars: unexpected JSON array":     wrangler(`"vars": [1]`),
		"line 1, column":                  wrangler(`oops`),
		"is outside the project":          wrangler(`"assets": {"directory": "link"}`),
		"build the project first":         wrangler(`"assets": {"directory": "dist"}`),
		"assets.html_handling":            wrangler(`"assets": {"directory": ".", "html_handling": "x"}`),
		"outside of the project's folder": {"package.json": "{}", "index.js": "import '../a.js'", "../a.js": "", "../package.json": `{"workspaces": ["other"]}`},
		"decorator metadata":              {"package.json": `{"dependencies": {"@nestjs/core": "1"}}`, "src/main.ts": "import '@nestjs/core'"},
		"deno install":                    {"main.ts": "import 'jsr:@std/x'"},
		"version 2.0.0 is installed":      {"main.ts": "import 'npm:p@1'", "node_modules/p/package.json": `{"version": "2.0.0"}`},
		"container.image":                 {"package.json": `{"dependencies": {"next": "1"}, "scripts": {"start": "next start"}}`},
		"the variable T is computed":      sam("Environment: {Variables: {T: !Ref Table}}"),
		"would be public":                 sam("Events: {E: {Type: Api, Properties: {Auth: {Authorizer: A}}}}"),
		"S3 events are not supported":     sam("Events: {E: {Type: S3}}"),
		"that divides an hour":            sam("Events: {E: {Type: Schedule, Properties: {Schedule: rate(7 minutes)}}}"),
		"no perigee.toml":                 {"api/server.go": "", "go.mod": "", "cmd/perigee/main.go": "func main() {}"},
		"entry point of the Python":       {"requirements.txt": "", "util.py": ""},
	} {
		if _, _, err := describe(project.write(t)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}

func TestLocalReadsAreSuggestedToWorkersKVProjectsUntilTheyChoose(t *testing.T) {
	const kv = `, "kv_namespaces": [{"binding": "LINKS"}]`
	for _, c := range []struct {
		bindings, manifest string
		want               bool
	}{
		{kv, "", true}, {kv, "reads = 'local'", false}, {kv, "reads = 'primary'", false}, {kv, "state.links.reads = 'local'", false}, {"", "[state.links]", false},
	} {
		p, err := Load(files{
			"wrangler.json": `{"name": "short", "main": "index.js"` + c.bindings + "}", "perigee.toml": c.manifest, "index.js": "export default {}",
		}.write(t), Options{})
		if err != nil {
			t.Fatal(err)
		}
		if hint := p.LocalReadsHint(); strings.Contains(hint, `reads = "local"`) != c.want {
			t.Errorf("%+v: %q", c, hint)
		}
	}
}
