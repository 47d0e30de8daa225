package project

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func startedWith(script string) files {
	return files{"package.json": fmt.Sprintf(`{"scripts": {"start": %q}}`, script), "server.js": listeningServer}
}

// withManifest adds a perigee.toml.
func (f files) withManifest(lines string) files {
	return f.with(files{"perigee.toml": lines})
}

// expectStartup is expectPacked without the bundling, for languages that need tools.
func expectStartup(t *testing.T, project files, wants ...string) {
	t.Helper()
	p := loadOrFail(t, project.write(t), Options{})
	m := p.Manifest
	got := fmt.Sprintf("entry=%s:%s env=%v args=%q release=%q %s", p.entryFile, p.pythonAppAttribute, m.Env, m.Args, m.Release, slices.Concat(p.refusals, p.start.warnings))
	for _, want := range wants {
		if text, absent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == absent {
			t.Errorf("want %s in\n%s", want, got)
		}
	}
}

func TestStartScriptIsAppliedOrRefused(t *testing.T) {
	project := startedWith("node migrate.js && SIGNUP=closed node -r ./setup.js --conditions=x server.js --read-only").
		with(files{"migrate.js": "", "setup.js": "globalThis.a = 'from-preload'"})

	expectPacked(t, project, "refused", `add release = "node migrate.js"`, "`--conditions=x`", `source = "server.js"`)
	expectPacked(t, project.withManifest("source = 'server.js'"), "refused", `add release = "node migrate.js"`)
	expectPacked(t, project.withManifest("source = 'server.js'\nrelease = ''"), `"SIGNUP":"closed"`, "from-preload", `["--read-only"]`, "`--conditions=x`")
	expectPacked(t, project.withManifest("source = 'server.js'\nrelease = 'node migrate.js'\nenv.SIGNUP = 'open'"), `"SIGNUP":"open"`, "!does not run")
	expectPacked(t, project.withManifest("source = 'other.js'").with(files{"other.js": worker}), "\n[]\n", "!SIGNUP", "!from-preload")
}

func TestVariablesOfAnEnvFileAreRequired(t *testing.T) {
	values := files{".env.live": "PORT=3000\nLOGIN=on"}
	for _, script := range []string{"node --env-file=.env.live server.js", "dotenvx run -f .env.live -- node server.js"} {
		project := startedWith(script).with(values)
		expectPacked(t, project, "refused", `secrets = ["LOGIN"]`)
		for _, line := range []string{`secrets = ["LOGIN"]`, "secrets = []", "env.LOGIN = 'on'"} {
			expectPacked(t, project.withManifest(line), "!is not applied")
		}
		expectPacked(t, startedWith(script), "is not applied")
	}
	expectPacked(t, startedWith("node --env-file-if-exists=.env.live server.js").with(values), "is not applied")
}

func TestVariablesThatDotenvWouldLoadAreRequired(t *testing.T) {
	project := files{
		"index.js":                     "import 'dotenv'; globalThis.key = process.env.SESSION_KEY ?? 'dev';" + listeningServer,
		"node_modules/dotenv/index.js": "globalThis.loaded = true",
		".env":                         "PORT=3000\nSESSION_KEY=x\nUNUSED_KEY=y",
	}
	expectPacked(t, project, "refused", `secrets = ["SESSION_KEY"]`)
	expectPacked(t, project.withManifest("env.SESSION_KEY = 'z'"), "!reads no .env")
	expectPacked(t, project.withManifest("secrets = []"), "!reads no .env")
}

func TestWorkerThatTheStartScriptRunsIsNotPublished(t *testing.T) {
	project := startedWith("node server.js").with(files{"Procfile": "worker: npm start"})
	expectPacked(t, project, "refused", "would become public", `source = "server.js"`)
	expectPacked(t, project.withManifest("source = 'server.js'"), "!would become public")
}

func TestOrdinaryStartScriptsGetNoWarning(t *testing.T) {
	for _, script := range []string{
		"node server.js", "node server", "NODE_ENV=production node --enable-source-maps server.js", "nodemon --watch src server.js",
		"tsx watch server.js", "node dist/server.js", "wrangler dev", "npx serve .", "vercel dev", "deno run --allow-net --allow-env server.js", "bun run --hot server.js",
	} {
		expectStartup(t, startedWith(script), `entry=server.js: env=map[] args=[] release="" []`)
	}
}

func TestDevScriptOnlyNamesTheEntryPoint(t *testing.T) {
	const dev = `"dev": "NODE_ENV=development node web.js"`
	expectStartup(t, files{"package.json": `{"scripts": {` + dev + `}}`, "web.js": ""}, "entry=web.js: env=map[]", " []")
	expectStartup(t, files{"package.json": `{"scripts": {"start": "npm run dev", ` + dev + `}}`, "web.js": ""}, "entry=web.js: env=map[]", "(NODE_ENV) are not applied")
}

