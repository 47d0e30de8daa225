package project

import (
	"strings"
	"testing"
)

var twoServers = files{"package.json": `{"scripts": {"start": "node demo.js"}}`, "demo.js": worker, "web.js": worker, "migrate.js": ""}

func TestStartCommandThatIsNotUnderstoodIsRefused(t *testing.T) {
	for _, line := range []string{
		"node web.js & node demo.js", "node web.js & oauth2-proxy --upstream :3000", "sh -c 'node web.js & wait'",
		"npm start --prefix backend", "npm --workspace=api start", "pnpm -F api start", "yarn workspace api start", "cd api && npm start",
		"bun --cwd api start", "npx --prefix=api node web.js", "pm2-runtime web.js", "./start.sh", "node web.js --to $HOST",
	} {
		project := twoServers.with(files{"Procfile": "web: " + line})
		expectPacked(t, project, "refused", "Procfile: ", "source", "container.image")
		expectPacked(t, project.withManifest("source = 'web.js'"), `"source":"web.js"`)

		if _, err := loadOrFail(t, project.write(t), Options{Dev: true}).Pack(nil); err != nil {
			t.Errorf("perigee dev with %s: %v", line, err)
		}
	}
}

func TestConfirmingLinesKeepTheDetectedFiles(t *testing.T) {
	project := startedWith("forever server.js").with(files{"views/a.ejs": "", "server.js": fileReader})
	_, _, refusal := describe(project.write(t))
	if refusal == nil {
		t.Fatal("the guess was accepted")
	}

	lines, _, _ := strings.Cut(printedLines(refusal), "    name")
	if m := loadOrFail(t, project.withManifest(lines).write(t), Options{}).Manifest; m.Source != "server.js" || len(m.Include) != 1 {
		t.Errorf("got %+v with the lines\n%s", m, lines)
	}
}

func TestReleaseScriptOfAnotherPackageIsRefused(t *testing.T) {
	project := files{"package.json": `{"scripts": {"migrate": "node reset.js"}}`, "reset.js": "", "index.js": worker}
	expectPacked(t, project.with(files{"Procfile": "release: npm run migrate --silent"}), `"release":"npm run migrate --silent"`)
	expectPacked(t, project.with(files{"Procfile": "release: npm run migrate --prefix backend"}), "refused", "does not run a file")
}

func TestCommandsOfImagesAndRailwayApplyWithConsent(t *testing.T) {
	const dockerfile = "FROM node\nCOPY . .\nCMD [\"node\", \"web.js\", \"--read-only\"]"
	old, _ := deployOver(t, nil, twoServers)
	for name, added := range map[string]files{
		"Fly":          {"fly.toml": flyService, "Dockerfile": dockerfile},
		"App Engine":   {"app.yaml": "runtime: nodejs22\nentrypoint: node web.js --read-only"},
		"Nixpacks":     {"nixpacks.toml": "start.cmd = 'node web.js --read-only'"},
		"Fly's cmd":    {"fly.toml": flyService + "experimental.cmd = ['node', 'web.js', '--read-only']"},
		"Render":       {"render.yaml": "services: [{type: web, runtime: docker}]", "Dockerfile": dockerfile},
		"heroku.yml":   {"heroku.yml": "release: {command: [node migrate.js]}\nrun: {web: node web.js --read-only}"},
		"railway.json": {"railway.json": `{"deploy": {"startCommand": "node web.js --read-only", "preDeployCommand": ["node migrate.js"]}}`},
		"railway.toml": {"railway.toml": "deploy.preDeployCommand = 'node migrate.js'", "Dockerfile": dockerfile},
	} {
		project := twoServers.with(added)
		expectPacked(t, project, `"source":"web.js"`, `["--read-only"]`)

		_, refusal := deployOver(t, old, project)
		if refusal == nil || printedLines(refusal) != "    adopt.commands = true\n" {
			t.Errorf("%s: got %v", name, refusal)
		}
		m, err := deployOver(t, old, project.withManifest("adopt.commands = true"))
		if hasRelease := strings.Contains(name, "."); err != nil || (m.Release == "node migrate.js") != hasRelease {
			t.Errorf("%s, accepted: got %q, %v", name, m.Release, err)
		}
		if m, err := deployOver(t, old, project.withManifest("adopt.commands = false")); err != nil || m.Source != "demo.js" || m.Release != "" {
			t.Errorf("%s, declined: got %+v, %v", name, m, err)
		}
	}

	same := twoServers.with(files{"fly.toml": flyService, "Dockerfile": "FROM node\nENV NODE_ENV=production\nCMD npm start"})
	if _, err := deployOver(t, old, same); err != nil {
		t.Errorf("a Dockerfile that runs the start script: %v", err)
	}
}

