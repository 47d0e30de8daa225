package project

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/builder/advice"
)

// TestStartersWorkAfterAtMostOnePrintedStep in internal/test/starters deploys such lines.

func TestContainerLinesDescribeTheProjectsServer(t *testing.T) {
	const goMain = "package main\n\nfunc main() { http.ListenAndServe(\":3000\", nil) }"
	cms := files{"package.json": `{"scripts": {"start": "cms start"}}`, "src/index.js": "// import type\nmodule.exports = { onStart() {} }"}
	vercel := files{"vercel.json": `{"buildCommand": "npm run build:vercel"}`, nitroServer: listeningServer}

	for name, tt := range map[string]struct {
		project files
		want    []string
	}{
		"a package's command": {cms, []string{"[npm run start]", "NODE_ENV:production"}},
		"a table env":         {cms.withManifest("[env]\nA = '1'"), []string{"[env NODE_ENV=production npm run start]"}},
		"a fixed port":        {builtWith("next", "next start -p 4000", files{}), []string{"port=4000"}},
		"a build for Vercel":  {builtWith("nuxt", "", vercel), []string{"build=npm run build ", "[node " + nitroServer + "]"}},
		"a Procfile": {
			files{"package.json": "{}", "Procfile": "web: cms start && a\nrelease: cms migrate $URL"},
			[]string{".bin; cms start && a]", "release=sh -c", "cms migrate $URL'"}},

		"uv": {files{"pyproject.toml": "", "uv.lock": "", "main.py": "app = FastAPI()"}, []string{"build=uv export", "python3 -m uvicorn"}},
		"Django": {
			files{"requirements.txt": "", "a/wsgi.py": "", "Procfile": "web: ./manage.py check && A=1 gunicorn a.wsgi\nrelease: python manage.py migrate"},
			[]string{"; python3 ./manage.py check && A=1 python3 -m gunicorn a.wsgi]", "; python3 manage.py migrate'"}},

		"Go": {
			files{"go.mod": "module a\n", "cmd/a/main.go": goMain, "Procfile": "web: A=1 bin/a serve\nrelease: bin/a migrate"},
			[]string{"-o server-linux ./cmd/a ", "[/app/server-linux serve]", "A:1", "release=/app/server-linux migrate", "port=3000"}},
		"a Dockerfile": {files{"Gemfile": "", "Dockerfile": ""}, []string{"build=docker build"}},

		"a blueprint's image": {
			files{"Dockerfile": "", "render.yaml": `services:
  - {type: web, name: store, runtime: image, image: {url: store:1}, dockerCommand: 'store -a $HOST:${PORT}',
     envVars: [{key: HOST, value: 0.0.0.0}, {key: PORT, value: 9000}, {key: KEY, generateValue: true}]}
  - {type: web, name: console, runtime: docker}`},
			[]string{"build= ", "image=store:1 ", "entrypoint=[store -a 0.0.0.0:9000]", "port=9000 map[HOST:0.0.0.0]", "secrets=[KEY]"}},
		"a blueprint's Dockerfile": {
			files{"pyproject.toml": "", "ops/Web": "", "render.yaml": `services:
  - {type: pserv, env: docker, dockerfilePath: ./ops/Web, dockerContext: /, dockerCommand: serve --key $KEY}`},
			[]string{" -f ops/Web . && ", "entrypoint=[sh -c serve --key $KEY]", "private=true"}},
	} {
		p, err := Load(tt.project.write(t), Options{BuildStarted: time.Now()})
		if err == nil {
			err = p.withContainerLines(fmt.Errorf("it fails: %s", advice.Container))
		}

		lines := strings.Join(regexp.MustCompile(`(?m)^    .*\n`).FindAllString(err.Error(), -1), "")
		p, err = Load(tt.project.with(files{"perigee.toml": lines + tt.project["perigee.toml"]}).write(t), Options{})
		if err != nil || p.Manifest.Container == nil {
			t.Errorf("%s: got error %v with the lines\n%s", name, err, lines)
			continue
		}

		m := p.Manifest
		got := fmt.Sprintf("build=%s %s port=%d %v release=%s", m.Build, m.Container.Command, m.Container.Port, m.Env, m.Release)
		got += fmt.Sprintf(" image=%s entrypoint=%s secrets=%s private=%t", m.Container.Image, m.Container.Entrypoint, m.Secrets, m.Private)
		for _, want := range tt.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s: want %q in %s", name, want, got)
			}
		}
	}
}