func TestProcfileSelectsTheServer(t *testing.T) {
	project := files{"Procfile": "web: node web/shop.js\nworker: node worker.js", "package.json": "{}", "web/shop.js": "", "worker.js": ""}
	expectStartup(t, project, "entry=web/shop.js", "the process worker")
	expectStartup(t, project.with(files{"requirements.txt": "", "app.py": ""}), "entry=web/shop.js")
	expectStartup(t, project.withManifest("source = 'worker.js'"), "entry=worker.js", " []")

	expectPacked(t, project.with(files{"Procfile": "worker: node worker.js"}), "refused", "has no web process")
	expectPacked(t, project.with(files{"Procfile": "web: ./run\nworker: node worker.js"}), "refused", "./run")
}

func TestStartCommandsOfPythonAndGo(t *testing.T) {
	python := files{"requirements.txt": "", "app.py": "", "site/web.py": "app = Flask(__name__)"}
	for line, want := range map[string][]string{
		"MODE=live gunicorn -w 4 --chdir site web:app": {"entry=site/web.py:app env=map[MODE:live]", " []"},
		"cd site && uvicorn web:app --root-path /a":    {"entry=site/web.py:app", "`--root-path /a`"},
		"python site/web.py":                           {"entry=site/web.py:", " []"},

		"gunicorn site.web:app -w ${WORKERS:-2} --timeout=$LIMIT": {"entry=site/web.py:app", " []"},
		"gunicorn app:app --preload $OPTIONS":                     {"$OPTIONS` of the start command"},

		"flask db upgrade; flask translate && gunicorn app:app":   {`add release = "flask db upgrade"`, "`flask translate`"},
		"sh -c './manage.py migrate && gunicorn site.web:app'":    {"`./manage.py migrate`"},
		"bin/start.sh\nworker: rq worker\n# old: rq worker --old": {"`bin/start.sh`", "`rq worker`", "!--old"},
	} {
		expectStartup(t, python.with(files{"Procfile": "web: " + line}), want...)
	}

	const main = "func main() {}"
	golang := files{"go.mod": "module shop\n", "cmd/jobs/main.go": main, "cmd/web/main.go": main}
	for _, program := range []string{"bin/web", "go run ./cmd/web"} {
		project := golang.with(files{"Procfile": fmt.Sprintf("web: MODE=live %s serve -p $PORT\nrelease: %[1]s migrate", program)})
		expectStartup(t, project, `entry=cmd/web/main.go: env=map[MODE:live] args=["serve" "-p" "8080"] release="migrate" []`)
		expectStartup(t, project.withManifest("args = []"), "args=[]")
	}
}

func TestServerGetsPort(t *testing.T) {
	project := files{"server.js": "require('node:http').createServer().listen(process.env.PORT)"}
	expectPacked(t, project, `"PORT":"8080"`)
	expectPacked(t, project.withManifest("env.PORT = '1'"), `"PORT":"1"`)
	expectPacked(t, files{"index.js": worker}, `!"PORT":`)
}

const renderService = `
services:
  - type: web
    name: ledger
    startCommand: node web.js
    preDeployCommand: node migrate.js
    envVars: [{key: COOKIE_KEY, generateValue: true}, {key: THEME, value: dark}]
  - {type: cron, name: nightly, startCommand: node nightly.js}
`

var renderProject = files{"render.yaml": renderService, "web.js": worker, "index.js": worker, "migrate.js": ""}

func TestBlueprintIsAppliedOrNamed(t *testing.T) {
	expectPacked(t, renderProject, `"source":"web.js"`, `"secrets":["COOKIE_KEY"]`, `"release":"node migrate.js"`, `"THEME":"dark"`, "the process nightly")
	expectPacked(t, renderProject.withManifest("release = ''\nsecrets = []\nenv.THEME = ''"), `!"secrets"`, "!migrate.js", "omits the secret COOKIE_KEY", `"THEME":""`)

	fly := files{"fly.toml": "deploy.release_command = 'npx prisma migrate deploy'\nhttp_service.internal_port = 3000", "index.js": worker}
	expectPacked(t, fly, "refused", "`npx prisma migrate deploy` cannot run")
	expectPacked(t, fly.withManifest("release = ''"), `!"release"`)
	expectPacked(t, wranglerProject(`"name": "a"`).with(files{"render.yaml": renderService}), "!render.yaml", "!COOKIE_KEY")
}

func TestSecretsOfABlueprintAreNamedOnce(t *testing.T) {
	project := files{"index.js": worker, "render.yaml": "services: [{type: web, envVars: [{key: A, sync: false}, {key: B, sync: false}, {key: C, sync: false}]}]"}
	if choice := loadOrFail(t, project.write(t), Options{}).Choice; !strings.Contains(choice, "using the secrets A, B, C") {
		t.Errorf("got %q", choice)
	}
	expectPacked(t, project.withManifest("secrets = ['B']"), `"secrets":["B"]`, "omits the secrets A, C:")
}