func TestDockerfileAloneAppliesOnlyWithoutAnotherCommand(t *testing.T) {
	project := twoServers.with(files{"Dockerfile": "FROM node\nENV SIGNUP=closed\nCMD node web.js"})
	expectPacked(t, project, `"source":"demo.js"`, "!SIGNUP")
	expectPacked(t, project.with(files{"package.json": "{}"}), `"source":"web.js"`, `"SIGNUP":"closed"`)
	expectPacked(t, project.with(files{"package.json": "{}", "Procfile": "worker: node web.js"}), "refused", "has no web process")

	entrypoint := files{"index.js": worker, "Dockerfile": "FROM node\nENTRYPOINT [\"/entry.sh\"]\nCMD node index.js"}
	expectPacked(t, entrypoint, "refused", "/entry.sh", `source = "index.js"`, "docker build")
}

func TestUnreadableFileOrImageIsRefused(t *testing.T) {
	for name, text := range map[string]string{
		"railway.json": "{", "heroku.yml": "run: [", "render.yaml": "services: [{type: web, startCommand: [a]}]",
		"fly.toml": flyService + "build.image = 'shop:1'",
	} {
		project := twoServers.with(files{name: text})
		expectPacked(t, project, "refused", name, "source")
		expectPacked(t, project.withManifest("source = 'web.js'"), `"source":"web.js"`)
	}
	expectPacked(t, twoServers.with(files{"fly.toml": "["}).withManifest("private = false"), "refused", "fly.toml")
}

func TestSeveralRenderServicesNeedAChoice(t *testing.T) {
	project := twoServers.with(files{"render.yaml": `services:
  - {type: web, name: staging, startCommand: node web.js, preDeployCommand: node migrate.js, envVars: [{key: MODE, value: trial}]}
  - {type: web, name: live, startCommand: node web.js, envVars: [{key: MODE, value: real}]}`})
	expectPacked(t, project, "refused", "(staging, live)")
	expectPacked(t, project.withManifest("source = 'web.js'"), "refused", "set release", "adopt.variables = false")
	expectPacked(t, project.withManifest("source = 'web.js'\nrelease = ''\nadopt.variables = false"), "!MODE", `!"release"`)
	expectPacked(t, project.withManifest("name = 'live'"), `"MODE":"real"`, `!"release"`)
}

func TestRenderSitePublishesOnlyItsDirectory(t *testing.T) {
	project := files{
		"render.yaml": "services: [{type: web, runtime: static, staticPublishPath: ./site}]",
		"index.html":  "", "prices.csv": "", "site/index.html": "", "site/a.css": "",
	}
	expectPacked(t, project, "files[a.css index.html]")
	expectPacked(t, project.with(files{"index.js": worker, "package.json": "{}"}), "files[a.css index.html]", `!"source"`)
}

func TestProductionSettingsOfRailwayReplaceTheOthers(t *testing.T) {
	for name, text := range map[string]string{
		"railway.json": `{"deploy": {"startCommand": "node demo.js", "healthcheckPath": "/up", "preDeployCommand": ["node demo.js"]},
			"environments": {"production": {"deploy": {"startCommand": "node web.js", "preDeployCommand": "node migrate.js"}}}}`,
		"railway.toml": `deploy = {startCommand = "node demo.js", healthcheckPath = "/up", preDeployCommand = ["node demo.js"]}
			[environments.production.deploy]
			startCommand = "node web.js"
			preDeployCommand = "node migrate.js"
			[environments.pr.deploy]
			startCommand = "node demo.js"`,
	} {
		expectPacked(t, twoServers.with(files{name: text}), `"source":"web.js"`, `"health":"/up"`, `"release":"node migrate.js"`)
	}
}

