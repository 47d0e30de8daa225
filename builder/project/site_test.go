package project

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestFilesWithoutProgramAreSiteUnlessThatPublishesServer(t *testing.T) {
	const (
		page   = `<script type="module" src="./main.js"></script>`
		server = `require("node:http").createServer(() => {}).listen(3000)`
	)
	for name, c := range map[string]struct {
		files      files
		path, want string
	}{
		"one page":          {files{"index.html": ""}, "", `"name":"my-app"`},
		"browser scripts":   {files{"index.html": page, "main.js": `import "./app.js"`, "app.js": "export default 1", "worker.js": "onmessage = f"}, "", "[]\nfiles[app.js index.html main.js worker.js]"},
		"pages under api":   {files{"index.html": "", "api/index.html": ""}, "", "files[api/index.html index.html]"},
		"private files":     {files{"index.html": "", ".gitignore": "notes", "notes": "", ".hidden": "", "prod.env": "A=b", "README.md": "", "perigee.toml": "", ".well-known/a": ""}, "", "files[.well-known/a index.html]"},
		"ignored output":    {files{".git/HEAD": "", ".gitignore": "dist/*", "package.json": "{}", "dist/index.html": "", "dist/.env": ""}, "dist", "files[index.html]"},
		"only files":        {files{"perigee.toml": "files = 'www/'", "www/a.html": "", "notes": ""}, "", "[]\nfiles[a.html]"},
		"ignored file":      {files{"perigee.toml": "files = 'www'", "www/a": "", "www/b": "", ".perigeeignore": "b"}, "", "files[a]"},
		"asset rules":       {files{"perigee.toml": "files = 'www'\nassets.html_handling = 'none'", "www/a": ""}, "", `{"html_handling":"none","not_found_handling":"404-page"}`},
		"missing fallback":  {files{"perigee.toml": "files = 'www'\nfallback = '200.html'", "www/a": ""}, "", "there is no 200.html"},
		"missing directory": {files{"perigee.toml": "files = 'www'"}, "", "www does not exist"},
		"outside":           {files{"perigee.toml": "files = '..'"}, "", "without '..'"},
		"whole project":     {files{"perigee.toml": "files = './'", "package.json": "{}", "node_modules/a/b.js": server, "index.html": ""}, "", "files[index.html]"},

		"detected program":  {files{"index.html": "", "app.js": worker}, "", `"source":"app.js"`},
		"program and files": {files{"perigee.toml": "files = 'www'", "www/a": "", "app.js": worker}, "", `"source":"app.js"`},
		"forgotten module":  {files{"perigee.toml": "name = 'a'\nfiles = 'data'\n[state.a]", "data/a": ""}, "", "the program is missing"},
		"project file":      {files{"index.html": "", "Gemfile": ""}, "", "[container]"},
		"nested servers":    {files{"index.html": "", "backend/run.js": server, "mail.PHP": ""}, "", "source (backend/run.js, mail.PHP)"},
		"named with server": {files{"perigee.toml": "files = '.'", "server.js": server}, "", "source (server.js)"},
		"listed sources":    {files{"index.html": "", "a.rb": "", "b.rb": "", ".perigeeignore": "a.rb\n!b.rb"}, "", "files[b.rb index.html]"},

		"copy of a source":   {files{"index.html": "", "config.php.bak": ""}, "", "source (config.php.bak)"},
		"databases":          {files{"index.html": "", "a.SQLite": "", "old/b.sql.gz": ""}, "", "database (a.SQLite, old/b.sql.gz)"},
		"listed databases":   {files{"index.html": "", "a.db": "", "b.db": "", ".perigeeignore": "a.db\n!b.db"}, "", "files[b.db index.html]"},
		"Apache login":       {files{"index.html": "", "a/.htaccess": "AuthType Basic\r\nrequire valid-user\r\n"}, "", "the login in a/.htaccess"},
		"replaced login":     {files{"index.html": "", ".htaccess": "Require user a", "perigee.toml": "password_secret = 'P'"}, "", "files[index.html]"},
		"loaded package":     {files{"index.html": "<script src=/node_modules/a.js>", "node_modules/a.js": "", "node_modules/.package-lock.json": ""}, "", "copy it out of node_modules"},
		"commented script":   {files{"index.html": "<!-- <script src=node_modules/a.js> -->", "node_modules/a.js": "", "node_modules/.package-lock.json": ""}, "", "files[index.html]"},
		"ignored style":      {files{"index.html": "", "a/b.html": "<link href='../dist/c.css?1'>", "dist/c.css": "", ".gitignore": "dist"}, "", "add the line !/dist to"},
		"requested style":    {files{"index.html": "<link href=dist/c.css>", "dist/c.css": "", ".gitignore": "dist", ".perigeeignore": "!/dist"}, "", "files[dist/c.css index.html]"},
		"rendered README":    {files{"index.html": "window.$docsify = {}", "README.md": "", "AGENTS.md": ""}, "", "files[README.md index.html]"},
		"templates":          {files{"index.html": "", "package.json": `{"dependencies": {"@11ty/eleventy": "3"}}`}, "", `files = "_site"`},
		"no index page":      {files{"a.html": ""}, "", `files = "."`},
		"pages one level in": {files{"www/index.html": ""}, "", `files = "www"`},

		"author's files":      {files{"index.html": "", "index.html.bak": "", "deploy.sh": ""}, "", "old copies (deploy.sh, index.html.bak)"},
		"listed scripts":      {files{"index.html": "", "a.sh": "", "b.sh": "", ".perigeeignore": "a.sh\n!b.sh"}, "", "[]\nfiles[b.sh index.html]"},
		"script and package":  {files{"index.html": page, "main.js": "alert(1)", "package.json": "{}"}, "", `write files = "."`},
		"module and package":  {files{"index.html": page, "main.js": "import './a.js'; document.title = 1", "a.js": "", "package.json": "{}"}, "", `write files = "."`},
		"advice applied":      {files{"index.html": page, "main.js": "alert(1)", "package.json": "{}", "perigee.toml": `files = "."`}, "", "files[index.html main.js]"},
		"server of that name": {files{"index.html": page, "main.js": server, "package.json": "{}"}, "", `"source":"main.js"`},
		"generated site":      {files{"index.md": "", "_config.yml": "", "Gemfile": ""}, "", "set build to its command"},
		"server's page":       {files{"index.php": "", "a.html": ""}, "", "[container]"},
	} {
		summary, _, err := describe(filepath.Join(c.files.write(t), c.path))
		if err != nil {
			summary = err.Error()
		}
		if !strings.Contains(summary, c.want) {
			t.Errorf("%s: want %q in %s", name, c.want, summary)
		}
	}
}

func TestDownloadedPageDoesNotPublishHomeDirectory(t *testing.T) {
	home := files{"index.html": "", "taxes.pdf": ""}.write(t)
	t.Setenv("HOME", home)
	if summary, _, err := describe(home); err == nil {
		t.Errorf("packed %s", summary)
	}
}