func TestVariablesThatTheBuildLacksAreNamed(t *testing.T) {
	t.Setenv("VITE_IN_SHELL", "1")
	project := files{
		"render.yaml": `services:
  - {type: web, envVars: [{key: VITE_API, value: a}, {key: CMS_TOKEN, sync: false}, {key: VITE_IN_SHELL, value: a}, {key: VITE_IN_FILE, value: a}]}`,
		".env.production": "VITE_IN_FILE=1",
		"out/index.html":  "",
	}
	expectStartup(t, project.withManifest("files = 'out'\nbuild = 'make'"), "the build does not get VITE_API, CMS_TOKEN, so")
	expectStartup(t, project.withManifest("files = 'out'\nbuild = 'VITE_API=b CMS_TOKEN=c make'"), " []")
	expectStartup(t, project.withManifest("files = 'out'"), " []")
	expectStartup(t, project.withManifest("build = 'make'").with(files{"index.js": worker}), "the build does not get VITE_API, so")
}

func TestServicesInOtherDirectoriesAreNamed(t *testing.T) {
	const want = "other directories (apps/api, web): deploy each as its own function, as with `perigee deploy apps/api`"
	project := files{"render.yaml": "services: [{type: web, rootDir: apps/api}, {type: cron, rootDir: apps/api/}, {type: web, rootDir: web}]"}
	expectPacked(t, project, "refused", want)
	expectPacked(t, project.with(files{"index.js": worker}), want)
	expectPacked(t, project.with(files{"vercel.json": `{"outputDirectory": "build"}`}), "refused", want)
}

func TestPrivateServiceIsNotPublished(t *testing.T) {
	project := renderProject.with(files{"render.yaml": strings.Replace(renderService, "type: web", "type: pserv", 1)})
	expectPacked(t, project, "refused", "type: pserv", "\n    private = true\n")
	expectPacked(t, project.withManifest("private = true"), "!pserv")
	expectPacked(t, project.withManifest("private = false"), "!pserv")
	expectPacked(t, renderProject.with(files{"render.yaml": "services: ["}), "refused", "render.yaml")
}

func TestDevNeedsNoSecretOfABlueprint(t *testing.T) {
	for local, want := range map[string][]string{"": nil, "COOKIE_KEY=a": {"COOKIE_KEY"}} {
		p := loadOrFail(t, renderProject.with(files{".env": local}).write(t), Options{Dev: true})
		if !slices.Equal(p.Manifest.Secrets, want) {
			t.Errorf("with %q, the secrets are %q", local, p.Manifest.Secrets)
		}
	}
}

func TestWranglerFileWithoutMainFindsItsProgram(t *testing.T) {
	unnamed := files{"wrangler.toml": "name = 'board'\nvars.A = '1'"}
	scripted := unnamed.with(files{"package.json": `{"scripts": {"deploy": "wrangler deploy --minify lib/w.ts"}}`, "lib/w.ts": worker})
	expectPacked(t, scripted, `"source":"lib/w.ts"`, `"A":"1"`)

	nuxt := builtWith("nuxt", "", unnamed)
	expectPacked(t, nuxt, "refused", buildFirstAdvice)
	expectPacked(t, nuxt.with(files{nitroServer: listeningServer}), `"source":".output/server/index.mjs"`, `"A":"1"`)
	expectPacked(t, nuxt.with(files{"dist/a.txt": ""}), "refused", "set source", "!build the project first")
}

func TestSecondServerIsNoWorker(t *testing.T) {
	servers := files{"package.json": "{}", "shop.js": listeningServer, "admin.js": listeningServer}
	render := servers.with(files{"render.yaml": `services:
  - {type: web, name: shop, startCommand: node shop.js}
  - {type: web, name: admin, startCommand: node admin.js}`})
	expectStartup(t, render, "entry=shop.js", "`perigee deploy --name admin`", "!queue")
	if p := loadOrFail(t, render.write(t), Options{Name: "admin"}); p.entryFile != "admin.js" {
		t.Errorf("the advised command serves %s", p.entryFile)
	}

	fly := servers.with(files{"fly.toml": `processes = {shop = "node shop.js", admin = "node admin.js"}
http_service.processes = ["shop"]
services = [{processes = ["admin"], ports = [{port = 8443}]}]`})
	expectStartup(t, fly, "the service admin is not part", "!--name", "!queue")
}

func TestFolderOfTheConfigPackageIsDeployed(t *testing.T) {
	project := files{
		"index.js":                     "import 'config';" + listeningServer,
		"node_modules/config/index.js": "require('node:fs').readdirSync(process.env.NODE_CONFIG_DIR ?? 'config')",
		"config/production.json":       `{"signup": "closed"}`,
	}
	expectPacked(t, project, "config/production.json")
	expectPacked(t, project.withManifest("include = []"), "not under include")
}
