package project

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
	"github.com/perigee-edge/perigee/internal/test/need"
)

const (
	emptyModule = "\x00asm\x01\x00\x00\x00"
	siteKeys    = "name = 'a'\nwasm = 'a.wasm'\nfiles = 'public'\n"
	honoPackage = `{"dependencies": {"hono": "4"}}`
)

var plainSite = files{"perigee.toml": siteKeys, "a.wasm": emptyModule, "public/index.html": ""}

// packAndRead packs a project, and reads the bundle as a node does.
func packAndRead(t *testing.T, project files) (*bundle.Archive, *bundle.Bundle) {
	t.Helper()

	p, err := Load(project.write(t), Options{})
	if err != nil {
		t.Fatal(err)
	}
	archive, err := p.Pack(nil)
	if err != nil {
		t.Fatal(err)
	}
	b, err := bundle.Read(archive.Open(), bundle.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	return archive, b
}

func TestSameFolderInEveryKindOfProject(t *testing.T) {
	folder := files{
		"index.html":        "",
		"generated.css":     "", // in .gitignore
		"listed.csv":        "", // in .perigeeignore
		"both.csv":          "", // in both
		"demo.pem":          privateKey,
		"server.key":        privateKey,
		"key.pem.bak":       privateKey,
		"prod.env":          "A=1",
		"terraform.tfstate": "{}",
		"node/genesis.rec":  "",
		".env":              "A=1",
		".git/config":       "",
	}
	const (
		chosen   = "generated.css demo.pem"
		goServer = "package main\nimport \"net/http\"\nfunc main() { http.ListenAndServe(\":80\", nil) }"
	)

	// These report whether a file of the folder has been packed.
	type lookup func(a *bundle.Archive, b *bundle.Bundle, name string) bool
	inFiles := func(_ *bundle.Archive, b *bundle.Bundle, name string) bool {
		_, err := fs.Stat(b.Files, name)
		return err == nil
	}
	inGo := func(a *bundle.Archive, b *bundle.Bundle, name string) bool { return inFiles(a, b, "public/"+name) }
	inScript := func(_ *bundle.Archive, b *bundle.Bundle, name string) bool {
		script, _ := fs.ReadFile(b.Source, "source.js")
		return strings.Contains(string(script), `"/public/`+name+`":`)
	}
	inPython := func(_ *bundle.Archive, b *bundle.Bundle, name string) bool {
		_, err := fs.Stat(b.Source, "source/public/"+name)
		return err == nil
	}
	inImage := func(a *bundle.Archive, _ *bundle.Bundle, name string) bool {
		_, ok := a.Added["/app/"+name]
		return ok
	}

	base := imagetest.Layout(t, imagetest.FromFiles(t, map[string]string{"server": "code"}, "/server"))
	hono := files{"package.json": honoPackage, "index.js": worker}
	explicit := files{"perigee.toml": "files = 'public'"}

	for kind, c := range map[string]struct {
		project files
		dir     string
		has     lookup
		want    string // the files besides index.html
	}{
		"site":             {plainSite, "public/", inFiles, chosen},
		"JavaScript files": {hono.with(explicit), "public/", inFiles, chosen},
		"Python files":     {explicit.with(files{"app.py": ""}), "public/", inFiles, chosen},
		"Wrangler":         {files{"wrangler.toml": "assets.directory = 'public'"}, "public/", inFiles, chosen},
		"Pages":            {files{"wrangler.toml": "pages_build_output_dir = 'dist'"}, "dist/", inFiles, chosen},
		"Vercel output":    {files{"vercel.json": `{"outputDirectory": "out"}`}, "out/", inFiles, chosen},
		"Vercel root":      {files{"vercel.json": "{}"}, "", inFiles, "demo.pem"},
		"Vercel Python":    {files{"api/a.py": "class handler(Base): pass"}, "public/", inFiles, "demo.pem"},
		"Hono":             {hono, "public/", inFiles, "demo.pem"},
		"Node.js":          {files{"index.js": fileReader}, "public/", inScript, chosen},
		"Go":               {files{"go.mod": "module a\ngo 1.24", "main.go": goServer}, "public/", inGo, chosen},
		"module with next": {plainSite.with(files{"perigee.toml": siteKeys + "next = 'https://example.com'"}), "public/", inFiles, chosen},
		"component":        {plainSite.with(files{"a.wasm": componentPreamble}), "public/", inFiles, chosen},
		"Python":           {files{"app.py": ""}, "public/", inPython, ""},
		"container":        {files{"perigee.toml": fmt.Sprintf("name = 'a'\ncontainer = {image = %q, add = 'public'}", base)}, "public/", inImage, chosen},
	} {
		t.Run(kind, func(t *testing.T) {
			if kind == "Go" {
				need.LongOrRace(t)
			} else {
				t.Setenv("XDG_CACHE_HOME", t.TempDir())
			}

			project := c.project.with(files{
				".gitignore":            "generated.css\nboth.csv",
				".perigeeignore":        "listed.csv\nboth.csv\n!demo.pem\n!*.key",
				c.dir + ".assetsignore": "!demo.pem\n!*.key\n!.env",
			})
			for name, text := range folder {
				project[c.dir+name] = text
			}

			archive, b := packAndRead(t, project)
			for name := range folder {
				if got := c.has(archive, b, name); got != strings.Contains(" index.html "+c.want, " "+name) {
					t.Errorf("%s is packed: %t", name, got)
				}
			}
			if notes := strings.Join(archive.Notes, "\n"); !strings.Contains(notes, "server.key") {
				t.Errorf("no warning names server.key:\n%s", notes)
			}
		})
	}
}

func TestIgnoredDirectories(t *testing.T) {
	expectPacked(t, plainSite.with(files{".gitignore": "public"}), "files[index.html]")
	expectPacked(t, plainSite.with(files{".perigeeignore": "public/\n!*.html"}), "files[]", "hides all static files")
	expectPacked(t, plainSite.with(files{"public/a/.perigeeignore": "/b", "public/a/b": "", "public/b": ""}), "files[b index.html]")
	expectPacked(t, plainSite.with(files{".perigeeignore": "_*", "public/_headers": ""}), "files[_headers index.html]")
	expectPacked(t, plainSite.with(files{".perigeeignore": "["}), "refused", ".perigeeignore:1")

	built := files{"package.json": honoPackage, "index.js": worker, "perigee.toml": "build = 'make'", ".gitignore": "public", "public/a.css": ""}
	expectPacked(t, built, "files[a.css]")
}

func TestProgramKeepsTheKeyThatItNames(t *testing.T) {
	script := files{"index.js": fileReader, "perigee.toml": "include = ['tls/a.pem']", ".perigeeignore": "tls", "tls/a.pem": privateKey}
	expectPacked(t, script, `"/tls/a.pem":`)

	module := files{"perigee.toml": siteKeys, "a.wasm": emptyModule + "/a.pem", "public/a.pem": privateKey, "public/b.pem": privateKey}
	expectPacked(t, module.with(files{"public/index.html": ""}), "files[index.html]")
	expectPacked(t, module, "files[]")
}

func TestRuleFilesFromAnyEditor(t *testing.T) {
	for variant, convert := range map[string]func(string) string{
		"CR":   strings.NewReplacer("\n", "\r").Replace,
		"CRLF": strings.NewReplacer("\n", "\r\n").Replace,
		"tab":  strings.NewReplacer("old\n", "old\t# why\n").Replace,
		"UTF-16": func(text string) string {
			var encoded []byte
			for _, r := range "\ufeff" + text {
				encoded = binary.LittleEndian.AppendUint16(encoded, uint16(r))
			}
			return string(encoded)
		},
	} {
		t.Run(variant, func(t *testing.T) {
			for name, text := range (files{"_redirects": "# first\n/a /old\n", "_headers": "# first\n/old\n  Color:\t#fff\n"}) {
				_, b := packAndRead(t, plainSite.with(files{"public/" + name: convert(text)}))
				if got, _ := fs.ReadFile(b.Files, name); string(got) != text {
					t.Errorf("nodes get %s as %q", name, got)
				}
			}

			project := files{"vercel.json": "{}", "index.html": ""}
			for _, tool := range []string{"perigee", "assets", "vercel", "git"} {
				project["."+tool+"ignore"] = convert("# first\n" + tool + ".old\n")
				project[tool+".old"] = ""
			}
			expectPacked(t, project, "files[index.html]")

			login := files{"public/_headers": convert("/a/*\n  basic-auth: team:sesame\n")}
			for _, site := range []files{
				plainSite,
				{"wrangler.toml": "assets.directory = 'public'"},
			} {
				expectPacked(t, site.with(login), "refused", "_headers:2", "password_secret", "!sesame")
			}
		})
	}
}

func TestServerDoesNotBecomeStaticFiles(t *testing.T) {
	const server = "require('node:http').createServer(() => {}).listen(3000)"
	site := files{"vercel.json": "{}", "index.html": ""}
	starts := func(command string) files { return files{"package.json": `{"scripts": {"start": "` + command + `"}}`} }

	for want, project := range map[string]files{
		"server.js":          {"server.js": server},
		"src/index.ts":       {"src/index.ts": "Bun.serve({})", "public/a.css": ""},
		"server.ts":          {"server.ts": "export default app"},
		"index.js":           {"index.js": worker},
		"index.php":          {"index.php": ""},
		"web.js":             starts("node web.js").with(files{"web.js": "", "middleware.js": worker}),
		"react-router-serve": starts("react-router-serve build/index.js"),
	} {
		expectPacked(t, site.with(project), "refused", "server ("+want, "set source")
	}

	withServer := site.with(files{"server.js": server})
	expectPacked(t, withServer.with(files{"api/a.js": worker}), "files[index.html]", "(server.js) does not run")
	expectPacked(t, withServer.with(files{"vercel.json": `{"outputDirectory": "."}`}), "files[index.html]", "!(server.js) does not run")
	expectPacked(t, withServer.with(files{"perigee.toml": "source = 'server.js'"}), "files[]")

	app := site.with(files{"package.json": honoPackage, "index.js": worker, "db.js": ""})
	expectPacked(t, app, "files[]")

	expectPacked(t, site.with(starts("npx serve .")).with(files{"main.js": "history.listen(render)"}), "[]\nfiles[index.html main.js]")
}

func TestPythonForBrowsersIsPublished(t *testing.T) {
	for _, page := range []string{`<py-script src="app.py">`, `<script src="/pyodide.js">`, "<script\n\tsrc=app.py>"} {
		site := files{"vercel.json": "{}", "index.html": page, "app.py": "print(1)"}
		expectPacked(t, site, "files[app.py index.html]")
	}
}

func TestIgnoreRulesMatchDecomposedNames(t *testing.T) {
	for _, file := range []string{".perigeeignore", "public/.assetsignore"} {
		site := plainSite.with(files{file: "caf\u00e9\nthe\u0301", "public/cafe\u0301": "", "public/th\u00e9": ""})
		expectPacked(t, site, "files[index.html]")
	}
}

func TestIgnoreRulesAcceptPathsFromShells(t *testing.T) {
	site := plainSite.with(files{"public/drafts/a.csv": ""})
	for _, rule := range []string{"./public/drafts/a.csv", `public\drafts\a.csv`, `.\public\drafts`} {
		expectPacked(t, site.with(files{".perigeeignore": rule}), "files[index.html]")
	}
	expectPacked(t, site.with(files{"public/.assetsignore": "./drafts"}), "files[index.html]")
}

func TestKeysInYAMLAndRailsKeysAreWithheld(t *testing.T) {
	site := plainSite.with(files{
		"public/master.key":   strings.Repeat("0f", 16),
		"public/secrets.yml":  "key: |\n  -----BEGIN PRIVATE KEY-----\n  " + strings.Repeat("A", 64),
		"public/openapi.yaml": "openapi: 3.1.0",
	})
	expectPacked(t, site, "files[index.html openapi.yaml]", "master.key", "secrets.yml")
}

func TestSpellingsOfOutputDirectory(t *testing.T) {
	output := func(dir string) files { return files{"vercel.json": `{"outputDirectory": "` + dir + `"}`} }

	site := files{"index.html": "", "api/a.js": worker, ".gitignore": "g.csv", "g.csv": "", ".vercelignore": "v.csv", "v.csv": ""}
	for _, dir := range []string{"./", "/"} {
		expectPacked(t, site.with(output(dir)), "files[index.html]")
	}

	site = site.with(files{".perigeeignore": "/public/p.csv", "public/p.csv": "", "public/v.csv": "", "public/a.css": ""})
	expectPacked(t, site.with(output("/public")), "files[a.css]")
}

func TestServerCodeIsPublishedOnlyIfAPageLoadsIt(t *testing.T) {
	site := files{
		"index.html": `<script src="js/db.js"></script>`, "js/db.js": "",
		"api/a.js": "import '../db.js';" + worker, "db.js": "import keys from './keys.json'; globalThis.keys = keys", "keys.json": "{}",
	}
	const pages = "files[index.html js/db.js]"
	expectPacked(t, site, pages, "no page loads them: db.js, keys.json;")
	expectPacked(t, site.with(files{"wrangler.toml": "main = 'api/a.js'\nassets.directory = './'"}), "index.html js/db.js", "!files[api", "! keys.json]")
	expectPacked(t, site.with(files{"js/db.js": "import '../db.js'"}), "files[db.js index.html js/db.js keys.json]")
	expectPacked(t, site.with(files{"js/db.js": "fetch('keys.json')"}), "files[index.html js/db.js keys.json]")
	expectPacked(t, site.with(files{".perigeeignore": "!db.js"}), "files[db.js index.html js/db.js]")

	unused := files{"server.js": "require('./lib/users');" + listeningServer, "lib/users.js": "", "tools/import.py": ""}
	expectPacked(t, site.with(unused).with(files{"vercel.json": "{}"}), pages)
}

func TestWholeFolderPublishesNoPrivateFiles(t *testing.T) {
	for _, kind := range []files{{}, {"api/a.js": worker}, {"wrangler.toml": "assets.directory = '.'"}} {
		site := kind.with(files{"index.html": ""})
		for _, name := range []string{"deploy.sh", "error.log", "dump.sql"} {
			expectPacked(t, site.with(files{name: ""}), "refused", "would publish", name)
			expectPacked(t, site.with(files{name: "", ".perigeeignore": "!" + name}), "files["+name)
		}

		secrets := files{"terraform.tfvars": "", "client_secret_1.json": "", "oauth.json": "GOCSPX-" + strings.Repeat("a", 28)}
		expectPacked(t, site.with(secrets), "files[index.html", "!files[client", "! oauth.json]", "! terraform.tfvars]", "oauth.json (may contain", "terraform.tfvars (may contain")
	}

	builds := files{"vercel.json": `{"builds": [{"src": "**", "use": "@vercel/static"}]}`, ".gitignore": "g.*", "g.js": "", "index.html": "<script src=g.js>"}
	expectPacked(t, builds, "g.js index.html")
	expectPacked(t, builds.with(files{"g.csv": ""}), "refused", "Git ignores and no page loads (g.csv)")

	named := files{"perigee.toml": "files = 'www'", "www/a/index.html": "", "www/a/.htaccess": "Require valid-user"}
	expectPacked(t, named, "refused", "the login in www/a/.htaccess")
}
