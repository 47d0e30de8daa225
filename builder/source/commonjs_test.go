package source

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// The app node-commonjs in internal/test/apps compares the behaviour of such programs with Node.js.

func bundleServer(t *testing.T, files map[string]string, o Options) *Program {
	t.Helper()
	o.Platform.Node = true
	p, err := Bundle(write(t, files), "app.js", o)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPositionsInNonStrictModulesMapToTheirSource(t *testing.T) {
	p := bundleServer(t, map[string]string{
		"app.js": "require('./a'); require('./b')",
		"a.js":   "exports.text = `\n  }\n});\n\n// b.js\nvar class`",
		"b.js":   "\n\n  exports.run = () => failHere()",
	}, Options{})
	_, literal, _ := bytes.Cut(p.Files[scriptName], []byte("var perigeeSloppy = (0, eval)("))
	var moved string
	if err := json.NewDecoder(bytes.NewReader(literal)).Decode(&moved); err != nil {
		t.Fatal(err)
	}
	before, _, _ := strings.Cut(moved, "failHere")
	position := fmt.Sprintf("source.js:%d:%d", strings.Count(before, "\n")+1, len(before)-strings.LastIndex(before, "\n"))
	if got := engine.SourceMapper(engine.InMemoryFS(p.Files))(position); got != "b.js:3:23" {
		t.Errorf("%s maps to %s, want b.js:3:23", position, got)
	}
}

func TestOnlyScriptsOfTheProjectAreIncludedAutomatically(t *testing.T) {
	p := bundleServer(t, map[string]string{
		"app.js":                    "require('pkg'); require('fs').readdirSync(__dirname + '/models').map((name) => require(path.join(__dirname, 'models', name)))",
		"models/user.js":            "",
		"models/keys.json":          "{}",
		"private.txt":               "",
		"node_modules/pkg/index.js": "read(__dirname + '/data.txt', __dirname + '/../../private.txt')",
		"node_modules/pkg/data.txt": "",
	}, Options{})
	for name, want := range map[string]bool{"/models/user.js": true, "/node_modules/pkg/data.txt": true, "/models/keys.json": false, "/private.txt": false} {
		if got := bytes.Contains(p.Files[scriptName], []byte(quoteJS(name)+`: "`)); got != want {
			t.Errorf("%s: included %v, want %v", name, got, want)
		}
	}
}

func TestPackageThatPassesOnItsFolderGetsTheDataInIt(t *testing.T) {
	p := bundleServer(t, map[string]string{
		"app.js":                             "require('fs'); require('jobs/scripts'); require('addon')",
		"node_modules/jobs/scripts/index.js": "module.exports = (client) => loader.load(client, __dirname)",
		"node_modules/jobs/scripts/add.lua":  "",
		"node_modules/jobs/scripts/old.js":   "",
		"node_modules/addon/index.js":        "module.exports = findAddon(__dirname)",
		"node_modules/addon/binding.cc":      "",
	}, Options{})
	for name, want := range map[string]bool{"jobs/scripts/add.lua": true, "jobs/scripts/old.js": false, "addon/binding.cc": false} {
		if got := bytes.Contains(p.Files[scriptName], []byte(quoteJS("/node_modules/"+name)+`: "`)); got != want {
			t.Errorf("%s: included %v, want %v", name, got, want)
		}
	}
}

func TestMissingDependencyFailsTheBuildOnlyIfItIsDeclared(t *testing.T) {
	files := map[string]string{"app.js": "require('./store')", "store.js": "exports.open = () => require('driver')"}
	if notes := strings.Join(bundleServer(t, files, Options{}).Notes, ""); !strings.Contains(notes, `"driver", so this call will throw`) {
		t.Errorf("the warnings are %q", notes)
	}
	files["package.json"] = `{"dependencies": {"driver": "1"}}`
	if _, err := Bundle(write(t, files), "app.js", Options{}); err == nil || !strings.Contains(err.Error(), `Could not resolve "driver"`) {
		t.Errorf("got error %v", err)
	}
}

func TestMinifiedScryptUsesTheHost(t *testing.T) {
	p := bundleServer(t, map[string]string{"app.js": "exports.k=async function(e,t,$){let{N:n,blockSize32:b,blockMixCb:c}=init(e,t,$);return c(n,b)}"}, Options{})
	if !p.hasModule("js/packages/scrypt.ts") || !bytes.Contains(p.Files[scriptName], []byte("perigeeScrypt(e, t, $")) {
		t.Error("the function does not pass its arguments to the host")
	}
}

func TestPasswordAddonsBecomeHostCalls(t *testing.T) {
	for _, name := range []string{"argon2", "bcrypt"} {
		main := name + "/" + name + ".js"
		p := bundleServer(t, map[string]string{"app.js": "require('" + main + "')", "node_modules/" + main: "exports.addon = require('node-gyp-build')(__dirname)"}, Options{})
		if !bytes.Contains(p.Files[scriptName], []byte("kdf."+name)) {
			t.Errorf("%s makes no host call", name)
		}
	}
}

func TestStartupHooksCanBeTurnedOff(t *testing.T) {
	files := map[string]string{
		"app.js":                         "import 'hono/dist/hono.js'; import 'bson/lib/bson.js'",
		"node_modules/hono/dist/hono.js": "use(new SmartRouter({ routers: [new RegExpRouter(), new TrieRouter()] }))",
		"node_modules/bson/lib/bson.js":  "ObjectId.index = Math.floor(Math.random() * 0xffffff);",
	}
	for _, off := range []bool{false, true} {
		script := bundleServer(t, files, Options{NoStartupHooks: off}).Files[scriptName]
		for _, hook := range []string{"precompiledRouter(", "perigeeRenewSeeds(function"} {
			if bytes.Contains(script, []byte(hook)) == off {
				t.Errorf("hooks off: %v, but the presence of %s is the same", off, hook)
			}
		}
	}
}

func TestIncludedFolderWithABackupIsRefused(t *testing.T) {
	o := Options{Include: []string{"data"}}
	o.Platform.Node = true
	_, err := Bundle(write(t, map[string]string{"app.js": "require('fs').readdirSync('data')", "data/ls": "PGBAK\x00\x00\x01"}), "app.js", o)
	if err == nil || !strings.Contains(err.Error(), "ls, which contains a backup") {
		t.Errorf("got %v", err)
	}
}