func TestSchedulesThatWouldNotRunAreRefused(t *testing.T) {
	for _, added := range []files{
		{"railway.json": `{"deploy": {"cronSchedule": "0 3 * * *"}}`},
		{"app.yaml": "runtime: nodejs22", "cron.yaml": "cron: [{url: /job, schedule: every 24 hours}]"},
	} {
		project := twoServers.with(added)
		expectPacked(t, project, "refused", "[[on]]", "adopt.schedules = false")
		expectPacked(t, project.withManifest("adopt.schedules = false"), `"schedules":false`)
		expectPacked(t, project.withManifest("[[on]]\ncron = '0 3 * * *'\npath = '/job'"), `"path":"/job"`)
	}
}

func TestAppEngineFileApplies(t *testing.T) {
	const app = "runtime: nodejs22\nenv_variables: {LOGIN: on, LIMIT: 3}\n"
	expectPacked(t, twoServers.with(files{"app.yaml": app}), `"LOGIN":"on"`, `"LIMIT":"3"`)
	expectPacked(t, twoServers.with(files{"app.yaml": app + "includes: [keys.yaml]"}), "refused", "keys.yaml", "secrets = []")
	expectPacked(t, twoServers.with(files{"app.yaml": "kind: Pod\nenv_variables: {LOGIN: on}"}), "!LOGIN")

	site := files{"app.yaml": app, "index.html": ""}
	expectPacked(t, site, "refused", "app.yaml")
	expectPacked(t, site.withManifest("files = '.'"), "files[index.html]")
}

func TestFunctionsOfAnAzureSiteAreNeitherPublishedNorRunAsVercels(t *testing.T) {
	site := files{"index.html": "", "api/host.json": "{}", "staticwebapp.config.json": "\ufeff{}"}
	for _, code := range []string{"module.exports = async (context, req) => {}", "import { app } from '@azure/functions'"} {
		project := site.with(files{"api/orders/index.js": code})
		expectPacked(t, project, "refused", "api/orders/index.js")
		expectPacked(t, project.withManifest("files = '.'").with(files{".perigeeignore": "api"}), "!api/orders")
	}
}

func TestContainerIsCheckedWithoutItsImage(t *testing.T) {
	project := files{"fly.toml": flyService + "mounts.destination = '/data'"}
	const container = "name = 'shop'\ncontainer.image = 'shop:1'\n"
	for lines, isRefused := range map[string]bool{container: true, container + "container.scratch = ['/data']": false} {
		if err := loadOrFail(t, project.withManifest(lines).write(t), Options{}).CheckContainer(); (err != nil) != isRefused {
			t.Errorf("with %q, got %v", lines, err)
		}
	}
}

func TestMigrationInThePlatformsBuildIsRefused(t *testing.T) {
	for name, layout := range map[string]string{
		"render.yaml":  "services: [{type: web, startCommand: node demo.js, buildCommand: 'BUILD'}]",
		"railway.json": `{"build": {"buildCommand": "BUILD"}}`,
		"package.json": `{"scripts": {"start": "node demo.js", "heroku-postbuild": "BUILD"}}`,
	} {
		builtWith := func(line string) files {
			return twoServers.with(files{name: strings.Replace(layout, "BUILD", line, 1)})
		}

		project := builtWith("npm ci && node migrate.js")
		expectPacked(t, project, "refused", name, `release = "node migrate.js"`)
		expectPacked(t, project.withManifest("release = 'node migrate.js'"), `"release":"node migrate.js"`)
		expectPacked(t, project.withManifest("release = ''"), `"source":"demo.js"`)
		expectPacked(t, builtWith("npx prisma db push"), "refused", "prisma db push")
		expectPacked(t, builtWith("npm install db-migrate && npm run build:migrations && cp -r migrations dist"), `"source":"demo.js"`)
	}
}
