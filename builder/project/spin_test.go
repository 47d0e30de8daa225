package project

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
)

// spinProject returns a Spin application in Python with further keys for its component.
func spinProject(keys string) files {
	return files{"app.py": "", "requirements.txt": "spin-sdk", "app.wasm": componentPreamble, "spin.toml": `
spin_manifest_version = 2
application.name = "My_Shop"
variables = {token.required = true, host.default = "example.com"}
[[trigger.http]]
route = "/api/..."
component = "shop"
[component.shop]
source = "app.wasm"
build.command = "make"
` + keys}
}

func TestSpinManifestCompletesTheManifest(t *testing.T) {
	app := spinProject(`
variables.auth = "Bearer {{ token }}"
environment.MODE = "a"
allowed_outbound_hosts = ["https://{{ host }}"]
key_value_stores = ["default", "user_data"]
sqlite_databases = ["default"]`)
	expectPacked(t, app, `"name":"my-shop"`, `"build":"make"`, `!"source"`, `"path":"/api"`, `"MODE":"a"`,
		`"secrets":["SPIN_VARIABLE_TOKEN"]`, `"PERIGEE_SPIN_TEMPLATE_AUTH":"Bearer {{ token }}"`, `"outbound":["https://example.com"]`,
		`"state":{"default":{},"user-data":{"binding":"user_data"}}`, `"sql":{"default":{}}`)

	with := func(manifest string) files { return app.with(files{"perigee.toml": manifest}) }
	expectPacked(t, with("build = ''\nenv = {SPIN_VARIABLE_TOKEN = 't', SPIN_VARIABLE_HOST = 'example.org'}\nsql.main.binding = 'default'"),
		`!"build"`, `!"secrets"`, "https://example.org", `"sql":{"main":{"binding":"default"}}`)
	expectPacked(t, with("outbound = []"), `!"outbound"`)
	expectPacked(t, with("name = 'plain'\nwasm = 'app.wasm'"), "!SPIN")
	expectPacked(t, with("secrets = ['SPIN_VARIABLE_HOST']"), "refused", "must be known during the deploy")

	expectPacked(t, spinProject("key_value_stores = ['a_b', 'a-b']"), "refused", "would share the name")
	expectPacked(t, app.with(files{"app.wasm": "\x00asm\x01\x00\x00\x00"}), "refused", "wasm32-wasip2")
}

func TestSpinFilesArePrivateUnlessAFileServerHasThem(t *testing.T) {
	tree := files{"a.txt": "", "data/b.txt": "", "data/c.md": "", "data/old/d.txt": "", "data/.env": "A=1", "target/site/e.js": ""}
	for keys, want := range map[string]string{
		"files = ['**/[ab].txt', 'none/*']":                                  "files[a.txt data/b.txt]",
		"files = ['data']\nexclude_files = ['**/old', 'data/*.md']":          "files[data/b.txt]",
		"files = ['a.txt', {source = 'data/old/', destination = '/'}]":       "files[a.txt d.txt]",
		"files = [{source = 'data/c.md', destination = '/etc/readme.text'}]": "files[etc/readme.text]",
	} {
		expectPacked(t, spinProject(keys).with(tree), want, `!"assets"`)
	}
	expectPacked(t, spinProject("files = ['../x']"), "refused", "outside")
	expectPacked(t, spinProject("files = ['missing']"), "refused", "missing")
	expectPacked(t, spinProject("files = ['link']").with(files{"link": "-> app.py"}), "refused", "symbolic link")

	const fileServer = `
[[trigger.http]]
route = "/pkg/..."
component = "static"
[component.static]
source.url = "https://github.com/fermyon/spin-fileserver/releases/download/v0.3.0/spin_static_fs.wasm"
files = [{source = "target/site", destination = "/"}]`
	expectPacked(t, spinProject(fileServer).with(tree), "files[pkg/e.js]", `"assets"`, `!"routes"`)
	expectPacked(t, spinProject("files = ['data']"+fileServer).with(tree), "refused", "all private or all public")
	expectPacked(t, spinProject("files = ['app.py']").with(files{"perigee.toml": "assets.html_handling = 'none'"}), "refused", "would publish")
}

func TestSpinEnvironmentCannotReachProduction(t *testing.T) {
	app := spinProject("environment.MODE = 'live'\nallowed_outbound_hosts = ['tcp://db.example.com:5432', 'https://shop.example.com', 'https://{{ host }}']")
	dir := app.with(files{"perigee.toml": "route = [{host = 'shop.example.com'}]"}).write(t)

	p, err := Load(dir, Options{Environment: perigee.Environment{Name: "staging"}})
	if err != nil {
		t.Fatal(err)
	}
	if m := p.Manifest; m.Environment.Of != "my-shop" || m.Env["MODE"] != "" || !slices.Equal(m.Outbound, []string{"https://example.com"}) {
		t.Errorf("got %+v", m)
	}
}
