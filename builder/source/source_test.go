package source

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/textforms"
)

// write creates the files of a project and returns its directory.
func write(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// The bundle must contain the program and nothing else: no types, no paths of the author's machine and no source text.
func TestBundleOmitsTypesCommentsAndLocalPaths(t *testing.T) {
	dir := write(t, map[string]string{
		"app.ts":                         "import { word } from './word'\nimport p from 'pkg'\n// a remark\nexport default (): Response => new Response(word + p)\n",
		"word.ts":                        "export const word: string = 'good day'\n",
		"node_modules/pkg/index.js":      "module.exports = 'from a package'\n",
		"node_modules/pkg/package.json":  `{"main": "index.js"}`,
		"secret.txt":                     "nobody imports this",
		"node_modules/other/index.js":    "module.exports = 'nor this'\n",
		"node_modules/other/readme.html": "",
	})
	p, err := Bundle(dir, "app.ts", Options{})
	if err != nil {
		t.Fatal(err)
	}
	script, places := string(p.Files[scriptName]), string(p.Files[sourceMapName])
	for _, want := range []string{"good day", "from a package"} {
		if !strings.Contains(script, want) {
			t.Errorf("the script has no %q", want)
		}
	}
	for _, no := range []string{dir, "remark", "nobody", "nor this", "sourcesContent"} {
		if strings.Contains(script+places, no) {
			t.Errorf("%q is in what is sent", no)
		}
	}
	if len(p.Inputs) != 3 || len(p.Files) != 2 {
		t.Errorf("made of %q: %d files", p.Inputs, len(p.Files))
	}
}

func TestImportedJSONMayHaveAnyEncoding(t *testing.T) {
	project := map[string]string{
		"app.js": "import a from './a.json'\nimport b from './b.json' with { type: 'json' }\nexport default () => Response.json([a, b])\n",
	}
	for form, b := range textforms.Of(`{"word": "good day"}` + "\n") {
		project["a.json"], project["b.json"] = string(b), string(b)
		p, err := Bundle(write(t, project), "app.js", Options{})
		if err != nil || strings.Count(string(p.Files[scriptName]), "good day") != 2 {
			t.Errorf("%s: the script lacks the data: %v", form, err)
		}
	}
}

func TestBundleErrorsNameLocationAndRemedy(t *testing.T) {
	outside := filepath.Join(write(t, map[string]string{"key.ts": "export default 'secret'"}), "key.ts")
	for name, tt := range map[string]struct{ app, want string }{
		"a mistake":         {"const a = \n\nexport default = 3", "app.ts:3:0"},
		"a file elsewhere":  {"import k from " + quoteJS(outside) + "; k()", "outside of the project's folder"},
		"a link to it":      {"import k from './link'; k()", "outside of the project's folder"},
		"what is not there": {"import x from 'nothing'; x()", `Could not resolve "nothing"`},
	} {
		dir := write(t, map[string]string{"app.ts": tt.app + "\nexport default 1\n"})
		if err := os.Symlink(outside, filepath.Join(dir, "link.ts")); err != nil {
			t.Fatal(err)
		}
		if _, err := Bundle(dir, "app.ts", Options{}); err == nil || !strings.Contains(err.Error(), tt.want) || (!strings.Contains(err.Error(), "app.ts:") && !strings.Contains(tt.want, "outside")) {
			t.Errorf("%s: %v; want %q", name, err, tt.want)
		}
	}
}
