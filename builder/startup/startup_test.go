package startup

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

type files map[string]string

// read writes the files, and reads the project in their subdirectory dir.
func (f files) read(t *testing.T, dir, name string) *Config {
	t.Helper()
	root := t.TempDir()
	for name, text := range f {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return Read(filepath.Join(root, dir), Options{Name: name, Port: "8080", Dirs: []string{filepath.Join(root, dir), root}})
}

// describe lists the parts of a command that are not empty.
func describe(c Command) string {
	text := fmt.Sprintf("%s %s earlier=%q variables=%v preloads=%q args=%q unapplied=%q dev=%t",
		c.Program, c.Entry, c.Earlier, c.Variables, c.Preloads, c.Args, c.Unapplied, c.IsForDevelopment)
	omitEmpty := strings.NewReplacer(" earlier=[]", "", " variables=map[]", "", " preloads=[]", "", " args=[]", "", " unapplied=[]", "", " dev=false", "")
	return strings.Join(strings.Fields(omitEmpty.Replace(text)), " ")
}

func TestLineIsFollowedToItsServer(t *testing.T) {
	pkg, _ := json.Marshal(map[string]any{"main": "lib/app.js", "scripts": map[string]string{
		"preserve": "node check.js", "serve": "A=1 node a.js", "dev": "B=1 node a.js", "loop": "npm run loop",
	}})
	for line, want := range map[string]string{
		`node migrate.js && SIGNUP=closed node -r ./setup.js server.js --read-only`: `node server.js earlier=["node migrate.js"] variables=map[SIGNUP:closed] preloads=["./setup.js"] args=["--read-only"]`,

		`npm run serve -- --quiet`: `node a.js earlier=["node check.js"] variables=map[A:1] args=["--quiet"]`,
		`yarn dev`:                 `node a.js variables=map[B:1] dev=true`,
		`npm run loop`:             ``,
		`node .`:                   `node lib/app.js`,
		`cd api; export A='b c'; exec node --import=./i a`:                                           `node api/a variables=map[A:b c] preloads=["./api/i"]`,
		`sh -c 'x || true; node a.js -p $PORT'`:                                                      `node a.js earlier=["x || true"] args=["-p" "8080"]`,
		`node a.js 2>&1 | pino-pretty # pretty`:                                                      `node a.js`,
		`cross-env A="x && \"y\"" tsx watch a.ts`:                                                    `tsx a.ts variables=map[A:x && "y"]`,
		`A=${A:-1} B=$B C=$(date; id) node a.js --to $D`:                                             `node a.js variables=map[A:1] unapplied=["C=$(date; id)" "--to $D"]`,
		`NODE_OPTIONS='-r apm --max-old-space-size=9' node --env-file .env -r ts-node/register a.ts`: `node a.ts preloads=["apm"] unapplied=["--env-file .env"]`,

		`nodemon -w src a.js -e js,hbs`:            `nodemon a.js`,
		`deno run --allow-net -A main.ts`:          `deno main.ts`,
		`dotenv -e .env -- node --loader ./l.js a`: `node a unapplied=["dotenv -e .env" "--loader ./l.js"]`,
		`uv run gunicorn -b :${PORT:-80} "a:b()"`:  `gunicorn args=["-b" ":8080" "a:b()"]`,
	} {
		c := files{"Procfile": "\ufeff# web: old\r\nweb: " + line + "\r\n", "package.json": string(pkg)}.read(t, "", "")
		if got := describe(c.Start); got != want {
			t.Errorf("%s:\n got %s\nwant %s", line, got, want)
		}
	}
}

func TestPlatformFilesTakePrecedenceOverScripts(t *testing.T) {
	project := files{
		"Procfile":     "web: a",
		"render.yaml":  "services: [{type: web, startCommand: b}]",
		"fly.toml":     "processes = { site = 'c', jobs = 'x' }\nhttp_service.processes = ['site']",
		"package.json": `{"scripts": {"start": "x", "start:prod": "d"}}`,
		"deno.json":    `{"tasks": {"start": {"command": "e"}, "dev": "x"}}`,
	}
	for i, file := range []string{"Procfile", "render.yaml", "fly.toml", "package.json", "deno.json"} {
		if got := project.read(t, "", "").Start; got.File != file || got.Program != string(rune('a'+i)) {
			t.Errorf("got %+v, want the command of %s", got, file)
		}
		delete(project, file)
	}
}

func TestDockerfileGivesTheCommandOfItsLastStage(t *testing.T) {
	for text, want := range map[string]string{
		"FROM node\r\nworkdir /app\r\nCMD [\"node\", \\\r\n# a comment\r\n \"/app/a.js\"]\r\n":               "node a.js []",
		"FROM node AS base\nENV A=1 B=\"x y\"\nFROM node AS other\nENV C=1\nCMD b\nFROM base\nCMD node a.js": "node a.js [A=1 B=x y]",
		"FROM node\nARG V=2\nENV A ${V}b\nENV PATH=/x:$PATH U=a?b&c D=${E:-f}\nCMD node a.js":                "node a.js [A=2b D=f U=a?b&c]",
		"FROM node\nENTRYPOINT [\"/sbin/tini\", \"--\"]\nCMD [\"node\", \"a.js\"]":                           "node a.js []",
		"FROM node\nENTRYPOINT node a.js\nCMD b\nRUN <<END\nenv A=1 true\nEND":                               "node a.js []",
		"FROM node\nWORKDIR /app\nCOPY api/ .\nCMD node a.js":                                                "node api/a.js []",
		"FROM node AS b\nCOPY . /src\nFROM node\nWORKDIR /app\nCOPY --from=b /src/dist ./\nCMD node a.js":    "node dist/a.js []",
		"FROM golang\nRUN go build -o /bin/shop .\nCMD [\"shop\"]":                                           "./shop []",
		"FROM nginx\nENV A=1\nCMD [\"nginx\"]":                                                               "[]",
	} {
		c := files{"Dockerfile": text}.read(t, "", "")
		var variables []string
		for _, v := range c.Variables {
			variables = append(variables, v.Name+"="+v.Value)
		}
		if got := strings.TrimSpace(fmt.Sprint(describe(c.Start), " ", variables)); got != want {
			t.Errorf("%s:\n got %s\nwant %s", text, got, want)
		}
	}
}

func TestBlueprintServiceIsSelectedByDirectoryAndName(t *testing.T) {
	project := files{"render.yaml": `
services:
  - {type: keyvalue, name: cache, ipAllowList: []}
  - {type: pserv, name: ledger, rootDir: api, startCommand: ledger}
  - {type: worker, name: bot, rootDir: ./bot/, startCommand: bot}
  - {type: web, name: office, rootDir: office, startCommand: office, ipAllowList: [{source: 192.0.2.0/24}]}
projects:
  - environments:
      - services:
          - type: web
            name: shop
            rootDir: api
            startCommand: shop
            envVars: [{key: A, value: 1}, {key: B, sync: false}, {key: NODE_VERSION, value: 24}, {fromGroup: shared}]
envVarGroups:
  - {name: shared, envVars: [{key: C, generateValue: true}]}
`}
	for _, tt := range []struct{ dir, name, want string }{
		{"", "", " false [] []"},
		{"api", "", "shop false [{render.yaml B } {render.yaml C }] [{render.yaml A 1}]"},
		{"api", "ledger", "ledger true [] []"},
		{"bot", "", "bot true [] []"},
		{"office", "", "office true [] []"},
	} {
		c := project.read(t, tt.dir, tt.name)
		if got := fmt.Sprintf("%s %t %v %v", c.Start.Text, c.Restriction != "", c.Secrets, c.Variables); got != tt.want || c.Err != nil {
			t.Errorf("%+v: got %s and error %v", tt, got, c.Err)
		}
	}
}

func TestAppJSONNamesOnlyRequiredSecrets(t *testing.T) {
	c := files{"app.json": `{"addons": [{"plan": "heroku-postgresql:essential-0"}, {"plan": "heroku-redis", "as": "JOBS"}],
		"env": {"A": {"generator": "secret"}, "B": {}, "C": {"required": false}, "D": {"value": "1"}, "E": "1"}}`}.read(t, "", "")
	if got := fmt.Sprint(c.Secrets, c.Variables); got != "[{app.json A } {app.json B } {app.json DATABASE_URL } {app.json JOBS_URL }] [{app.json D 1} {app.json E 1}]" {
		t.Errorf("got %s", got)
	}
}

func TestFlyAppWithoutPublicPortsIsPrivate(t *testing.T) {
	for text, want := range map[string]bool{
		"app = 'a'":                          true,
		"[[services]]\ninternal_port = 8080": true,
		"[http_service]\ninternal_port = 1":  false,

		"[[services]]\n[[services.ports]]\nport = 443": false,

		"processes = []\n[[services]]\nprocesses = ['app']\n[[services.ports]]\nport = 80": false,
	} {
		if c := (files{"fly.toml": text}).read(t, "", ""); (c.Restriction != "") != want || c.Err != nil {
			t.Errorf("%s: got %q and error %v", text, c.Restriction, c.Err)
		}
	}
}

func TestFilesOfOtherToolsAreIgnored(t *testing.T) {
	c := files{"app.json": `{"expo": {}, "env": ["a"]}`, "render.yaml": "- scene: a"}.read(t, "", "")
	if c.Err != nil || c.Restriction != "" || len(c.Secrets)+len(c.Unsupported) > 0 {
		t.Errorf("got %+v", c)
	}
}

func FuzzRead(f *testing.F) {
	names := []string{"Procfile", "render.yaml", "fly.toml", "app.json", "package.json", "Dockerfile", "heroku.yml", "railway.json"}
	for i, seed := range []string{
		"web: A=\"$(a)\" sh -c 'nodemon -r b c.js' > d | e `f` \\",
		"services: [{type: web, startCommand: npm run, envVars: [{fromGroup: a}]}]",
		"processes.app = 'node \"'",
		`{"env": {"A": {}}, "addons": [1]}`,
		`{"scripts": {"start": "npm start -- a", "prestart": "cd"}}`,
		"FROM a AS b\nENV A=\"$B\"\nCOPY --from=c . /\nCMD [\"node\", \\\n\"a\"]",
		"run: {web: {command: [node a]}}",
		`{"deploy": {"preDeployCommand": [1]}}`,
	} {
		f.Add(uint8(i), seed)
	}
	f.Fuzz(func(t *testing.T, kind uint8, text string) {
		c := files{names[int(kind)%len(names)]: text}.read(t, "", "")
		if c.Start.Entry != "" && !c.Start.RunsJavaScript() {
			t.Errorf("%s has the entry point %s", c.Start.Program, c.Start.Entry)
		}
	})
}
