package project

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/manifest"
)

func packOrFail(t *testing.T, project files) *Project {
	t.Helper()
	p := loadOrFail(t, project.write(t), Options{})
	if _, err := p.Pack(nil); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestIsolationFollowsTheManifestThenTheLiveFunctionThenTheProgram(t *testing.T) {
	const exportedApp = "import http from 'node:http'; export default http.createServer(() => {})"
	server := files{"index.js": listeningServer}

	for name, tt := range map[string]struct {
		project    files
		live, want string
		notice     string
	}{
		"Node.js":        {project: server, want: "server"},
		"in a module":    {project: files{"index.js": "import './http.js'", "http.js": listeningServer}, want: "server"},
		"also exported":  {project: files{"index.js": listeningServer + "; export default 1"}, want: "server"},
		"only exported":  {project: files{"index.js": exportedApp}, want: "request"},
		"for Vercel":     {project: server.with(files{".vercelignore": ""}), want: "request"},
		"for Lambda":     {project: files{"index.js": listeningServer + "; export const handler = () => {}"}, want: "request"},
		"Worker":         {project: files{"index.js": worker}, want: "request"},
		"Bun":            {project: files{"index.js": "Bun.serve({ fetch() {} })"}, want: "request"},
		"Deno":           {project: files{"index.js": "Deno.serve(() => {})"}, want: "request"},
		"Python":         {project: files{"app.py": "async def app(scope, receive, send): pass"}, want: "request"},
		"a choice":       {project: server.with(files{"perigee.toml": "isolation = 'request'"}), live: "server", want: "request"},
		"live request":   {project: server, live: "request", want: "request", notice: `isolation = "server"`},
		"live shared":    {project: server, live: "shared", want: "shared", notice: `isolation = "shared"`},
		"live server":    {project: files{"index.js": worker}, live: "server", want: "server", notice: `isolation = "server"`},
		"live Worker":    {project: files{"index.js": worker}, live: "request", want: "request"},
		"a move onto V8": {project: files{"index.js": worker, "perigee.toml": "runtime = 'v8'"}, live: "shared", want: "request"},
	} {
		p := loadOrFail(t, tt.project.write(t), Options{LiveIsolation: tt.live})
		if _, err := p.Pack(nil); err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}

		m, notice := p.Manifest, p.IsolationNotice()
		if m.Isolation != tt.want || !strings.Contains(notice, tt.notice) || (notice == "") != (tt.notice == "") {
			t.Errorf("%s: got %q with the notice %q, want %q with %q", name, m.Isolation, notice, tt.want, tt.notice)
		}
		if (m.Limits.Memory == manifest.ServerMemory) != (tt.want == "server") {
			t.Errorf("%s: got %s of memory", name, m.Limits.Memory)
		}
	}

	small := packOrFail(t, server.with(files{"perigee.toml": "limits.memory = '128MiB'"}))
	if got := small.Manifest.Limits.Memory; got != 128*perigee.MiB {
		t.Errorf("a server that has chosen 128 MiB got %s", got)
	}
}

func TestServerThatItsIsolationWouldBreakIsRefusedUntilItChooses(t *testing.T) {
	const database = "[sql.main]\nbinding = 'DB'"
	limited := files{
		"index.js": "import limit from 'express-rate-limit'; limit({});" + listeningServer,
		"node_modules/express-rate-limit/index.js": "module.exports = (o) => o",
	}
	begins := files{"index.js": "globalThis.pay = (db) => db.exec('BEGIN');" + listeningServer, "perigee.toml": database}
	const flask = "import sys\nif len(sys.argv) > 9:\n    from flask_limiter import Limiter\ndef app(environ, start): pass\n"

	for name, tt := range map[string]struct {
		project files
		options Options
		refusal string
	}{
		"a new limiter":     {project: limited},
		"a live limiter":    {project: limited, options: Options{LiveIsolation: "request"}, refusal: "never reached"},
		"in dev":            {project: limited, options: Options{LiveIsolation: "request", Dev: true}},
		"a choice":          {project: limited.with(files{"perigee.toml": "isolation = 'request'"}), options: Options{LiveIsolation: "request"}},
		"Flask-Limiter":     {project: files{"app.py": flask}, refusal: "never reached"},
		"memory as a store": {project: files{"app.py": flask + "storage_uri = 'memory://'"}, refusal: "never reached"},
		"Redis as a store":  {project: files{"app.py": flask + "storage_uri = 'redis://db'"}},
		"BEGIN":             {project: begins, refusal: "withSession()"},
		"BEGIN per request": {project: begins.with(files{"perigee.toml": "isolation = 'request'\n" + database})},
	} {
		_, err := loadOrFail(t, tt.project.write(t), tt.options).Pack(nil)
		isRefused := err != nil && strings.Contains(err.Error(), tt.refusal) && strings.Contains(err.Error(), `isolation = "request"`)
		if isRefused != (tt.refusal != "") || (err != nil && !isRefused) {
			t.Errorf("%s: got %v, want %q", name, err, tt.refusal)
		}
	}
}

func TestModuleThatStopsBeingAServerRecordsTheChoice(t *testing.T) {
	project := files{"perigee.toml": "name = 'shop'\nwasm = 'f.wasm'\nisolation = 'request'", "f.wasm": "\x00asm\x01\x00\x00\x00"}
	p := loadOrFail(t, project.write(t), Options{LiveIsolation: "server"})
	if _, err := p.Pack(nil); err != nil {
		t.Fatal(err)
	}
	if p.Manifest.ExpectsMemory == nil {
		t.Error("a node would take the revision for one from a command of 0.10")
	}
}

func TestUnchangedGoServerKeepsItsBundleInTheSecondDeploy(t *testing.T) {
	const program = "package main\n\nimport \"net/http\"\n\nfunc main() { http.ListenAndServe(\":8080\", nil) }\n"
	dir := files{"go.mod": "module shop\n\ngo 1.27\n", "main.go": program}.write(t)
	pack := func(live string) *bundle.Archive {
		archive, err := loadOrFail(t, dir, Options{LiveIsolation: live}).Pack(nil)
		if err != nil {
			t.Fatal(err)
		}
		return archive
	}

	if first, second := pack(""), pack("server"); first.Digest != second.Digest {
		t.Error("the bundle has changed, so the deploy would restart the server")
	}
}
