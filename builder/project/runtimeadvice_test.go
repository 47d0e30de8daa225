package project

import (
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/advice"
)

func TestFailedStartNamesTheRuntimeThatFits(t *testing.T) {
	const (
		typeError = "TypeError: x is undefined"
		threads   = "worker_threads.Worker is not supported: see docs/reference/javascript-compat.md"
		nodeLine  = `container.command = ["node", "index.js"]`
	)
	python := files{"app.py": "def app(environ, start): pass"}
	preset := files{
		"package.json":                       `{"dependencies": {"@react-router/dev": "1"}, "scripts": {"build": "make", "start": "react-router-serve ./build/server/index.js"}}`,
		"build/server/nodejs_e30/index.js":   "export const routes = 1",
		"node_modules/@react-router/dev/a":   "",
		"node_modules/react-router/index.js": "export const createRequestHandler = () => {}",
	}

	for name, tt := range map[string]struct {
		project       files
		failure, want string
	}{
		"a Worker":              {files{"index.js": worker}, typeError, `set runtime = "v8"`},
		"a Worker with threads": {files{"index.js": worker}, threads, noContainerLines},
		"a Worker on V8":        {files{"index.js": worker, "perigee.toml": "runtime = 'v8'"}, typeError, ""},
		"a server":              {files{"index.js": listeningServer}, typeError, nodeLine},
		"advice in the log":     {files{"index.js": listeningServer}, threads + "; to run it in a container, put a; b", "\n    " + nodeLine + "\n"},
		"advice of V8":          {files{"index.js": worker}, typeError + "; to run it on V8, set runtime", ""},
		"a missing secret":      {files{"index.js": listeningServer}, "Error: SHOP_KEY is missing", ""},
		"a server error":        {files{"index.js": worker}, "GET https://shop.localhost/: 503", ""},
		"a server with keys":    {files{"index.js": listeningServer, "perigee.toml": "source = 'index.js'"}, typeError, "remove source, and put"},
		"a Lambda handler":      {files{"index.js": "exports.handler = () => {}"}, typeError, ""},
		"a broken start script": {preset, threads, noContainerLines},
		"a mistake in Python":   {python, "NameError: x", ""},
		"processes in Python":   {python, "OSError: wasi does not support processes.", noContainerLines},
	} {
		got := packOrFail(t, tt.project).RuntimeOffer(tt.failure)
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestPythonServerWithNativeCodeGetsTheLinesOfAContainer(t *testing.T) {
	for app, want := range map[string]string{
		"app = flask.Flask(__name__)":     "gunicorn --threads 8 app:app",
		"app = mcp.streamable_http_app()": "uvicorn --host 0.0.0.0 --port $PORT app:app",
	} {
		project := files{"app.py": app, "requirements.txt": "numpy"}
		failed := loadOrFail(t, project.write(t), Options{})
		if offer := failed.RuntimeOffer("NameError: x"); offer != "" {
			t.Errorf("%s: a mistake got the offer %q", app, offer)
		}

		_, manifest, _ := strings.Cut(failed.RuntimeOffer("NumPy needs native code: "+advice.Container), "perigee.toml:")
		container := loadOrFail(t, project.with(files{"perigee.toml": manifest}).write(t), Options{}).Manifest.Container
		if container == nil || !strings.HasSuffix(strings.Join(container.Command, " "), want) {
			t.Errorf("%s: got the manifest %q, want the command %q", app, manifest, want)
		}
	}
}

func TestUnresolvedImportOfAnUnbuiltWorkerSaysToBuild(t *testing.T) {
	project := files{"wrangler.toml": "main = 'index.js'", "index.js": "export { default } from 'virtual:pages'"}
	for manifest, want := range map[string]bool{`{"scripts": {"build": "vite build"}}`: true, "{}": false} {
		_, _, err := describe(project.with(files{"package.json": manifest}).write(t))
		if err == nil || strings.Contains(err.Error(), buildFirstAdvice) != want {
			t.Errorf("%s: got %v", manifest, err)
		}
	}
}

func TestContainerLinesKeepWhatDockerIgnoreLeavesOut(t *testing.T) {
	project := builtWith("next", "next start", files{".dockerignore": ".next\n*.sql"})
	_, _, err := describe(project.write(t))
	if err == nil {
		t.Fatal("Next.js was packed")
	}

	var manifest string
	for line := range strings.Lines(err.Error()) {
		if strings.HasPrefix(line, "    ") {
			manifest += line
		}
	}
	p := loadOrFail(t, project.with(files{"perigee.toml": manifest}).write(t), Options{})
	if !slices.Equal(p.containerInclude, []string{"node_modules", ".next"}) || p.Manifest.Include != nil {
		t.Errorf("the image includes %q, and the manifest %q:\n%s", p.containerInclude, p.Manifest.Include, manifest)
	}

	outside := files{"perigee.toml": "name = 'a'\ninclude = ['lib']\ncontainer = { image = 'node', add = 'app' }"}
	if _, err := Load(outside.write(t), Options{}); err == nil || !strings.Contains(err.Error(), "only paths below it") {
		t.Errorf("a path outside container.add: got %v", err)
	}
}
