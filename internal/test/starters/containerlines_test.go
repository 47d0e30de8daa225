package starters

import (
	"os"
	"path/filepath"
	"strings"
)

// refusedServers cannot run as WebAssembly. Each has a release command, and a variable in its start command.
var refusedServers = []starter{
	{name: "refused-node", generate: "mkdir $NAME", check: checkPackageServer},
	{name: "refused-go", generate: "mkdir $NAME", check: checkGoServerForLinux},
	{name: "refused-pip", generate: "mkdir $NAME", check: checkPythonServerWithRequirements},
	{name: "refused-uv", generate: "mkdir $NAME", check: checkPythonServerWithUV},
}

func checkPackageServer(a *app) {
	a.write(map[string]string{
		"Procfile":     "web: MODE=live cms start\nrelease: cms migrate $NODE_ENV\n",
		"package.json": "{}",
		"src/index.js": "module.exports = { onStart() {} }",
		"node_modules/.bin/cms": `#!/usr/bin/env node
			if (process.argv[2] === 'migrate') console.log('migrated', process.argv[3]);
			else require('node:http').createServer((_, response) => response.end(process.env.MODE + process.env.NODE_ENV)).listen(process.env.PORT);`,
	})
	a.checkPrintedContainer("node", "migrated production", "liveproduction")
}

func checkGoServerForLinux(a *app) {
	a.write(map[string]string{
		"Procfile":             "web: MODE=live bin/shop serve\nrelease: bin/shop migrate\n",
		"go.mod":               "module shop\n\ngo 1.26\n",
		"cmd/shop/os_linux.go": "package main\n\nconst system = \"linux\"\n",
		"cmd/shop/main.go": `package main
import ("fmt"; "net/http"; "os")
func main() {
	if os.Args[1] == "migrate" { fmt.Println("migrated"); return }
	http.ListenAndServe(":3000", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, os.Getenv("MODE"), system) }))
}`,
	})
	a.checkPrintedContainer("debian", "migrated", "livelinux")
}

const psycopg2App = `import os, psycopg2
def app(environ, start):
    start("200 OK", [])
    return [(os.environ["MODE"] + psycopg2.apilevel).encode()]
if __name__ == "__main__":
    print("migrated")
`

func checkPythonServerWithRequirements(a *app) {
	a.write(map[string]string{
		"Procfile":         "web: MODE=live gunicorn web:app\nrelease: python web.py\n",
		"requirements.txt": "gunicorn==23.0.0\npsycopg2==2.9.10\ndocopt==0.6.2\n", // docopt has no wheel
		"web.py":           psycopg2App,
	})
	a.installUV()
	a.checkPrintedContainer("python313", "migrated", "live2.0")
}

func checkPythonServerWithUV(a *app) {
	a.write(map[string]string{
		"render.yaml":    "services: [{type: web, name: a, startCommand: 'MODE=live uv run gunicorn -b :5000 web:app', preDeployCommand: uv run web.py}]",
		"pyproject.toml": "[project]\nname = 'a'\nversion = '1'\nrequires-python = '>=3.9'\ndependencies = ['psycopg2-binary==2.9.10']\n",
		"web.py":         psycopg2App,
	})
	a.installUV()
	a.shell(`UV_PYTHON_DOWNLOADS=never uv lock -q`)
	a.checkPrintedContainer("python313", "migrated", "live2.0")
}

func (a *app) installUV() {
	tools := a.t.TempDir()
	a.shell(`python3 -m venv "$1"; "$1/bin/pip" install -q uv==0.14.0`, tools)
	a.t.Setenv("PATH", os.Getenv("PATH")+":"+filepath.Join(tools, "bin"))
}

func (a *app) write(files map[string]string) {
	for name, text := range files {
		path := filepath.Join(a.dir, name)
		must(a.t, os.MkdirAll(filepath.Dir(path), 0o755))
		must(a.t, os.WriteFile(path, []byte(text), 0o755))
	}
}

// checkPrintedContainer deploys the lines of a refusal, and checks the release command's output and the front page.
func (a *app) checkPrintedContainer(base, released, body string) {
	a.prependToManifest(printedManifest.FindString(a.refusal()))
	a.useLocalImage(base)
	if output := a.deploy(); !strings.Contains(output, released) {
		a.t.Errorf("the release command has not printed %q", released)
	}

	got, err := a.node.Run(a.t.Context(), "invoke", a.name)
	if err != nil || !strings.Contains(got, body) {
		a.t.Errorf("got %q and error %v, want %q", got, err, body)
	}
}