func TestProgramThatReplacesAnImageIsRefused(t *testing.T) {
	docker := files{"render.yaml": "services: [{type: web, name: shop, runtime: docker}]", "Dockerfile": ""}
	python := docker.with(files{"requirements.txt": "", "app.py": "app = Flask(__name__)"})
	expectStartup(t, python, "shop runs from Dockerfile, but the function serves only app.py", "docker build")
	expectStartup(t, python.withManifest("source = 'app.py'"), " []")
	expectStartup(t, docker.with(startedWith("node server.js")), " []")
	expectPacked(t, docker.with(files{"index.js": "import './missing.js'"}), "refused", "missing.js", "serves only index.js", "docker build")
}

func TestContainerLinesComeWithTheDatabasesThatTheCodeReads(t *testing.T) {
	project := files{"package.json": "{}", "Procfile": "web: bin/web", "lib/db.coffee": "connect process.env.DATABASE_URL"}
	expectPacked(t, project, "refused", "container.image", "the code reads DATABASE_URL", "outbound")
	expectPacked(t, project.with(files{"app.json": `{"addons": ["heroku-postgresql"]}`}), "refused", "container.image", "!the code reads")
}

func TestRefusalSaysIfNoContainerLinesAreKnown(t *testing.T) {
	expectPacked(t, files{"Gemfile": "", "Procfile": "web: bundle exec puma"}, "refused", noContainerLines)
	expectPacked(t, files{"Cargo.toml": "package.name = 'a'\ndependencies.axum = '1'"}, "refused", noContainerLines)
}

func TestContainerReleaseWithShellSyntaxIsOfferedAShell(t *testing.T) {
	const container = "name = 'a'\ncontainer.image = 'a'\n"
	for _, project := range []files{
		files{"Procfile": "release: migrate $URL"}.withManifest(container),
		files{}.withManifest(container + "release = 'migrate $URL'"),
	} {
		expectPacked(t, project, "refused", `release = "sh -c 'migrate $URL'"`)
	}
}

func TestMissingOutputAfterTheBuildDoesNotAskForABuild(t *testing.T) {
	project := files{"perigee.toml": "build = 'make'\nsource = 'dist/a.js'"}
	_, err := loadOrFail(t, project.write(t), Options{BuildStarted: time.Now()}).Pack(nil)
	if err == nil || strings.Contains(err.Error(), buildFirstAdvice) {
		t.Errorf("got %v", err)
	}
}

func TestMissingHandlerAfterTheBuildDoesNotAskForABuild(t *testing.T) {
	project := files{"serverless.yml": "service: a\nprovider: {name: aws, runtime: nodejs22.x}\nfunctions: {a: {handler: dist/a.handler}}"}
	_, err := Load(project.write(t), Options{BuildStarted: time.Now()})
	if err == nil || !strings.Contains(err.Error(), "check where the build writes") {
		t.Errorf("got %v", err)
	}
}

func TestServerWithLinksIntoItsWorkspaceGetsNoLines(t *testing.T) {
	dir := files{"index.js": listeningServer, "node_modules/@shop/other/index.js": "", "../store/index.js": ""}.write(t)
	if offer := loadOrFail(t, dir, Options{}).containerOffer(); !strings.Contains(offer, "container.add") {
		t.Fatalf("without a link: got %q", offer)
	}
	if err := os.Symlink(filepath.Join(dir, "..", "store"), filepath.Join(dir, "node_modules", "@shop", "store")); err != nil {
		t.Skipf("needs symbolic links: %v", err)
	}
	if offer := loadOrFail(t, dir, Options{}).containerOffer(); offer != "" {
		t.Errorf("got lines that a deploy refuses: %s", offer)
	}
}
